//! The intent row: marks a change in progress that cannot share a transaction with the checkpoint.

use plimsoll_mysql::server::{Session, flushes};
use wal::Lsn;

use super::fingerprint::Fingerprint;
use crate::apply::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A DDL statement.
    Ddl,
    /// CREATE TABLE, then its rows.
    CreateSelect,
    /// Rows of tables without transactions.
    Rows,
}

impl Step {
    fn word(self) -> &'static str {
        match self {
            Step::Ddl => "ddl",
            Step::CreateSelect => "create-select",
            Step::Rows => "rows",
        }
    }

    fn from_word(word: &str) -> Option<Step> {
        [Step::Ddl, Step::CreateSelect, Step::Rows].into_iter().find(|step| step.word() == word)
    }
}

/// A row of `plimsoll.intent`. At the start of a session, it means that a change was interrupted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Intent {
    pub lsn: Lsn,
    pub step: Step,
    /// The fingerprint before the change.
    pub before: Fingerprint,
}

/// The fingerprint of DDL whose statement has committed. A later error leaves such an intent in place.
pub const COMMITTED: &str = "n: committed";

/// Ends an intent, in the transaction that moves the checkpoint past it.
pub const DELETE: &str = "DELETE FROM plimsoll.intent WHERE id=1";

/// Reads the row; `None` if nothing was interrupted.
pub async fn read(session: &mut Session) -> Result<Option<Intent>, Error> {
    let row =
        session.row("SELECT lsn, kind, fingerprint FROM plimsoll.intent WHERE id = 1").await?;
    if row.is_empty() {
        return Ok(None);
    }
    let text = |column: usize| {
        let bytes = row.get(column).and_then(Option::as_ref);
        bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned()).unwrap_or_default()
    };
    let lsn = text(0).parse().ok().and_then(Lsn::new);
    match (lsn, Step::from_word(&text(1))) {
        (Some(lsn), Some(step)) => Ok(Some(Intent { lsn, step, before: text(2) })),
        _ => Err(Error::BadRow { table: "intent", found: format!("{row:?}") }),
    }
}

/// Writes the row durably.
pub async fn write(session: &mut Session, intent: &Intent) -> Result<(), Error> {
    let sql = format!(
        "REPLACE INTO plimsoll.intent (id, lsn, kind, fingerprint) VALUES (1, {}, '{}', '{}')",
        intent.lsn,
        intent.step.word(),
        intent.before
    );
    session.execute_unbounded(sql).await?;
    Ok(flushes::flush_redo(session).await?)
}
