//! The path of a difference, as the server writes it: `$.key."another key"[7][last-1]`.

/// One step of a path.
pub(super) enum Leg {
    Key(Vec<u8>),
    Cell(Cell),
}

/// A place in an array.
#[derive(Clone, Copy)]
pub(super) struct Cell {
    steps: usize,
    from_last: bool,
}

impl Cell {
    /// Its index in an array of `len` elements, if that has it.
    pub fn index(self, len: usize) -> Option<usize> {
        (self.steps < len).then(|| self.insertion(len))
    }

    /// Where an element is inserted: at the nearer end, if the array is too short.
    pub fn insertion(self, len: usize) -> usize {
        match self.from_last {
            true => len.saturating_sub(self.steps).saturating_sub(1),
            false => self.steps.min(len),
        }
    }
}

/// `None` if the path is malformed.
pub(super) fn legs(path: &[u8]) -> Option<Vec<Leg>> {
    // Old servers omit the `$`.
    let mut rest = path.strip_prefix(b"$").unwrap_or(path);
    let mut legs = Vec::new();
    while !rest.is_empty() {
        let (leg, after) = match rest {
            [b'[', inner @ ..] => cell(inner)?,
            [b'.', b'"', inner @ ..] => quoted_key(inner)?,
            [b'.', inner @ ..] => {
                let len = inner.iter().take_while(|byte| !b".[".contains(byte)).count();
                let (key, after) = inner.split_at(len);
                (Leg::Key(key.to_vec()), after)
            }
            _ => return None,
        };
        legs.push(leg);
        rest = after;
    }
    Some(legs)
}

/// `text` follows the opening bracket. Returns the rest too.
fn cell(text: &[u8]) -> Option<(Leg, &[u8])> {
    let end = text.iter().position(|&byte| byte == b']')?;
    let index = str::from_utf8(&text[..end]).ok()?;
    let (steps, from_last) = match index.strip_prefix("last") {
        Some("") => ("0", true),
        Some(less) => (less.strip_prefix('-')?, true),
        None => (index, false),
    };
    Some((Leg::Cell(Cell { steps: steps.parse().ok()?, from_last }), &text[end + 1..]))
}

/// `text` follows the opening quote. Returns the rest too. A JSON parser would refuse a key that is not UTF-8.
fn quoted_key(mut text: &[u8]) -> Option<(Leg, &[u8])> {
    let mut key = Vec::new();
    loop {
        let (byte, rest) = match text {
            [b'"', rest @ ..] => return Some((Leg::Key(key), rest)),
            // Only control characters are written so.
            [b'\\', b'u', rest @ ..] => {
                let (digits, rest) = rest.split_at_checked(4)?;
                let code = u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
                (code.filter(u8::is_ascii)?, rest)
            }
            [b'\\', b'b', rest @ ..] => (0x08, rest),
            [b'\\', b'f', rest @ ..] => (0x0c, rest),
            [b'\\', b'n', rest @ ..] => (b'\n', rest),
            [b'\\', b'r', rest @ ..] => (b'\r', rest),
            [b'\\', b't', rest @ ..] => (b'\t', rest),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (*byte, rest),
            [] => return None,
        };
        key.push(byte);
        text = rest;
    }
}
