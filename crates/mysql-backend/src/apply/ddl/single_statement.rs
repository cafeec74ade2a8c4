//! Refuses logged text that the applier's session would run as several statements.
//!
//! A statement can be logged with another `sql_mode` than it was parsed under, as with `SET STATEMENT` or `PREPARE`.
//! Part of a string may then read as a further statement, which would run with the agent's privileges.

use plimsoll_mysql::server::{Session, quote_bytes};

use crate::apply::Error;
use crate::apply::statement::Statement;

const STORED_PROGRAMS: [&str; 5] = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT", "PACKAGE"];
const SYNTAX_ERROR: u16 = 1064;

/// The session must be in the statement's context. `text` is what will be sent.
pub async fn check(
    session: &mut Session,
    statement: &Statement<'_>,
    text: &[u8],
) -> Result<(), Error> {
    if !(0..statement.len()).any(|at| statement.is_symbol(at, b';')) {
        return Ok(());
    }
    // Only the server's parser knows where a program's body ends, and PREPARE accepts a single statement.
    if statement.does(&["CREATE", "ALTER"], &STORED_PROGRAMS) {
        session.execute(format!("SET @plimsoll_text={}", quote_bytes(text))).await?;
        let parsed = session.execute_unbounded("PREPARE plimsoll_check FROM @plimsoll_text").await;
        let release = if parsed.is_ok() { "DEALLOCATE PREPARE plimsoll_check;" } else { "" };
        session.execute(format!("{release}SET @plimsoll_text=NULL")).await?;
        if !parsed.is_err_and(|error| error.number() == Some(SYNTAX_ERROR)) {
            return Ok(());
        }
    }
    let what = "text that is not one valid statement under its logged sql_mode".to_owned();
    Err(Error::NotApplicable { what })
}
