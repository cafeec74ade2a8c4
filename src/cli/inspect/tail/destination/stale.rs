//! Stops at a line after which a destination that gets only rows would differ from the source. Pure.

use plimsoll_mysql_backend::feed::{Tables, topics};
use serde::Deserialize;

use super::super::head::Head;
use super::rows::{Table, unreadable};
use crate::explain::{Code, Coded};

pub(super) struct Guard {
    /// The tables of `--allow-stale`.
    pub allowed: Option<Tables>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    table: Option<Table>,
    /// Of DDL: the selected tables whose rows or keys it changes.
    unlogged: Vec<Table>,
    warnings: Vec<Warning>,
}

#[derive(Deserialize)]
struct Warning {
    code: Code,
    message: String,
    tables: Vec<Table>,
}

/// As `--tables` takes them.
fn list<'a>(tables: impl IntoIterator<Item = &'a Table>) -> String {
    let mut names: Vec<_> =
        tables.into_iter().map(|it| format!("{}.{}", it.database, it.name)).collect();
    names.sort();
    names.dedup();
    names.join(",")
}

fn stale(text: String) -> Coded {
    Coded::new(Code::DESTINATION_STALE, text)
}

impl Guard {
    /// Returns a warning if the user has chosen to go on.
    pub fn check(&self, head: &Head<'_>, line: &[u8]) -> Result<Option<Coded>, Coded> {
        if head.warnings.is_empty() && !matches!(head.op, Some("cascade" | "ddl" | "statement")) {
            return Ok(None);
        }
        let Line { table, unlogged, warnings } =
            serde_json::from_slice(line).map_err(unreadable)?;
        let is_of_ddl = |warning: &Warning| {
            !warning.tables.is_empty() && warning.tables.iter().all(|it| unlogged.contains(it))
        };
        if let Some(warning) =
            warnings.iter().find(|it| it.code == Code::FEED_UNLOGGED && !is_of_ddl(it))
        {
            return Err(match warning.tables.is_empty() {
                true => stale(format!(
                    "{}. Empty the destination, and start a new feed with --snapshot",
                    warning.message
                )),
                false => topics::cascade(&list(&warning.tables)),
            });
        }
        let (lsn, token) = (head.lsn.unwrap_or_default(), head.token.unwrap_or_default());
        let what = |tables: &str| {
            format!("the DDL at LSN {lsn} changes the rows or keys of {tables} without row events")
        };
        let is_allowed = |it: &&Table| {
            self.allowed.as_ref().is_some_and(|all| all.wants_name(&it.database, &it.name))
        };
        let refused = list(unlogged.iter().filter(|it| !is_allowed(it)));
        match head.op {
            Some("cascade") => Err(topics::cascade(&list(&table))),
            Some("statement") => Ok(Some(stale(format!(
                "the destination misses the rows that a statement-format change at LSN {lsn} has written"
            )))),
            _ if unlogged.is_empty() => Ok(None),
            _ if refused.is_empty() => Ok(Some(stale(format!(
                "{}, and the destination keeps the old ones",
                what(&list(&unlogged))
            )))),
            _ => Err(stale(format!(
                "{}. All earlier changes are delivered. Remove these tables' rows at the destination, and continue once, \
                 without --snapshot, with --from {token} --snapshot-tables '{refused}' --allow-missing. To keep the old \
                 rows there instead, pass --allow-stale '{refused}'",
                what(&refused)
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(line: &Value) -> Result<Option<Coded>, Coded> {
        let (guard, line) = (Guard { allowed: "d.work".parse().ok() }, line.to_string());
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
                "rows of d.work that",
            ),
            (json!({ "op": "insert", "warnings": warnings(json!([])) }), "unknown. Empty"),
            (
                json!({ "op": "ddl", "unlogged": [work], "warnings": warnings(json!([other])) }),
                "rows of d.other that",
            ),
            (json!({ "op": "ddl", "unlogged": [work, other] }), "--allow-stale 'd.other'"),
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
