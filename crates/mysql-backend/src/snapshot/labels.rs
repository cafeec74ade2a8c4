//! Restores the ENUM and SET labels and the defaults that SHOW CREATE TABLE prints with `?`.
//!
//! It does so for each character outside utf8mb3. A temporary table with a copy of the column has the real ones.

use std::ops::Range;

use plimsoll_mysql::server::{self, Session};

use super::Error;
use super::outline::{find, outline};
use super::table::Table;

/// Other types have an expression as their default, which is printed in full.
const TYPES: [&str; 6] = ["enum(", "set(", "char(", "varchar(", "binary(", "varbinary("];

/// A string literal in a definition.
#[derive(Debug, PartialEq, Eq)]
struct Literal {
    /// In backquotes.
    column: String,
    /// SQL for the column's value: a label's number, or DEFAULT.
    value: String,
    place: Range<usize>,
}

/// The literal whose opening quote is at `start`.
fn literal_at(sql: &[u8], start: usize) -> Option<Range<usize>> {
    let mut at = start + 1;
    loop {
        match (sql.get(at)?, sql.get(at + 1)) {
            (b'\\', _) | (b'\'', Some(b'\'')) => at += 2,
            (b'\'', _) => return Some(start..at + 1),
            _ => at += 1,
        }
    }
}

/// Those of the column whose definition is at `line`, in their order.
fn literals(sql: &[u8], outline: &[u8], line: Range<usize>) -> Option<Vec<Literal>> {
    let masked = &outline[line.clone()];
    let name_end = line.start + 2 + find(masked.strip_prefix(b"  `")?, b" ")? + 1;
    let column = String::from_utf8_lossy(&sql[line.start + 2..name_end]).into_owned();
    let kind = *TYPES.iter().find(|kind| sql[name_end + 1..].starts_with(kind.as_bytes()))?;
    let (mut found, mut at) = (Vec::new(), name_end + 1 + kind.len());
    while matches!(kind, "enum(" | "set(") && sql.get(at - 1) != Some(&b')') {
        // MySQL prints a label that is no text as x'…'.
        let place = literal_at(sql, at + usize::from(sql.get(at) == Some(&b'x')))?;
        let value = match kind {
            "set(" => format!("1<<{}", found.len()),
            _ => (found.len() + 1).to_string(),
        };
        at = place.end + 1;
        found.push(Literal { column: column.clone(), value, place });
    }
    let default = b" DEFAULT '";
    if let Some(at) = find(masked, default) {
        let place = literal_at(sql, line.start + at + default.len() - 1)?;
        found.push(Literal { column, value: "DEFAULT".to_owned(), place });
    }
    Some(found)
}

/// The labels and defaults with a question mark, in their order. [pure]
fn doubtful(sql: &[u8]) -> Vec<Literal> {
    let (outline, mut start, mut found) = (outline(sql), 0, Vec::new());
    for line in outline.split(|byte| *byte == b'\n') {
        found.extend(literals(sql, &outline, start..start + line.len()).unwrap_or_default());
        start += line.len() + 1;
    }
    found.retain(|literal| sql[literal.place.clone()].contains(&b'?'));
    found
}

/// For the fuzzer.
pub(crate) fn fuzz(sql: &[u8]) {
    doubtful(sql);
}

/// Replaces the doubtful literals with hexadecimal ones. `session` is outside the snapshot, which is read-only.
pub(super) async fn restore(session: &mut Session, table: &mut Table) -> Result<(), Error> {
    let (name, mut sql) = (table.quoted(), Vec::new());
    let mut copied = 0;
    for Literal { column, value, place } in doubtful(&table.definition.0) {
        if session.is_external() {
            let own = table.columns.iter().find(|it| super::quoted(&it.name) == column);
            let charset = own.map(|own| own.charset.as_deref().unwrap_or("binary"));
            if charset.is_some_and(|it| !may_hide_characters(it)) {
                continue;
            }
            return Err(Error::Refused(format!(
                "table {name} cannot be copied: a label or the default of column {column} has a `?`, which may stand for \
                 another character, and only a write would tell. Change it, or convert the column to utf8mb3"
            )));
        }
        let real = stored(session, &name, &column, &value).await.map_err(|error| {
            let error = error
                .or_privilege("read ENUM labels and defaults", "CREATE TEMPORARY TABLES, INSERT");
            Error::reading(&format!("column {column} of table {name}"), error)
        })?;
        let (Some(hex), Some(before)) = (real, table.definition.0.get(copied..place.start)) else {
            return Err(Error::Refused(format!(
                "table {name} cannot be copied: the server does not show a label or the default of column {column}"
            )));
        };
        sql.extend_from_slice(before);
        sql.extend_from_slice(format!("X'{hex}'").as_bytes());
        copied = place.end;
    }
    table.definition.0.splice(..copied, sql);
    Ok(())
}

/// The bytes that the column stores for `value`, in hexadecimal.
async fn stored(
    session: &mut Session,
    table: &str,
    column: &str,
    value: &str,
) -> Result<Option<String>, server::Error> {
    session.without_binlog().await?;
    // Labels may be equal in their collation, which strict mode refuses.
    let sql = format!(
        "SET sql_mode='';CREATE TEMPORARY TABLE plimsoll.label (n INT PRIMARY KEY) \
         SELECT 0 AS n, {column} AS v FROM {table} LIMIT 0;INSERT INTO plimsoll.label (n, v) VALUES (0, {value})"
    );
    session.execute(sql).await?;
    session.value("SELECT HEX(v) FROM plimsoll.label;DROP TEMPORARY TABLE plimsoll.label").await
}

/// Whether a character set or collation has characters outside utf8mb3.
pub(crate) fn may_hide_characters(charset: &str) -> bool {
    ["utf8mb4", "utf16", "utf32", "gb18030", "binary"].iter().any(|it| charset.starts_with(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_labels_and_defaults_with_a_question_mark_are_doubtful() {
        let sql = "CREATE TABLE `t` (\n  `a b` enum('x','''?),',x'ff','?') DEFAULT '?' COMMENT ' DEFAULT ''?',\n  \
                   `s` set('\\\\','?'),\n  `t` text DEFAULT '?',\n  `v` char(2) DEFAULT 'a' COMMENT '?'\n)";
        let found = doubtful(sql.as_bytes());
        let found: Vec<_> =
            found.iter().map(|it| (&*it.column, &*it.value, &sql[it.place.clone()])).collect();
        assert_eq!(
            found,
            [
                ("`a b`", "2", "'''?),'"),
                ("`a b`", "4", "'?'"),
                ("`a b`", "DEFAULT", "'?'"),
                ("`s`", "1<<1", "'?'")
            ]
        );
        (0..sql.len()).for_each(|len| fuzz(&sql.as_bytes()[..len]));
    }
}
