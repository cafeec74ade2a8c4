//! Reads a Java properties file, and the login in a JAAS entry. No error repeats their text. Pure.

const BLANK: [char; 3] = [' ', '\t', '\x0c'];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Property {
    /// From 1.
    pub line: usize,
    pub key: String,
    /// Without surrounding white space, as Kafka's own client takes it.
    pub value: String,
}

pub(crate) fn parse(text: &str) -> Result<Vec<Property>, String> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANK)));
    let mut all = Vec::new();
    while let Some((line, first)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = first.to_owned();
        while (whole.len() - whole.trim_end_matches('\\').len()) % 2 == 1 {
            whole.pop();
            whole += lines.next().map_or("", |(_, next)| next);
        }
        let (key, rest) = until(&whole, |it| BLANK.contains(&it) || matches!(it, '=' | ':'));
        let rest = rest.trim_start_matches(BLANK);
        let both = unescaped(key).zip(unescaped(rest.strip_prefix(['=', ':']).unwrap_or(rest)));
        let (key, value) = both.ok_or_else(|| {
            format!("line {line}: \\u needs four hex digits; write a backslash as \\\\")
        })?;
        all.push(Property { line, key, value: value.trim_ascii().to_owned() });
    }
    Ok(all)
}

/// Splits before the first such character that no backslash escapes.
fn until(text: &str, is_end: impl Fn(char) -> bool) -> (&str, &str) {
    let mut is_escaped = false;
    let end = text.find(|character| {
        let ends = !is_escaped && is_end(character);
        is_escaped = !is_escaped && character == '\\';
        ends
    });
    text.split_at(end.unwrap_or(text.len()))
}

fn unescaped(text: &str) -> Option<String> {
    let (mut units, mut characters) = (Vec::new(), text.chars());
    while let Some(character) = characters.next() {
        let character = match (character == '\\').then(|| characters.next()).flatten() {
            Some('u') => {
                let (digits, rest) = characters.as_str().split_at_checked(4)?;
                units.push(u16::from_str_radix(digits, 16).ok()?);
                characters = rest.chars();
                continue;
            }
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            escaped => escaped.unwrap_or(character),
        };
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

/// The user and the password in `MODULE required username="…" password="…";`. `None` if it has anything else.
pub(crate) fn login(jaas: &str) -> Option<(String, String)> {
    let (module, rest) = jaas.split_once(char::is_whitespace)?;
    let (_flag, mut rest) = rest.trim_start().split_once(char::is_whitespace)?;
    let (mut user, mut password) = (None, None);
    while let Some((name, after)) = rest.split_once('=') {
        let after = after.trim_start();
        let value;
        (value, rest) = match after.chars().next()? {
            quote @ ('"' | '\'') => {
                let (value, rest) = until(&after[1..], |it| it == quote);
                (value, rest.strip_prefix(quote)?)
            }
            _ => until(after, |it| it.is_whitespace() || it == ';'),
        };
        match name.trim() {
            "username" => user = unescaped(value),
            "password" => password = unescaped(value),
            _ => return None,
        }
    }
    let is_known = module.ends_with(".PlainLoginModule") || module.ends_with(".ScramLoginModule");
    user.zip(password).filter(|_| is_known && matches!(rest.trim(), "" | ";"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_password_survives_both_levels_of_quoting(
            password in r#"(\\|"|'|=|;|#| |u|é|😀|[a-z]){0,9}"#,
            separator in "( ?[=:] ?| )",
            end in "(\n|\r\n|\r)",
        ) {
            let quoted = password.replace('\\', "\\\\").replace('"', "\\\"");
            let escaped = |unit: u16| match u8::try_from(unit) {
                Ok(b'\\') => "\\\\".to_owned(),
                Ok(ascii @ 0..128) => char::from(ascii).to_string(),
                _ => format!("\\u{unit:04X}"),
            };
            let quoted: String = quoted.encode_utf16().map(escaped).collect();
            let text = format!(
                "\u{feff}# a comment \\{end} ! b{end}{end}  k\\ ey{separator}a.PlainLoginModule required \\{end}\
                 \tusername='u' \\{end}  password=\"{quoted}\"; {end}empty"
            );
            let all = parse(&text).unwrap();
            prop_assert_eq!(&all[1], &Property { line: 7, key: "empty".to_owned(), value: String::new() });
            prop_assert_eq!((all[0].line, all[0].key.as_str()), (4, "k ey"));
            prop_assert_eq!(login(&all[0].value), Some(("u".to_owned(), password)));
        }

        #[test]
        fn no_error_repeats_the_text(text in r#"(\\|\\u|"|'|=|\n| |é|d8|secret){0,12}"#) {
            prop_assert!(!parse(&text).err().unwrap_or_default().contains("secret"));
            prop_assert_eq!(login(&format!("a.PlainLoginModule required {text}")), None);
        }
    }
}
