//! The feed's lines in SQL and of progress (`schemas/change.md`), and the errors that say how to continue.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll_mysql::binlog::QueryRole;
use plimsoll_mysql::changes::statement::{excerpt, is_dml};
use plimsoll_mysql::changes::{self, Change, Dialect, Envelope, Numbered};
use plimsoll_node::token::Token;
use serde_json::json;
use wal::Lsn;

use super::Error;
use super::sql::{Inexpressible, SqlEncoder};

/// The feed's output format.
pub enum Language {
    /// `schemas/change.schema.json`.
    Json,
    /// Statements for another server.
    Sql(SqlEncoder),
}

/// Ends a feed at a change that cannot be decoded. If its events are valid, it says how to continue.
pub(super) fn undecodable(envelope: &Envelope, source: changes::Error) -> Error {
    match source {
        changes::Error::Unrepresentable { what } => unrepresentable(envelope, &what),
        source => Error::Changes { lsn: envelope.lsn, source },
    }
}

/// The line for a change in SQL.
pub(super) fn sql(
    encoder: &mut SqlEncoder,
    envelope: &Envelope,
    one: &Numbered,
    dialect: Dialect,
) -> Result<String, Error> {
    let mut line = json!({
        "token": envelope.token, "lsn": envelope.lsn, "timestamp": envelope.timestamp,
        "index": one.index, "last": one.last, "op": "sql",
    });
    let inexpressible = |what| Error::Inexpressible { lsn: envelope.lsn, what };
    let encoded = match &one.change {
        Change::Statement { text, event, .. } if is_dml(text, event) => {
            line["statement"] = json!(changes::credentials::hide(text, event));
            let comment = format!("not applied: {}", describe(envelope, &excerpt(text)));
            encoder.not_applied(&comment, event, text, dialect).map_err(inexpressible)?
        }
        // The rows that these undo are left out already.
        Change::Statement { text, .. } if is_rollback_marker(text) => {
            encoder.comment(&excerpt(text))
        }
        _ => encoder.encode(one, dialect).map_err(inexpressible)?,
    };
    line["joins"] = json!(encoded.joins);
    line["sql"] = sql_value(&encoded.sql);
    Ok(line.to_string())
}

/// The field `sql`.
pub(super) fn sql_value(sql: &[u8]) -> serde_json::Value {
    str::from_utf8(sql)
        .map_or_else(|_| json!({ "base64": STANDARD.encode(sql) }), |text| json!(text))
}

/// Ends a feed before a transaction with DML in statement format. `statement` is quoted.
pub(super) fn statement_error(language: &Language, envelope: &Envelope, statement: &str) -> Error {
    let Envelope { token, lsn, .. } = envelope;
    let what = format!(
        "{} (continue with --report-statements or report_statements=true, or skip its transaction \
         with the token {token})",
        describe(envelope, statement)
    );
    match language {
        Language::Json => {
            Error::Changes { lsn: *lsn, source: changes::Error::Unrepresentable { what } }
        }
        Language::Sql(_) => Error::Inexpressible { lsn: *lsn, what: Inexpressible(what) },
    }
}

/// Ends a feed before a transaction whose `ROLLBACK TO` may mean either of two savepoints.
pub(super) fn savepoint_error(envelope: &Envelope, name: &str) -> Error {
    let what = format!(
        "ROLLBACK TO {name:?} {}, which may mean a savepoint of the client or of a trigger or stored \
         function (give them different names, skip the transaction with the token {}, and read its \
         tables again)",
        place(envelope),
        envelope.token
    );
    Error::Changes { lsn: envelope.lsn, source: changes::Error::Unrepresentable { what } }
}

/// Ends a feed at a change that cannot be decoded, and says how to continue.
pub(super) fn unrepresentable(Envelope { token, lsn, .. }: &Envelope, what: &str) -> Error {
    let what = format!("{what}, in the transaction that the token {token} skips,");
    Error::Changes { lsn: *lsn, source: changes::Error::Unrepresentable { what } }
}

/// The line that reports how far the log has been read. `text` is its token.
pub(super) fn progress((token, lsn): &(Token, Lsn), text: &str) -> String {
    let timestamp = token.timestamp.to_string();
    json!({ "token": text, "lsn": lsn, "timestamp": timestamp, "op": "progress" }).to_string()
}

fn describe(envelope: &Envelope, statement: &str) -> String {
    format!("the statement-format change {statement} {}", place(envelope))
}

fn place(Envelope { gtid, position, .. }: &Envelope) -> String {
    let gtid = gtid.as_ref().map(|gtid| format!(", GTID {gtid}")).unwrap_or_default();
    format!("at source position {position}{gtid}")
}

pub(super) fn is_rollback_marker(text: &str) -> bool {
    let role = QueryRole::of(text.as_bytes());
    matches!(role, QueryRole::Savepoint | QueryRole::RollbackTo | QueryRole::Rollback)
}
