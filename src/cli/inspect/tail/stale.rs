//! Stops at a line after which a reader that gets only rows would differ from the source. Pure.

use std::collections::BTreeSet;

use plimsoll_mysql_backend::feed::Tables;
use plimsoll_mysql_backend::schema::TableName;
use plimsoll_mysql_to_postgres::advice::shell_word;
use serde::Deserialize;

use super::head::{Head, Warning};
use crate::explain::{Code, Coded};

/// The default is for standard output.
#[derive(Default)]
pub(super) struct Guard {
    /// The tables of `--allow-stale`.
    pub allowed: Option<Tables>,
    /// The run can have that option.
    pub has_destination: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    table: Option<TableName>,
    /// Of DDL: the selected tables whose rows or keys it changes.
    unlogged: Vec<TableName>,
}

/// As `--tables` takes it, which has no escapes.
pub(super) fn entry(TableName { database, name }: &TableName) -> String {
    format!("{}.{}", database.replace(['.', ','], "*"), name.replace(',', "*"))
}

fn list<'a>(tables: impl IntoIterator<Item = &'a TableName>) -> String {
    Vec::from_iter(BTreeSet::from_iter(tables.into_iter().map(entry))).join(",")
}

/// The value of an option that takes tables, for a shell.
pub(super) fn argument<'a>(tables: impl IntoIterator<Item = &'a TableName>) -> String {
    shell_word(&list(tables))
}

pub(super) fn stale(text: String) -> Coded {
    Coded::new(Code::DESTINATION_STALE, text)
}

/// The error for a line that an agent should not have sent.
pub(super) fn unreadable(error: serde_json::Error) -> Coded {
    Coded::new(Code::DEFECT, format!("cannot read a line of the feed, at byte {}", error.column()))
}

fn leave_out(why: &str, tables: &[TableName]) -> Coded {
    stale(match tables {
        [] => format!("{why}. Empty the destination, and start a new feed with --snapshot"),
        _ => format!(
            "{why}. To go on without these tables, add --exclude-tables {} --change-filters",
            argument(tables)
        ),
    })
}

/// For a receiver that gets all lines, and applies DDL itself.
pub(super) fn check_cascades(head: &Head<'_>) -> Result<(), Coded> {
    let missed = head.warnings.iter().find(|warning| warning.cascade);
    missed.map_or(Ok(()), |warning| Err(leave_out(&warning.message, &warning.tables)))
}

impl Guard {
    /// Returns a warning if the user has chosen to go on.
    pub fn check(&self, head: &Head<'_>, line: &[u8]) -> Result<Option<Coded>, Coded> {
        if head.warnings.is_empty() && !matches!(head.op, Some("cascade" | "ddl")) {
            return Ok(None);
        }
        let Line { table, unlogged } = serde_json::from_slice(line).map_err(unreadable)?;
        let is_of_ddl = |warning: &Warning| {
            let Warning { cascade, tables, .. } = warning;
            !cascade && !tables.is_empty() && tables.iter().all(|it| unlogged.contains(it))
        };
        if let Some(warning) =
            head.warnings.iter().find(|it| it.code == Code::FEED_UNLOGGED && !is_of_ddl(it))
        {
            return Err(leave_out(&warning.message, &warning.tables));
        }
        let (lsn, token) = (head.lsn.unwrap_or_default(), head.token.unwrap_or_default());
        if let Some(table) = table.filter(|_| head.op == Some("cascade")) {
            let why = format!(
                "at LSN {lsn}, a foreign key changes rows of {table} that the server does not log, and no cascade index \
                 has them. In a cluster it needs --consumer, and it does not work with --no-ack"
            );
            return Err(leave_out(&why, &[table]));
        }
        let what = |tables: String| {
            format!("the DDL at LSN {lsn} changes the rows or keys of {tables} without row events")
        };
        let is_allowed = |it: &&TableName| {
            self.allowed.as_ref().is_some_and(|all| all.wants_name(&it.database, &it.name))
        };
        let refused = Vec::from_iter(unlogged.iter().filter(|it| !is_allowed(it)));
        if refused.is_empty() {
            let text = format!("{}, and the destination keeps the old ones", what(list(&unlogged)));
            return Ok((!unlogged.is_empty()).then(|| stale(text)));
        }
        let tables = argument(refused.iter().copied());
        let mut text = format!(
            "{}. All earlier changes are delivered. Remove these tables' rows at the destination, and continue once, \
             without --snapshot, with --from {token} --snapshot-tables {tables} --allow-missing",
            what(list(refused))
        );
        if self.has_destination {
            text += &format!(". To keep the old rows there instead, pass --allow-stale {tables}");
        }
        Err(stale(text))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(line: &Value) -> Result<Option<Coded>, Coded> {
        let (guard, line) =
            (Guard { allowed: "d.work".parse().ok(), has_destination: true }, line.to_string());
        guard.check(&Head::read(line.as_bytes()).unwrap(), line.as_bytes())
    }

    #[test]
    fn only_ddl_can_be_allowed() {
        let [work, other] = ["work", "other"].map(|name| json!({ "database": "d", "name": name }));
        let warnings =
            |tables: Value| json!([{ "code": "PLM555", "message": "unknown", "tables": tables }]);
        for (line, words) in [
            (json!({ "op": "cascade", "table": work }), "rows of d.work that"),
            (
                json!({ "op": "progress", "warnings": warnings(json!([work])) }),
                "--exclude-tables d.work ",
            ),
            (json!({ "op": "insert", "warnings": warnings(json!([])) }), "unknown. Empty"),
            (
                json!({ "op": "ddl", "unlogged": [work], "warnings": warnings(json!([other])) }),
                "--exclude-tables d.other ",
            ),
            (json!({ "op": "ddl", "unlogged": [work, other] }), "--allow-stale d.other"),
            (
                json!({ "op": "ddl", "token": "T", "unlogged": [{ "database": "d", "name": "it's,a" }] }),
                r"--from T --snapshot-tables 'd.it'\''s*a' --allow-missing",
            ),
        ] {
            let text = check(&line).unwrap_err().text;
            assert!(text.contains(words), "{line}: {text}");
        }
        let allowed =
            json!({ "op": "ddl", "unlogged": [work], "warnings": warnings(json!([work])) });
        assert!(check(&allowed).unwrap().is_some());
        assert_eq!(check(&json!({ "op": "ddl", "table": null })), Ok(None));
    }
}
