//! Replaces the passwords and password hashes in a logged statement, and leaves the rest of it as it is. [pure]

use std::borrow::Cow;

use super::query_event::unicode_session;
use crate::binlog::Event;
use crate::lexer::{Lexer, Token};

const HIDDEN: &str = "'<hidden>'";
/// Options whose value is a password.
const OPTIONS: [&str; 3] = ["MASTER_PASSWORD", "SOURCE_PASSWORD", "REMOTE_PASSWORD"];
/// What a statement can follow in a stored program. After any other word, `SET password` assigns a column.
const BEFORE_STATEMENT: [&str; 7] = ["BEGIN", "THEN", "ELSE", "DO", "LOOP", "REPEAT", "FOR"];

/// The part of a statement that is being read.
#[derive(Clone, Copy, PartialEq)]
enum Clause {
    Other,
    /// After `IDENTIFIED BY`, `WITH` or `VIA`, or in the `OPTIONS` of a server.
    Authentication,
    /// Between `SET PASSWORD` and its `=`.
    SetPassword,
    NewPassword,
}

/// `text`, the statement of `event` in Unicode, without credentials.
pub fn hide<'a>(text: &'a str, event: &Event) -> Cow<'a, str> {
    let (session, flavor) = unicode_session(event);
    hide_with(text, Lexer::in_session(text.as_bytes(), &session, flavor))
}

/// As [`hide`], with a lexer at the start of `text`.
pub fn hide_with<'a>(text: &'a str, mut lexer: Lexer<'a>) -> Cow<'a, str> {
    let (mut shown, mut done) = (String::new(), 0);
    let (mut clause, mut before) = (Clause::Other, [Token::Symbol(b';'); 2]);
    while let Some(token) = lexer.next() {
        let end = match token {
            Token::Comment(_) => continue,
            Token::Unclear(_) if clause != Clause::Other => Some(text.len()),
            Token::Text(value) | Token::Word([b'0', b'x', value @ ..]) => {
                is_secret(clause, before, value).then(|| lexer.at())
            }
            _ => None,
        };
        if let Some(end) = end {
            shown.extend([text.get(done..lexer.span().start).unwrap_or_default(), HIDDEN]);
            done = end;
        }
        clause = next_clause(clause, before, token);
        // A literal may have a prefix, as in X'2A' and _utf8'a'.
        let is_prefix = token.is_any(&["X", "N"]) || matches!(token, Token::Word([b'_', ..]));
        if !(is_prefix && clause == Clause::Authentication) {
            before = [before[1], token];
        }
    }
    if done == 0 { text.into() } else { (shown + text.get(done..).unwrap_or_default()).into() }
}

fn next_clause(clause: Clause, [first, second]: [Token<'_>; 2], token: Token<'_>) -> Clause {
    let begins = matches!(first, Token::Symbol(b';' | b')')) || first.is_any(&BEFORE_STATEMENT);
    match token {
        Token::Symbol(b';') => Clause::Other,
        Token::Symbol(b'=') | Token::Assign if clause == Clause::SetPassword => Clause::NewPassword,
        Token::Symbol(b'(') if second.is("OPTIONS") => Clause::Authentication,
        _ if second.is("IDENTIFIED") && token.is_any(&["BY", "WITH", "VIA"]) => {
            Clause::Authentication
        }
        _ if begins && second.is("SET") && token.is("PASSWORD") => Clause::SetPassword,
        _ if second.is("PASSWORD") && token.is("FOR") => Clause::SetPassword,
        _ => clause,
    }
}

fn is_secret(clause: Clause, [first, second]: [Token<'_>; 2], value: &[u8]) -> bool {
    let keyword = if matches!(second, Token::Symbol(b'=' | b'(')) { first } else { second };
    let has =
        |part: &str| value.windows(part.len()).any(|at| at.eq_ignore_ascii_case(part.as_bytes()));
    match clause {
        Clause::NewPassword => true,
        Clause::Authentication if keyword.is_any(&["BY", "AS", "USING", "REPLACE", "PASSWORD"]) => {
            true
        }
        // The connection strings of FEDERATED, CONNECT and Spider tables.
        _ if keyword.is_any(&["CONNECTION", "OPTION_LIST"]) => {
            ["@", "pwd", "password"].into_iter().any(has)
        }
        _ if keyword.is("COMMENT") => ["password \"", "password '"].into_iter().any(has),
        // The second is dynamic SQL in a stored program.
        _ => {
            keyword.is_any(&OPTIONS)
                || ["identified by '", "identified by \\'"].into_iter().any(has)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_are_replaced() {
        for pattern in [
            "CREATE USER 'ü'@'%' identified /* c */ BY ?, 'v' IDENTIFIED BY PASSWORD ? REQUIRE SUBJECT 's'",
            "ALTER USER u /*!50000 IDENTIFIED WITH 'plugin' AS ? */ REPLACE ?",
            "GRANT ALL ON d.* TO u IDENTIFIED VIA ed25519 USING PASSWORD(?) OR pam USING ?",
            "SET PASSWORD FOR 'u'@'%'=?",
            "ALTER SERVER s OPTIONS (USER 'u', PASSWORD ?)",
            "CREATE TABLE t (a INT COMMENT 'the password') ENGINE=FEDERATED CONNECTION=?",
            "CREATE PROCEDURE p() BEGIN SET PASSWORD = PASSWORD(?); SELECT 1 AS 'a'; END",
            "CREATE PROCEDURE p() CHANGE MASTER TO MASTER_USER='u', MASTER_PASSWORD=?",
            "CREATE TABLE t (identified INT, password CHAR(9) DEFAULT 'none') CONNECTION='server/t'",
            "UPDATE x SET password = 'a row value'",
        ] {
            let sql = pattern.replace('?', r"'é''\'@;'");
            assert_eq!(
                hide_with(&sql, Lexer::logged(sql.as_bytes())),
                pattern.replace('?', HIDDEN)
            );
        }
        for secret in ["0x2A2A", "X'2A2A'", "\"2A2A\"", "'2A2A"] {
            let sql = format!("CREATE USER u IDENTIFIED WITH p AS {secret}");
            assert!(!hide_with(&sql, Lexer::logged(sql.as_bytes())).contains("2A"), "{sql}");
        }
    }
}
