//! Writes an undo for a `mysql` or `mariadb` client. Pure.
//!
//! A client may go on after an error, as with `--force`, and may even reconnect. So each part of the script adds one to
//! a variable if it has succeeded, a row is changed only if the count is complete so far, and the same count chooses
//! between COMMIT and ROLLBACK. A failed check is no error, so that all conflicts are listed.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll_mysql::changes::{Row, RowChange, Value};
use plimsoll_mysql::server::session_state;
use plimsoll_node::explain::Code;

use super::checks::Check;
use super::target::{Target, value};
use super::{Format, Inverse};
use crate::feed::sql::{SESSION, quoted};
use crate::schema::Kind;

/// Checks in one statement. Each opens its table once more.
const BATCH: usize = 20;
/// What the source has accepted must be stored again. The checks notice a value that the server alters.
const LENIENT: &str = "sql_mode='ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'";

struct Script<W> {
    out: W,
    /// What `@plimsoll_passed` is, if all has gone well so far.
    passed: u64,
}

impl Inverse {
    pub(super) fn has_binlog(&self) -> bool {
        self.targets.iter().any(|target| target.format == Format::Binlog)
    }

    /// Writes the script. Any beginning of it changes nothing.
    pub fn write(&self, out: impl Write) -> io::Result<()> {
        let mut script = Script { out, passed: 0 };
        let (title, internal) = (&self.title, session_state::internal());
        writeln!(
            script.out,
            "-- Undoes the transaction {title}, completely or not at all.\n/*!\\C utf8mb4 */;\n\
             SET @plimsoll_passed=NULL,@plimsoll_holds='',@plimsoll_sql_mode=@@sql_mode;\n{internal};"
        )?;
        if self.has_binlog() {
            writeln!(script.out, "BINLOG '{}';", STANDARD.encode(&self.description))?;
            if !self.mariadb {
                // That has left it undetermined.
                writeln!(script.out, "SET gtid_next='AUTOMATIC';")?;
            }
        }
        writeln!(
            script.out,
            "{SESSION},{LENIENT},foreign_key_checks=0,autocommit=0,@plimsoll_passed=0;\nSTART TRANSACTION;"
        )?;
        script.check("The server", self.server_checks().into_iter())?;
        script.check("The tables", self.table_checks().into_iter())?;
        script.check("The rows are as the transaction left them", self.checks_before())?;
        writeln!(script.out, "\n-- The changes, last first")?;
        for step in self.steps.iter().rev() {
            match &step.events {
                Some(events) => script.binlog(events)?,
                None => script.change(&self.targets[step.target], &step.row)?,
            }
        }
        script.check("The rows are as they were, and have their parents", self.checks_after())?;
        script.end(&format!("undone: {} row changes of {title}", self.steps.len()))
    }
}

impl<W: Write> Script<W> {
    /// All of them run, unless something has failed before the first.
    fn check(&mut self, heading: &str, mut checks: impl Iterator<Item = Check>) -> io::Result<()> {
        let start = self.passed;
        writeln!(self.out, "\n-- {heading}")?;
        loop {
            let batch: Vec<Check> = checks.by_ref().take(BATCH).collect();
            if batch.is_empty() {
                return Ok(());
            }
            let holds: Vec<&str> = batch.iter().map(|check| &*check.holds).collect();
            let report = |(at, check): (usize, &Check)| {
                let conflict = quoted(&check.conflict);
                format!(
                    "SELECT {conflict} AS conflict FROM DUAL WHERE MID(@plimsoll_holds,{at},1)='0'"
                )
            };
            let reports: Vec<String> = (1..).zip(&batch).map(report).collect();
            writeln!(
                self.out,
                "SET @plimsoll_holds=IF(@plimsoll_passed>={start},CONCAT(\n{}),'');\n{};\n\
                 SET @plimsoll_passed=@plimsoll_passed+(@plimsoll_holds='{}'),@plimsoll_holds='';",
                holds.join(",\n"),
                reports.join(" UNION ALL\n"),
                "1".repeat(batch.len())
            )?;
            self.passed += 1;
        }
    }

    /// Counts the last statement, if it has reported so many rows. After an error, that is -1.
    fn count(&mut self, rows: u8, more: &str) -> io::Result<()> {
        let (passed, next) = (self.passed, self.passed + 1);
        self.passed = next;
        writeln!(
            self.out,
            "SET @plimsoll_passed=IF(ROW_COUNT()={rows} AND @plimsoll_passed={passed},{next},-1){more};"
        )
    }

    fn binlog(&mut self, events: &[u8]) -> io::Result<()> {
        writeln!(self.out, "BINLOG '{}';", STANDARD.encode(events))?;
        // The events have set the session's clock to their own time.
        self.count(0, ",timestamp=DEFAULT,foreign_key_checks=0")
    }

    fn change(&mut self, target: &Target, row: &RowChange) -> io::Result<()> {
        let (table, guard) = (target.sql(), format!("@plimsoll_passed={}", self.passed));
        let key = if target.key.is_empty() { &target.stored } else { &target.key };
        let found = |after: &Row| format!("WHERE {guard} AND {} LIMIT 1", target.has(after, key));
        let mut staged = String::new();
        let statement = match (&row.before, &row.after) {
            (Some(before), Some(after)) => {
                let columns =
                    target.stored.iter().filter(|it| is_assigned(target, (before, after), **it));
                let set = |it: &usize| {
                    format!("{}={}", target.column(*it), target.assigned(before, *it, &mut staged))
                };
                format!(
                    "UPDATE {table} SET {} {}",
                    columns.map(set).collect::<Vec<_>>().join(","),
                    found(after)
                )
            }
            (Some(before), None) => {
                let pair =
                    |it: &usize| (target.column(*it), target.assigned(before, *it, &mut staged));
                let (columns, values): (Vec<_>, Vec<_>) = target.stored.iter().map(pair).unzip();
                let (columns, values) = (columns.join(","), values.join(","));
                format!("INSERT INTO {table} ({columns}) SELECT {values} FROM DUAL WHERE {guard}")
            }
            (None, Some(after)) => format!("DELETE FROM {table} {}", found(after)),
            (None, None) => return Ok(()),
        };
        writeln!(self.out, "{staged}{statement};")?;
        self.count(1, "")
    }

    /// No plain statement can commit or fail on a condition, but a prepared one and an invalid `sql_mode` can.
    fn end(&mut self, success: &str) -> io::Result<()> {
        writeln!(
            self.out,
            "\n-- Commits only if everything has succeeded\n\
             SET @plimsoll_end=IF(@plimsoll_passed={},'COMMIT','ROLLBACK');\n\
             PREPARE plimsoll_end FROM @plimsoll_end;\nEXECUTE plimsoll_end;",
            self.passed
        )?;
        self.count(0, "")?;
        let (passed, code, success) = (self.passed, Code::UNDO_REFUSED, quoted(success));
        writeln!(
            self.out,
            "ROLLBACK;\nDEALLOCATE PREPARE plimsoll_end;\n\
             SET autocommit=1,foreign_key_checks=1,sql_mode=IFNULL(@plimsoll_sql_mode,@@sql_mode);\n\
             SELECT {success} AS result FROM DUAL WHERE @plimsoll_passed={passed};\n\
             SET sql_mode=IF(@plimsoll_passed={passed},@@sql_mode,IF(@plimsoll_sql_mode IS NULL,\
             '{code}: the connection was lost','{code}: nothing was undone'));"
        )
    }
}

/// A time is assigned even if it is the same, or the server might set it to the current one. 0 equals -0.
fn is_assigned(target: &Target, (before, after): (&Row, &Row), column: usize) -> bool {
    let old = value(before, column);
    old != value(after, column)
        || matches!(
            old,
            Some(Value::Float(_) | Value::Double(_) | Value::Vector(_) | Value::Document(_))
        )
        || matches!(target.definition.columns[column].kind, Kind::Timestamp(_) | Kind::Datetime(_))
}
