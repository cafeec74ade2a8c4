//! Refuses logged text that the applier's session would run as several statements.
//!
//! A statement can be logged with another `sql_mode` than it was parsed under, as with `SET STATEMENT` or `PREPARE`.
//! Part of a string may then read as a further statement, which would run with the agent's privileges.

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::server::{Flavor, Session, quote_bytes};

use crate::apply::Error;
use crate::apply::sql::statement::Statement;

const STORED_PROGRAMS: [&str; 5] = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT", "PACKAGE"];
const SYNTAX_ERROR: u16 = 1064;

/// For a statement that cannot contain others.
pub fn check_dml(text: &[u8], vars: &StatusVars<'_>, flavor: Flavor) -> Result<(), Error> {
    let mut tokens = Lexer::in_session(text, vars, flavor);
    let several = text.contains(&b';')
        && tokens.any(|token| token == Token::Symbol(b';'))
        && tokens.any(|token| !matches!(token, Token::Comment(_)));
    let what = "text that is not one valid statement under its logged sql_mode";
    if several { Err(Error::NotApplicable { what: what.to_owned() }) } else { Ok(()) }
}

/// The session must be in the statement's context. `text` is what will be sent.
pub async fn check(
    session: &mut Session,
    statement: &Statement<'_>,
    vars: &StatusVars<'_>,
    text: &[u8],
) -> Result<(), Error> {
    let Err(several) = check_dml(text, vars, statement.flavor) else { return Ok(()) };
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
    Err(several)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_can_end_early_under_another_sql_mode() {
        let sql = br"INSERT INTO t VALUES ('x\'); DROP TABLE u; -- ')";
        let mode = |bits| StatusVars { sql_mode: Some(bits), ..StatusVars::default() };
        assert!(check_dml(sql, &mode(0), Flavor::Mariadb).is_ok());
        assert!(check_dml(sql, &mode(1 << 20), Flavor::Mariadb).is_err());
        assert!(check_dml(b"DO f(); -- done", &mode(0), Flavor::Mysql).is_ok());
    }
}
