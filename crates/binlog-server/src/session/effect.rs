//! Whether SQL may write. Only known statements count as reads. [pure]

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::server::Family;
use plimsoll_mysql::sql::Cursor;

use super::variables::Variable;

/// In a read-only session, these change no data and cannot make it writable.
#[rustfmt::skip]
const READS: [&str; 23] = [
    "BACKUP", "CHECKSUM", "COMMIT", "DEALLOCATE", "DESC", "DESCRIBE", "DO", "EXPLAIN", "FLUSH", "GET", "HANDLER",
    "HELP", "KILL", "LOCK", "RELEASE", "ROLLBACK", "SAVEPOINT", "SELECT", "SHOW", "TABLE", "UNLOCK", "USE", "VALUES",
];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It can write only through a stored function, which a read-only session prevents.
    #[default]
    Read,
    /// `FLUSH TABLES … WITH READ LOCK` or `FOR EXPORT`, which writes nothing but needs a writable session.
    LocksTables,
    /// It may make the session writable. Drivers and pools do that unasked.
    SetsAccessMode,
    Write,
}

impl Effect {
    pub fn of(sql: &[u8], family: Family) -> Effect {
        let lexer = Lexer::in_session(sql, &StatusVars::default(), family);
        let tokens: Vec<_> = Cursor::new(lexer).upcoming().collect();
        let statements =
            tokens.split(|token| *token == Token::Symbol(b';')).filter(|one| !one.is_empty());
        let effects = statements.map(|one| of_statement(one, family));
        let both = |one: Effect, next| {
            if one.max(next) == Effect::Read { Effect::Read } else { Effect::Write }
        };
        effects.reduce(both).unwrap_or_default()
    }
}

fn of_statement(mut tokens: &[Token<'_>], family: Family) -> Effect {
    let sets_mode = tokens.iter().any(|token| match token {
        Token::Word(name) | Token::Name(name) => {
            token.is("WRITE") || Variable::named(name, family) == Some(Variable::ReadOnly)
        }
        _ => false,
    });
    while let [set, statement, rest @ ..] = tokens
        && set.is("SET")
        && statement.is("STATEMENT")
    {
        let end = rest.iter().position(|token| token.is("FOR")).filter(|_| !sets_mode);
        let Some(end) = end else { return Effect::Write };
        tokens = &rest[end + 1..];
    }
    let has = |words: &[&str]| tokens.iter().any(|token| token.is_any(words));
    let is_read = match tokens {
        [first, ..]
            if first.is("SET")
                && (has(&["PASSWORD"])
                    || has(&["ROLE"]) && has(&["DEFAULT"]) && !tokens[1].is("ROLE")) =>
        {
            false
        }
        [first, ..] if first.is("SET") && sets_mode => return Effect::SetsAccessMode,
        [first, ..] if first.is("FLUSH") && has(&["LOCK", "EXPORT"]) => return Effect::LocksTables,
        [first, second, ..] if first.is("START") => second.is("TRANSACTION") && !sets_mode,
        [first, second, ..] if first.is("BEGIN") => second.is("WORK"),
        [first, ..] if first.is("WITH") => !has(&["DELETE", "UPDATE"]),
        [first, ..] => {
            first.is_any(&READS) || first.is_any(&["BEGIN", "SET"]) || *first == Token::Symbol(b'(')
        }
        [] => false,
    };
    if is_read { Effect::Read } else { Effect::Write }
}
