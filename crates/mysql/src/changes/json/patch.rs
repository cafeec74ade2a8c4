//! Applies the differences in PARTIAL_UPDATE_ROWS to the old document, which gives the new one.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::path::{Leg, legs};
use super::tree::within;
use super::{DEPTH_MAX, Json};
use crate::binlog::reader::Reader;

/// One difference.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct Difference {
    pub op: Operation,
    /// Where: `$.key[7]`.
    #[serde(serialize_with = "as_text")]
    pub path: Vec<u8>,
    /// The new value as JSON text; none where one is removed.
    #[serde(flatten, serialize_with = "value_field")]
    pub value: Option<Json>,
}

/// What a difference does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    Replace,
    /// Adds a member, or inserts an element before the one at the path.
    Insert,
    Remove,
}

fn as_text<S: serde::Serializer>(path: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(str::from_utf8(path).map_err(serde::ser::Error::custom)?)
}

fn value_field<S: serde::Serializer>(value: &Option<Json>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(value.iter().map(|value| match String::from_utf8(value.text()) {
        Ok(text) => ("value", text),
        Err(text) => ("value_base64", STANDARD.encode(text.as_bytes())),
    }))
}

/// Decodes the differences, in order. `None` if they are malformed.
pub fn differences(bytes: &[u8]) -> Option<Vec<Difference>> {
    let mut reader = Reader::new(bytes, "JSON differences");
    let mut all = Vec::new();
    while !reader.is_empty() {
        let op = match reader.u8().ok()? {
            0 => Operation::Replace,
            1 => Operation::Insert,
            2 => Operation::Remove,
            _ => return None,
        };
        let path = field(&mut reader)?.to_vec();
        // Nested differences could otherwise build a tree that overflows the stack.
        let depth = DEPTH_MAX.checked_sub(legs(&path)?.len())?;
        let value = match op {
            Operation::Remove => None,
            _ => Some(within(field(&mut reader)?, depth)?),
        };
        all.push(Difference { op, path, value });
    }
    Some(all)
}

/// The updated document. `None` if the differences are malformed, or do not fit `json`.
pub fn patch(mut json: Json, bytes: &[u8]) -> Option<Json> {
    for Difference { op, path, value } in differences(bytes)? {
        let mut legs = legs(&path)?;
        if op == Operation::Replace {
            *seek(&mut json, &legs)? = value?;
            continue;
        }
        let last = legs.pop()?;
        let parent = seek(&mut json, &legs)?;
        match value {
            Some(value) => insert(parent, last, value)?,
            None => remove(parent, &last)?,
        }
    }
    Some(json)
}

fn field<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let len = reader.lenenc().ok()?;
    reader.take_u64(len).ok()
}

fn seek<'a>(json: &'a mut Json, legs: &[Leg]) -> Option<&'a mut Json> {
    legs.iter().try_fold(json, |json, leg| match (json, leg) {
        (Json::Object(members), Leg::Key(key)) => {
            members.iter_mut().find(|(name, _)| name == key).map(|(_, value)| value)
        }
        (Json::Array(values), Leg::Cell(cell)) => {
            let index = cell.index(values.len())?;
            values.get_mut(index)
        }
        // A path takes any other value for an array of one element.
        (json, Leg::Cell(cell)) => cell.index(1).map(|_| json),
        _ => None,
    })
}

fn insert(parent: &mut Json, last: Leg, value: Json) -> Option<()> {
    match (parent, last) {
        (Json::Object(members), Leg::Key(key)) => {
            match members.binary_search_by(|(name, _)| (name.len(), name).cmp(&(key.len(), &key))) {
                Ok(at) => members.get_mut(at)?.1 = value,
                Err(at) => members.insert(at, (key, value)),
            }
        }
        (Json::Array(values), Leg::Cell(cell)) => {
            values.insert(cell.insertion(values.len()), value)
        }
        _ => return None,
    }
    Some(())
}

fn remove(parent: &mut Json, last: &Leg) -> Option<()> {
    match (parent, last) {
        (Json::Object(members), Leg::Key(key)) => {
            let at = members.iter().position(|(name, _)| name == key)?;
            members.remove(at);
        }
        (Json::Array(values), Leg::Cell(cell)) => {
            values.remove(cell.index(values.len())?);
        }
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLACE: u8 = 0;
    const INSERT: u8 = 1;
    const REMOVE: u8 = 2;

    fn lenenc(bytes: &[u8]) -> Vec<u8> {
        [&[u8::try_from(bytes.len()).unwrap()], bytes].concat()
    }

    #[test]
    fn differences_are_applied() {
        let number = |digits: &str| Json::Plain(digits.to_owned());
        let before = Json::Object(vec![
            (b"b".to_vec(), Json::Array(vec![number("1"), number("2")])),
            (b"a.b".to_vec(), number("3")),
        ]);
        let seven = [5, 7, 0];
        let differences = [
            [&[REPLACE][..], &lenenc(b"$.b[1]"), &lenenc(&seven)].concat(),
            [&[INSERT][..], &lenenc(b"$.a"), &lenenc(&seven)].concat(),
            [&[INSERT][..], &lenenc(b"$.b[0]"), &lenenc(&seven)].concat(),
            [&[REMOVE][..], &lenenc(b"$.\"a.b\"")].concat(),
        ]
        .concat();
        let shown = serde_json::to_string(&super::differences(&differences).unwrap()[..2]).unwrap();
        let replaced = r#"{"op":"replace","path":"$.b[1]","value":"7"}"#;
        let inserted = r#"{"op":"insert","path":"$.a","value":"7"}"#;
        assert_eq!(shown, format!("[{replaced},{inserted}]"));
        let after = patch(before.clone(), &differences).unwrap();
        assert_eq!(after.to_string(), r#"{"a": 7, "b": [7, 1, 7]}"#);
        for wrong in [b"$.c".as_slice(), b"$.b[9]", b"$[0]", b"b", b"$.\"a", b"$[x]"] {
            let difference = [&[REMOVE][..], &lenenc(wrong)].concat();
            assert_eq!(patch(before.clone(), &difference), None);
        }
        assert_eq!(patch(before, &[9, 0]), None);
    }

    #[test]
    fn cells_count_from_either_end() {
        let numbers = |digits: &str| digits.chars().map(|one| Json::Plain(one.into())).collect();
        for (before, op, path, after) in [
            ("123", REPLACE, "$[last]", Some("127")),
            ("123", REPLACE, "$[last-2]", Some("723")),
            ("123", REPLACE, "$[last-3]", None),
            ("123", REPLACE, "$[1][last][0]", Some("173")),
            ("123", REPLACE, "$[1][1]", None),
            ("123", INSERT, "$[last-3]", Some("7123")),
            ("123", INSERT, "$[4294967295]", Some("1237")),
            ("", INSERT, "$[last]", Some("7")),
            ("123", REMOVE, "$[last-1]", Some("13")),
            ("", REMOVE, "$[last]", None),
            ("123", REMOVE, "$[last1]", None),
        ] {
            let value = if op == REMOVE { Vec::new() } else { lenenc(&[5, 7, 0]) };
            let difference = [vec![op], lenenc(path.as_bytes()), value].concat();
            let found = patch(Json::Array(numbers(before)), &difference);
            assert_eq!(found, after.map(|after| Json::Array(numbers(after))), "{op} {path}");
        }
    }

    #[test]
    fn keys_and_strings_may_have_any_bytes() {
        let path = b"$.\"\\\"\\\\\\n\\u0000.[\xed\xb8\x80\"";
        let difference = [vec![INSERT], lenenc(path), lenenc(&[12, 1, 0xff])].concat();
        let member = (b"\"\\\n\0.[\xed\xb8\x80".to_vec(), Json::Text(vec![0xff]));
        assert_eq!(patch(Json::Object(Vec::new()), &difference), Some(Json::Object(vec![member])));
        let difference = [vec![INSERT], lenenc(b"$.a"), lenenc(&[12, 1, 0xff])].concat();
        let shown = serde_json::to_value(differences(&difference).unwrap()).unwrap();
        assert_eq!(
            shown,
            serde_json::json!([{"op": "insert", "path": "$.a", "value_base64": "Iv8i"}])
        );
    }

    /// Each difference puts 60 levels into the innermost array of the one before.
    #[test]
    fn differences_do_not_make_a_tree_too_deep() {
        let mut nested = vec![2, 0, 0, 4, 0];
        for _ in 0..60 {
            // One element, the total size, and its entry: a small array that follows directly.
            let length = u16::try_from(nested.len() - 1 + 7).unwrap().to_le_bytes();
            let head = [2, 1, 0, length[0], length[1], 2, 7, 0];
            nested.splice(..1, head);
        }
        let field = |bytes: &[u8]| {
            let length = u16::try_from(bytes.len()).unwrap().to_le_bytes();
            [&[0xfc, length[0], length[1]], bytes].concat()
        };
        let insert = |level: usize| {
            let path = format!("${}", "[0]".repeat(level));
            [&[INSERT][..], &field(path.as_bytes()), &field(&nested)].concat()
        };
        let empty = Json::Array(Vec::new());
        let once = patch(empty, &insert(1)).unwrap();
        assert_eq!(once.to_string().matches('[').count(), 62);
        assert!(patch(once.clone(), &insert(39)).is_some());
        assert_eq!(patch(once, &insert(62)), None);
    }
}
