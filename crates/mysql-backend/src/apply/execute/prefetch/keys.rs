//! From a changed row to the index entries that the change touches, as SQL conditions. Pure.
//!
//! A value becomes a number or a hexadecimal literal, so no row content is ever read as SQL.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use plimsoll_mysql::binlog::ColumnType;
use plimsoll_mysql::changes::{Row, RowChange, Value};

use super::catalog::{Index, KeyColumn};

/// A longer key is not looked up. With the size of the window, this bounds memory (I14).
const CONDITION_BYTES_MAX: usize = 1024;

/// One index entry.
pub struct Key {
    pub index: Arc<Index>,
    /// Such as `` `k`=7 AND `id`=1 ``.
    pub condition: String,
}

/// A column's type and value in a row image.
type Cell<'a> = (ColumnType, &'a Value);

/// Appends the entries that `change` reads, removes or adds.
pub fn of_change(change: &RowChange, indexes: &[Arc<Index>], keys: &mut Vec<Key>) {
    let (before, after) = (change.before.as_ref(), change.after.as_ref());
    let old = |position| cell(before?, position);
    // A minimal after image has only the columns that changed.
    let new = |position| cell(after?, position).or_else(|| old(position));
    of_images(old, new, indexes, keys);
}

fn cell(row: &Row, position: usize) -> Option<Cell<'_>> {
    let (_, value) = row.values.iter().find(|(column, _)| *column == position)?;
    Some((row.table.columns.get(position)?.kind, value))
}

fn of_images<'a>(
    old: impl Fn(usize) -> Option<Cell<'a>>,
    new: impl Fn(usize) -> Option<Cell<'a>>,
    indexes: &[Arc<Index>],
    keys: &mut Vec<Key>,
) {
    for index in indexes.iter().filter(|index| !index.failed.load(Ordering::Relaxed)) {
        let changed =
            index.columns.iter().any(|column| old(column.position) != new(column.position));
        let old = (changed || index.primary).then(|| condition(index, &old)).flatten();
        let new = changed.then(|| condition(index, &new)).flatten();
        let key = |condition| Key { index: Arc::clone(index), condition };
        keys.extend(old.into_iter().chain(new).map(key));
    }
}

/// `None` if a column is missing from the image, or the condition would not identify one entry.
fn condition<'a>(index: &Index, image: impl Fn(usize) -> Option<Cell<'a>>) -> Option<String> {
    let mut sql = String::new();
    for column in &index.columns {
        if !sql.is_empty() {
            sql.push_str(" AND ");
        }
        sql.push_str(&column.name);
        match image(column.position)? {
            (_, Value::Null) if index.unique => return None,
            (_, Value::Null) => sql.push_str(" IS NULL"),
            (kind, value) => {
                sql.push('=');
                sql.push_str(&literal(column, kind, value)?);
            }
        }
    }
    (sql.len() <= CONDITION_BYTES_MAX).then_some(sql)
}

fn literal(column: &KeyColumn, kind: ColumnType, value: &Value) -> Option<String> {
    let made_of = |text: &str, others: &[u8]| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || others.contains(&byte))
    };
    match (kind.code, value) {
        (_, Value::Integer(number)) => Some(number.to_string()),
        (_, Value::Ambiguous { unsigned, .. }) if column.unsigned => Some(unsigned.to_string()),
        (_, Value::Ambiguous { signed, .. }) => Some(signed.to_string()),
        (_, Value::Float(number)) if number.is_finite() => {
            Some(format!("{:e}", f64::from(*number)))
        }
        (_, Value::Double(number)) if number.is_finite() => Some(format!("{number:e}")),
        // BIGINT and SET.
        (8 | 248, Value::Text(text)) => Some(text.parse::<i128>().ok()?.to_string()),
        // BIT.
        (16, Value::Text(text)) => Some(u64::from_str_radix(text, 2).ok()?.to_string()),
        // DECIMAL.
        (246, Value::Text(text)) => {
            made_of(text.strip_prefix('-').unwrap_or(text), b".").then(|| text.to_string())
        }
        // Dates and times. TIMESTAMP is in UTC, like the session.
        (7 | 10..=12 | 14 | 17..=19, Value::Text(text)) => {
            let text = text.trim_end_matches('Z');
            made_of(text, b"-:.T").then(|| format!("'{text}'"))
        }
        (_, Value::Text(text)) => string(column, kind, text.as_bytes()),
        (_, Value::Bytes { bytes, .. }) => string(column, kind, bytes),
        _ => None,
    }
}

fn string(column: &KeyColumn, kind: ColumnType, bytes: &[u8]) -> Option<String> {
    if bytes.len() > CONDITION_BYTES_MAX {
        return None;
    }
    let digits = hex::encode(bytes);
    Some(match &column.charset {
        Some(charset) => format!("_{charset} X'{digits}'"),
        // The binlog omits the trailing zeros of BINARY, and of MariaDB's UUID and INET6.
        None if kind.code == 254 => format!("X'{digits:0<0$}'", 2 * usize::from(kind.meta)),
        None => format!("X'{digits}'"),
    })
}

#[cfg(test)]
mod tests {
    use super::super::catalog::tests::sample;
    use super::*;

    const INT: ColumnType = ColumnType { code: 3, meta: 0 };

    fn touched(old: &[Value], new: &[Value]) -> Vec<String> {
        let indexes = sample(&[["PRIMARY", "0", "id"], ["k", "1", "k"], ["u", "0", "a`b"]]);
        let mut keys = Vec::new();
        let (old, new) = (|at| Some((INT, old.get(at)?)), |at| Some((INT, new.get(at)?)));
        of_images(old, new, &indexes, &mut keys);
        keys.into_iter().map(|key| key.condition).collect()
    }

    #[test]
    fn a_change_touches_its_row_and_the_index_entries_that_differ() {
        let row = |id, k| [Value::Integer(id), k, Value::Null];
        let (one, two) = (row(1, Value::Integer(7)), row(1, Value::Null));
        assert_eq!(touched(&[], &one), ["`id`=1", "`k`=7 AND `id`=1"]);
        assert_eq!(touched(&one, &[]), ["`id`=1", "`k`=7 AND `id`=1"]);
        assert_eq!(touched(&one, &one), ["`id`=1"]);
        assert_eq!(touched(&one, &two), ["`id`=1", "`k`=7 AND `id`=1", "`k` IS NULL AND `id`=1"]);
        assert_eq!(touched(&one[..1], &[]), ["`id`=1"], "a minimal image");
        assert_eq!(touched(&one, &row(2, Value::Integer(7))).len(), 4);
    }

    #[test]
    fn values_stay_data() {
        let text = |text: &str| Value::text(text);
        for (code, charset, value, expected) in [
            (3, None, Value::Ambiguous { signed: -1, unsigned: 4_294_967_295 }, Some("4294967295")),
            (8, None, text("18446744073709551614"), Some("18446744073709551614")),
            (8, None, text("1 OR 1"), None),
            (5, None, Value::Double(-0.25), Some("-2.5e-1")),
            (5, None, Value::Double(f64::NAN), None),
            (16, None, text("0101"), Some("5")),
            (246, None, text("-1.50"), Some("-1.50")),
            (246, None, text("1--"), None),
            (17, None, text("2024-02-29T10:00:00.5Z"), Some("'2024-02-29T10:00:00.5'")),
            (18, None, text("2024'"), None),
            (15, Some("latin1"), text("';\\"), Some("_latin1 X'273b5c'")),
            (254, None, Value::Bytes { bytes: vec![255].into(), charset: None }, Some("X'ff0000'")),
            (252, None, text(&"x".repeat(2_000)), None),
        ] {
            let charset = charset.map(str::to_owned);
            let column = KeyColumn { position: 0, name: String::new(), unsigned: true, charset };
            let found = literal(&column, ColumnType { code, meta: 3 }, &value);
            assert_eq!(found.as_deref(), expected, "{value:?}");
        }
    }
}
