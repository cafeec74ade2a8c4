//! A former source's tail, saved for people: as SQL, and as a binlog file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use plimsoll_mysql::changes::{self, Change, Changes, Dialect, Numbered, Table, numbered};
use plimsoll_mysql_backend::feed::sql::{SESSION, SqlEncoder};
use plimsoll_node::wall_clock::Time;
use serde_json::json;
use wal::{Disk, Transaction};

use crate::engine::mysql::capture::reader::Rest;

/// What every binlog file begins with.
pub(crate) const MAGIC: &[u8] = b"\xfebin";

/// The special columns of each table, by its database and name.
pub(crate) type Special = BTreeMap<(String, String), Vec<(String, String)>>;

/// Writes `file`, and beside it the events as they were, ending in `.binlog`. Durable on return.
/// Returns the SQL.
///
/// # Errors
/// The disk's.
pub(crate) fn keep(file: &Path, rest: &Rest, special: Special) -> Result<Vec<u8>, wal::Error> {
    let disk = Disk::system();
    let events = rest.transactions.iter().map(|transaction| &transaction.events[..]);
    let binlog: Vec<&[u8]> = [MAGIC, &rest.format[..]].into_iter().chain(events).collect();
    disk.replace(&file.with_extension("binlog"), &binlog.concat())?;
    let script = script(rest, special);
    disk.replace(file, &script).map(|()| script)
}

/// The tables whose rows change, as far as the events can be read.
pub(crate) fn tables(rest: &Rest) -> BTreeSet<(String, String)> {
    let Ok(dialect) = Dialect::of(&rest.format) else { return BTreeSet::new() };
    let readable = rest.transactions.iter().filter_map(|one| Changes::of(one, dialect).ok());
    let table = |change| match change {
        Change::Row(row) => Some((row.table.database.clone(), row.table.name.clone())),
        Change::Statement { .. } => None,
    };
    readable.flat_map(|all| all.verbatim().map_while(Result::ok)).filter_map(table).collect()
}

/// Writes changes of these tables as SQL.
pub(crate) fn encoder(special: Special) -> SqlEncoder {
    let special = move |table: &Table| {
        let key = (table.database.clone(), table.name.clone());
        special.get(&key).cloned().unwrap_or_default()
    };
    SqlEncoder::new(Arc::new(special), true)
}

/// The tail as SQL. Anything that SQL cannot express becomes a comment, and remains in the saved events.
fn script(rest: &Rest, special: Special) -> Vec<u8> {
    let mut text = format!(
        "-- Transactions of a former source that are not in the cluster's log. Review them before you run\n\
         -- any at the source: they may overwrite newer changes, or be replayed already. The events are in the\n\
         -- file .binlog beside it (mariadb-binlog --verbose, mysqlbinlog --verbose --skip-gtids).\n{SESSION};\n"
    )
    .into_bytes();
    let dialect = match Dialect::of(&rest.format) {
        Ok(dialect) => dialect,
        Err(error) => return [text, comment(&error.to_string())].concat(),
    };
    let mut encoder = encoder(special);
    for transaction in &rest.transactions {
        let name = transaction.gtid.as_ref().map_or("no GTID".to_owned(), ToString::to_string);
        let time = Time::from_micros(transaction.commit_micros);
        // Writing to memory cannot fail.
        let _ = writeln!(text, "\n-- {name}, up to {}, {time}\nBEGIN;", transaction.end);
        if let Err(error) = say(transaction, dialect, &mut encoder, &mut text) {
            text.extend(comment(&format!("the rest cannot be decoded: {error}")));
        }
        text.extend_from_slice(b"COMMIT;\n");
    }
    text
}

fn say(
    transaction: &Transaction,
    dialect: Dialect,
    encoder: &mut SqlEncoder,
    text: &mut Vec<u8>,
) -> Result<(), changes::Error> {
    for one in numbered(Changes::of(transaction, dialect)?.verbatim()) {
        let one = one?;
        match encoder.encode(&one, dialect) {
            Ok(said) => text.extend_from_slice(&said.sql),
            Err(inexpressible) => {
                text.extend(comment(&format!("{inexpressible}: {}", plain(&one))))
            }
        }
    }
    Ok(())
}

/// A line break in a table's or column's name would end the comment, and make the rest of the name SQL.
fn comment(text: &str) -> Vec<u8> {
    format!("-- {}\n", text.replace(char::is_control, " ")).into_bytes()
}

/// On one line, for a person.
fn plain(one: &Numbered) -> String {
    match &one.change {
        Change::Row(row) => {
            let table = row.table.display();
            json!({ "op": row.operation, "table": table, "before": row.before, "after": row.after })
        }
        Change::Statement { text, .. } => json!(text),
    }
    .to_string()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_end_a_comment() {
        assert_eq!(super::comment("table a\nDO 1;"), b"-- table a DO 1;\n");
    }
}
