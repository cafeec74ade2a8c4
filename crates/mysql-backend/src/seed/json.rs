//! SQL that gives the scalars of a MySQL JSON document the types and values that its text has lost. Pure.
//!
//! The donor lists them by number (`snapshot::checks`). The document is number 1. The members of all objects follow, and
//! then the elements of all arrays, each time with the containers in the order in which the text opens them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll_mysql::server::quote;

/// MySQL's limit, which also bounds the length of a path.
const DEPTH_MAX: usize = 100;

/// A value in the text.
struct Node<'a> {
    /// Its container, and its key with the quotes, or its index.
    parent: Option<(usize, Step<'a>)>,
    /// A scalar, or an opening bracket.
    token: &'a str,
    children: Vec<usize>,
}

enum Step<'a> {
    Key(&'a str),
    Index(usize),
}

/// The length of the first token.
fn token_len(text: &[u8]) -> Option<usize> {
    match text.first()? {
        b'{' | b'}' | b'[' | b']' => Some(1),
        b'"' => {
            let mut at = 1;
            while *text.get(at)? != b'"' {
                at += if text[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 1)
        }
        _ => Some(text.iter().position(|byte| b",]}".contains(byte)).unwrap_or(text.len())),
    }
}

/// All values, in the order of the text.
fn nodes(mut text: &str) -> Option<Vec<Node<'_>>> {
    let (mut nodes, mut open, mut key) = (Vec::<Node>::new(), Vec::<usize>::new(), None);
    while !text.is_empty() {
        let (token, rest) = text.split_at_checked(token_len(text.as_bytes())?.max(1))?;
        text = rest.trim_start_matches([' ', ',', ':']);
        let parent = match open.last().copied() {
            _ if matches!(token, "}" | "]") => {
                open.pop()?;
                continue;
            }
            Some(at) if nodes[at].token == "[" => Some((at, Step::Index(nodes[at].children.len()))),
            Some(_) if key.is_none() => {
                key = Some(token);
                continue;
            }
            Some(at) => Some((at, Step::Key(key.take()?))),
            None => None,
        };
        let number = nodes.len();
        if let Some((at, _)) = parent {
            nodes[at].children.push(number);
        }
        if matches!(token, "{" | "[") {
            (open.len() < DEPTH_MAX).then(|| open.push(number))?;
        }
        nodes.push(Node { parent, token, children: Vec::new() });
    }
    Some(nodes)
}

fn path(nodes: &[Node], at: usize) -> String {
    match &nodes[at].parent {
        None => "$".to_owned(),
        Some((parent, Step::Key(key))) => format!("{}.{key}", path(nodes, *parent)),
        Some((parent, Step::Index(index))) => format!("{}[{index}]", path(nodes, *parent)),
    }
}

/// Some types enter a document only from a column. `value` is an expression of that column, `v`.
fn from_column(column_type: &str, json: &str, value: &str) -> String {
    format!(
        "(SELECT CAST({value} AS JSON) FROM JSON_TABLE('{json}','$' COLUMNS (v {column_type} PATH '$.v')) t)"
    )
}

/// `text` is `base64:typeN:…`, with the protocol's number of the type.
fn opaque(text: &str) -> Option<String> {
    let (number, encoded) = text.strip_prefix("base64:type")?.split_once(':')?;
    let bytes = STANDARD.decode(encoded.replace('\n', "")).ok()?;
    let literal = format!("_binary X'{}'", hex::encode(&bytes));
    let blob = |name| Some(from_column(name, "{}", &format!("IFNULL(t.v,{literal})")));
    match number {
        "15" => Some(literal.clone()),
        "16" if (1..=8).contains(&bytes.len()) => {
            let bits = bytes.iter().fold(0_u64, |bits, byte| (bits << 8) | u64::from(*byte));
            let column_type = format!("BIT({})", 8 * bytes.len());
            Some(from_column(&column_type, &format!(r#"{{"v":{bits}}}"#), "t.v"))
        }
        "249" => blob("TINYBLOB"),
        "250" => blob("MEDIUMBLOB"),
        "251" => blob("LONGBLOB"),
        "252" => blob("BLOB"),
        _ => None,
    }
}

/// SQL for a scalar of this `JSON_TYPE`.
fn scalar(json_type: &str, token: &str) -> Option<String> {
    if matches!(json_type, "BLOB" | "BIT") {
        return opaque(&serde_json::from_str::<String>(token).ok()?);
    }
    let text = token.trim_matches('"');
    if !text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.e: ".contains(&byte)) {
        return None;
    }
    let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let target = match json_type {
        "INTEGER" => "SIGNED".to_owned(),
        "UNSIGNED INTEGER" => "UNSIGNED".to_owned(),
        "DECIMAL" if scale > 0 && text.parse::<f64>().is_ok() => return Some(text.to_owned()),
        "DECIMAL" => "DECIMAL(65)".to_owned(),
        "DOUBLE" | "DATE" => json_type.to_owned(),
        "TIME" | "DATETIME" => format!("{json_type}(6)"),
        "TIMESTAMP" => {
            return Some(from_column("TIMESTAMP(6)", &format!(r#"{{"v":"{text}"}}"#), "t.v"));
        }
        _ => return None,
    };
    Some(format!("CAST('{text}' AS {target})"))
}

/// The arguments of JSON_REPLACE that follow the document. `listed` is the donor's list.
///
/// # Errors
/// What the document has that cannot be rebuilt.
pub(super) fn replacements(document: &[u8], listed: &[u8]) -> Result<String, String> {
    let unreadable = || "a document that does not match the donor's list of its types".to_owned();
    let listed: Vec<(usize, String, String)> =
        serde_json::from_slice(listed).map_err(|_| unreadable())?;
    let nodes = std::str::from_utf8(document).ok().and_then(nodes).ok_or_else(unreadable)?;
    let mut numbered = vec![0_usize];
    for bracket in ["{", "["] {
        numbered
            .extend(nodes.iter().filter(|node| node.token == bracket).flat_map(|it| &it.children));
    }
    let mut arguments = Vec::new();
    for (number, json_type, token) in listed {
        let at = number.checked_sub(1).and_then(|at| numbered.get(at).copied());
        let at = at.filter(|at| nodes.get(*at).is_some_and(|node| node.token == token));
        let path = path(&nodes, at.ok_or_else(unreadable)?);
        let value = scalar(&json_type, &token)
            .ok_or_else(|| format!("a {json_type} value at {path} that SQL cannot rebuild"))?;
        arguments.push(format!("{},{value}", quote(&path)));
    }
    Ok(arguments.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENT: &[u8] = br#"{"a": [[1.10], "x\", ]"], "'": {"d": "2020-01-02"}, "e": [5]}"#;

    #[test]
    fn members_are_numbered_before_elements() {
        let listed =
            br#"[[5,"DATE","\"2020-01-02\""],[8,"DECIMAL","1.10"],[9,"UNSIGNED INTEGER","5"]]"#;
        assert_eq!(
            replacements(DOCUMENT, listed).unwrap(),
            format!(
                r#"{},CAST('2020-01-02' AS DATE),'$."a"[0][0]',1.10,'$."e"[0]',CAST('5' AS UNSIGNED)"#,
                quote(r#"$."'"."d""#)
            )
        );
    }

    #[test]
    fn a_list_that_does_not_fit_is_an_error() {
        for listed in
            [r#"[[9,"DECIMAL","6"]]"#, r#"[[0,"DATE","5"]]"#, r#"[[9,"OPAQUE","5"]]"#, "["]
        {
            assert!(replacements(DOCUMENT, listed.as_bytes()).is_err(), "{listed}");
        }
        assert!(replacements(&[b'['; 200], br#"[[1,"DECIMAL","["]]"#).is_err());
        assert_eq!(scalar("DATE", "\"1') OR ('\""), None);
    }
}
