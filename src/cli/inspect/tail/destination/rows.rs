//! The line of a row as Kafka messages, for `--format json`. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use plimsoll_mysql_backend::schema::{TableName, is_system_database};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::super::message::Message;
use super::super::stale::unreadable;
use crate::explain::{Code, Coded};

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Deserialize)]
struct Line<'a> {
    table: TableName,
    #[serde(borrow)]
    before: Option<&'a RawValue>,
    #[serde(borrow)]
    after: Option<&'a RawValue>,
    #[serde(default, borrow)]
    key: Vec<Name<'a>>,
    /// The columns' names and the key are not known.
    metadata: Option<IgnoredAny>,
}

type Image<'a> = BTreeMap<Name<'a>, &'a RawValue>;

/// Appends the line, and after a delete its tombstone. An update of the key becomes a delete and an insert.
pub(super) fn encode(line: &[u8], out: &mut Vec<Message>) -> Result<(), Coded> {
    let line = line.trim_ascii_end();
    let Line { table, before, after, key, metadata } =
        serde_json::from_slice(line).map_err(unreadable)?;
    let TableName { database, name } = &table;
    let mut push = |key: Option<Vec<u8>>, value: Option<Vec<u8>>| {
        out.push(Message { database: database.clone(), table: name.clone(), key, value });
    };
    let no_key = |why: &str| {
        let text = format!(
            "a row of {database}.{name} has no key, because {why}. Leave the table out with --tables and \
             --change-filters until the feed has passed such rows. Then empty its topic, and add it with --snapshot-tables"
        );
        Coded::new(Code::DESTINATION_STALE, text)
    };
    if key.is_empty() {
        if metadata.is_some() && !is_system_database(database) {
            return Err(no_key("its definition is not known at this position"));
        }
        push(None, Some(line.to_vec()));
        return Ok(());
    }
    let (old, new) = (image(before)?, image(after)?);
    let lacks = || no_key("binlog_row_image has left out a column of it");
    // A minimal after image lacks the columns that stay.
    let old_key = before.map(|_| key_of(&key, &old, &old).ok_or_else(lacks)).transpose()?;
    let new_key = after.map(|_| key_of(&key, &new, &old).ok_or_else(lacks)).transpose()?;
    match (old_key, new_key, before.zip(after)) {
        (Some(old), Some(new), Some((before, after))) if old != new => {
            push(Some(old.clone()), Some(half(line, "delete", after)));
            push(Some(old), None);
            push(Some(new), Some(half(line, "insert", before)));
        }
        (old, None, _) => {
            push(old.clone(), Some(line.to_vec()));
            push(old, None);
        }
        (_, new, _) => push(new, Some(line.to_vec())),
    }
    Ok(())
}

fn image(row: Option<&RawValue>) -> Result<Image<'_>, Coded> {
    row.map_or(Ok(Image::new()), |row| serde_json::from_str(row.get()).map_err(unreadable))
}

/// An object with the key's columns in order, and their values as in the line.
fn key_of<'a>(columns: &[Name<'a>], image: &Image<'a>, otherwise: &Image<'a>) -> Option<Vec<u8>> {
    let mut key = Vec::with_capacity(32);
    for column in columns {
        key.push(if key.is_empty() { b'{' } else { b',' });
        serde_json::to_writer(&mut key, &column.0).ok()?;
        key.push(b':');
        key.extend_from_slice(
            image.get(column).or_else(|| otherwise.get(column))?.get().as_bytes(),
        );
    }
    key.push(b'}');
    Some(key)
}

/// An update's line with another `op`, and `null` for the image `without`, which is a part of `line`.
fn half(line: &[u8], op: &str, without: &RawValue) -> Vec<u8> {
    const OP: &[u8] = b"\"op\":\"update";
    let start = without.get().as_ptr().addr() - line.as_ptr().addr();
    let mut half = [&line[..start], b"null", &line[start + without.get().len()..]].concat();
    if let Some(end) = memchr::memmem::find(&half, OP).map(|at| at + OP.len()) {
        half.splice(end - "update".len()..end, op.bytes());
    }
    half
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn line(op: &str, before: &Value, after: &Value, key: &[&str]) -> String {
        let table = r#""table":{"database":"d","name":"t"}"#;
        format!(
            r#"{{"lsn":7,"op":"{op}",{table},"before":{before},"after":{after},"key":{}}}"#,
            json!(key)
        )
    }

    fn messages(line: &str) -> Result<Vec<[Option<String>; 2]>, Coded> {
        let mut all = Vec::new();
        encode(format!("{line}\n").as_bytes(), &mut all)?;
        let texts =
            |it: Message| [it.key, it.value].map(|part| Some(String::from_utf8(part?).unwrap()));
        Ok(all.into_iter().map(texts).collect())
    }

    proptest! {
        #[test]
        fn an_update_of_the_key_is_a_delete_a_tombstone_and_an_insert(
            name in r#"z("op":"update|\\|"|.){0,3}"#,
            values in prop::array::uniform2(r#"("op":"update|\\|"|é){0,2}"#),
        ) {
            let [before, after] = values.each_ref().map(|value| json!({ "a": 1, "op": "update", &name: value }));
            let [old, new] = values.map(|value| Some(format!(r#"{{{}:{},"a":1}}"#, json!(name), json!(value))));
            let line = |op, before: &Value, after: &Value| Some(line(op, before, after, &[&name, "a"]));
            let (update, delete) = (line("update", &before, &after), line("delete", &before, &Value::Null));
            let deleted = vec![[old.clone(), delete.clone()], [old.clone(), None]];
            let expected = match old == new {
                true => vec![[new, update.clone()]],
                false => [deleted.clone(), vec![[new, line("insert", &Value::Null, &after)]]].concat(),
            };
            prop_assert_eq!(messages(&update.unwrap()).unwrap(), expected);
            prop_assert_eq!(messages(&delete.unwrap()).unwrap(), deleted);
        }
    }

    #[test]
    fn a_key_is_taken_from_either_image_and_never_guessed() {
        let minimal = line("update", &json!({ "id": 1 }), &json!({ "v": 2 }), &["id"]);
        assert_eq!(messages(&minimal).unwrap(), [[Some(r#"{"id":1}"#.to_owned()), Some(minimal)]]);
        let keyless = line("delete", &json!({ "v": 2 }), &Value::Null, &[]);
        assert_eq!(messages(&keyless).unwrap(), [[None, Some(keyless.clone())]]);
        let unnamed = keyless.replace(r#""key":[]"#, r#""metadata":"absent""#);
        for line in [unnamed, line("insert", &Value::Null, &json!({ "v": 2 }), &["id"])] {
            assert_eq!(messages(&line).unwrap_err().code, Code::DESTINATION_STALE, "{line}");
        }
    }
}
