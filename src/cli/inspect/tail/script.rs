//! The feed as a script for a `mysql` or `mariadb` client, which can store its position in the target.
//!
//! With a position row, each source transaction and the update of its token commit together at the target, so after
//! any crash the next run resumes after the last applied transaction. A statement that commits implicitly updates the
//! row before and after it runs. If the target already has a transaction, or was interrupted during such a statement,
//! an unsigned column underflows: the client ends with error 1690, and nothing is applied twice.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll_mysql::sql::quoted;
use serde::Deserialize;

use crate::changes::statement::excerpt;
use crate::cluster::ConsumerName;
use crate::feed::sql::SESSION;
use crate::server::session_state;
use crate::terminal::output::note;
use crate::verify::TableName;

/// The fields of an SQL feed line that the script reads.
#[derive(Deserialize)]
pub struct Line {
    token: String,
    lsn: u64,
    #[serde(default)]
    index: u64,
    #[serde(default)]
    last: bool,
    #[serde(default)]
    joins: bool,
    /// None in a line of progress.
    sql: Option<Sql>,
    /// DML in statement format, for which `sql` is only a comment.
    statement: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Sql {
    Text(String),
    Bytes { base64: String },
}

pub struct Script {
    place: Option<PositionRow>,
    begun: bool,
    open: bool,
}

/// The row at the target that stores a consumer's position.
pub struct PositionRow {
    table: String,
    consumer: ConsumerName,
}

impl PositionRow {
    pub fn new(table: &TableName, consumer: ConsumerName) -> PositionRow {
        PositionRow {
            table: format!("{}.{}", quoted(&table.schema), quoted(&table.name)),
            consumer,
        }
    }

    fn create(&self, out: &mut impl Write) -> io::Result<()> {
        let PositionRow { table, consumer } = self;
        let database = table.split_once("`.`").map_or("", |(database, _)| database);
        writeln!(
            out,
            "CREATE DATABASE IF NOT EXISTS {database}`;\n\
             CREATE TABLE IF NOT EXISTS {table} (consumer VARCHAR(100) CHARACTER SET ascii PRIMARY KEY,\
             token VARCHAR(100) CHARACTER SET ascii NOT NULL,lsn BIGINT UNSIGNED NOT NULL,\
             statement_begun BIGINT UNSIGNED NOT NULL,passed_over BIGINT UNSIGNED NOT NULL) ENGINE=InnoDB;\n\
             INSERT IGNORE INTO {table} VALUES ('{consumer}','',0,0,0);"
        )
    }

    /// Stores the position, inside the transaction `lsn` or after its implicitly committed statement.
    fn advance(&self, lsn: u64, token: &str, out: &mut impl Write) -> io::Result<()> {
        let PositionRow { table, consumer } = self;
        let before = lsn.saturating_sub(1);
        writeln!(
            out,
            "UPDATE {table} SET passed_over={before}-lsn,lsn={lsn},token='{token}',statement_begun=0 \
             WHERE consumer='{consumer}';"
        )
    }

    fn begin_statement(&self, lsn: u64, out: &mut impl Write) -> io::Result<()> {
        let PositionRow { table, consumer } = self;
        let before = lsn.saturating_sub(1);
        writeln!(
            out,
            "UPDATE {table} SET passed_over={before}-lsn,statement_begun={lsn}+(0-statement_begun) \
             WHERE consumer='{consumer}';"
        )
    }
}

impl Script {
    /// For one session.
    pub fn new(place: Option<PositionRow>) -> Script {
        Script { place, begun: false, open: false }
    }

    /// Writes the session's preamble, once.
    pub fn begin(&mut self, out: &mut impl Write) -> io::Result<()> {
        if !self.begun {
            self.begun = true;
            writeln!(out, "/*!\\C utf8mb4 */;\n{};\n{SESSION};", session_state::internal())?;
            self.place.iter().try_for_each(|place| place.create(out))?;
        }
        Ok(())
    }

    /// Stops the client if the target has a position already: a snapshot would insert its rows again.
    pub(crate) fn require_new_target(&self, out: &mut impl Write) -> io::Result<()> {
        self.place.iter().try_for_each(|PositionRow { table, consumer }| {
            writeln!(out, "UPDATE {table} SET passed_over=0-lsn WHERE consumer='{consumer}';")
        })
    }

    /// Writes the statements of one feed line.
    pub fn write(&mut self, line: &[u8], out: &mut impl Write) -> io::Result<()> {
        let line: Line = serde_json::from_slice(line)?;
        let Line { token, lsn, index, last, joins, sql, statement } = line;
        if let Some(statement) = statement.as_deref().map(excerpt) {
            note(format!(
                "plimsoll tail: LSN {lsn}: the statement-format change {statement} is not applied; \
                 if the target needs its rows, copy them from the source"
            ));
        }
        if !token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte)) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the feed sent a token with invalid characters",
            ));
        }
        let Some(sql) = sql else {
            // Only within the feed's own words: nothing is open between transactions.
            return self.place.iter().try_for_each(|place| place.advance(lsn, &token, out));
        };
        if joins && !self.open {
            out.write_all(b"BEGIN;\n")?;
            self.open = true;
        } else if !joins && index == 0 {
            self.place.iter().try_for_each(|place| place.begin_statement(lsn, out))?;
        }
        match sql {
            Sql::Text(text) => out.write_all(text.as_bytes())?,
            Sql::Bytes { base64 } => {
                let bytes = STANDARD.decode(base64).map_err(io::Error::other)?;
                out.write_all(&bytes)?;
            }
        }
        if last {
            self.place.iter().try_for_each(|place| place.advance(lsn, &token, out))?;
            if self.open {
                out.write_all(b"COMMIT;\n")?;
                self.open = false;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn line(lsn: u64, index: u64, last: bool, joins: bool, sql: Value) -> Value {
        json!({ "token": "abc", "lsn": lsn, "index": index, "last": last, "joins": joins, "sql": sql })
    }

    fn script(place: Option<PositionRow>, lines: &[Value]) -> String {
        let (mut script, mut out) = (Script::new(place), Vec::new());
        script.begin(&mut out).unwrap();
        out.clear();
        for line in lines {
            script.write(line.to_string().as_bytes(), &mut out).unwrap();
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn transactions_are_kept_and_statements_stand_alone() {
        let bytes = json!({ "base64": STANDARD.encode("TWO;\n") });
        let lines = [
            line(5, 0, false, true, json!("ONE;\n")),
            line(5, 1, true, true, bytes),
            json!({ "token": "abc", "lsn": 8, "op": "progress" }),
            line(9, 0, false, false, json!("CREATE;\n")),
            line(9, 1, true, true, json!("ROW;\n")),
        ];
        let plain = "BEGIN;\nONE;\nTWO;\nCOMMIT;\nCREATE;\nBEGIN;\nROW;\nCOMMIT;\n";
        assert_eq!(script(None, &lines), plain);
        let table = TableName { schema: "a`b".to_owned(), name: "p".to_owned() };
        let place = PositionRow::new(&table, ConsumerName::new("copy").unwrap());
        let noted = script(Some(place), &lines);
        let notes = noted.lines().filter(|line| line.starts_with("UPDATE `a``b`.`p` SET"));
        assert_eq!(notes.count(), 4, "{noted}");
        assert!(noted.contains("TWO;\nUPDATE") && noted.contains("COMMIT;\nUPDATE"), "{noted}");
        assert!(noted.contains("statement_begun=9+(0-statement_begun)"), "{noted}");
    }
}
