//! Finds the parts of a definition, outside its quoted and nested text. Pure.

pub(crate) fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len()).position(|window| window == wanted)
}

/// Replaces what is quoted, and what is nested within the outermost parentheses, with `_`.
pub(crate) fn outline(sql: &[u8]) -> Vec<u8> {
    let (mut quote, mut escaped, mut depth) = (None, false, 0_usize);
    let mask = |&byte: &u8| {
        let was_hidden = quote.is_some() || depth > 1;
        match (quote, byte) {
            _ if escaped => escaped = false,
            (Some(b'\''), b'\\') => escaped = true,
            (Some(open), _) if open == byte => quote = None,
            (None, b'\'' | b'`') => quote = Some(byte),
            (None, b'(') => depth += 1,
            (None, b')') => depth = depth.saturating_sub(1),
            _ => {}
        }
        if was_hidden && (quote.is_some() || depth > 1) { b'_' } else { byte }
    };
    sql.iter().map(mask).collect()
}
