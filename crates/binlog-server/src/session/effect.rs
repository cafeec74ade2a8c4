//! Whether SQL may write. Only known statements count as reads. [pure]

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::server::Flavor;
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
    pub fn of(sql: &[u8], flavor: Flavor) -> Effect {
        let mut sql = Cursor::new(Lexer::in_session(sql, &StatusVars::default(), flavor));
        let effects =
            std::iter::from_fn(|| sql.begin_statement().then(|| of_statement(&mut sql, flavor)));
        let both = |one: Effect, next| {
            if one.max(next) == Effect::Read { Effect::Read } else { Effect::Write }
        };
        effects.reduce(both).unwrap_or_default()
    }
}

fn of_statement(sql: &mut Cursor<'_>, flavor: Flavor) -> Effect {
    let sets_mode = sql.clone().statement().any(|token| match token {
        Token::Word(name) | Token::Name(name) => {
            token.is("WRITE") || Variable::named(name, flavor) == Some(Variable::ReadOnly)
        }
        _ => false,
    });
    let unsafe_prefix = sql.skip_prefix() && sets_mode || sql.is("SET STATEMENT");
    let tokens: Vec<_> = sql.statement().collect();
    let has = |words: &[&str]| tokens.iter().any(|token| token.is_any(words));
    let is_read = match &tokens[..] {
        _ if unsafe_prefix => false,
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
