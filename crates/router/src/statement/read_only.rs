//! What a packet needs from a read-only transaction that runs on a replica. Pure.

use plimsoll_mysql::lexer::Token;

use super::tokens::Tokens;
use super::words::{Call, call};
use super::{Destination, Facts, Setting, Trace, Transaction, classify};

/// The server refuses these in a read-only transaction, or commits before it runs them.
#[rustfmt::skip]
const NEVER_READ: [&str; 18] = [
    "ALTER", "ANALYZE", "CREATE", "DELETE", "DROP", "FLUSH", "GRANT", "INSERT", "LOAD", "LOCK",
    "OPTIMIZE", "RENAME", "REPAIR", "REPLACE", "REVOKE", "SHOW", "TRUNCATE", "UPDATE",
];
/// Functions for the source whose value is the same on a replica.
#[rustfmt::skip]
const SAME_EVERYWHERE: [&str; 6] =
    ["CURRENT_ROLE", "CURRENT_USER", "SESSION_USER", "SYSTEM_USER", "USER", "VERSION"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    /// In the order of the servers' numbers for them.
    const ALL: [Isolation; 4] =
        [Self::ReadUncommitted, Self::ReadCommitted, Self::RepeatableRead, Self::Serializable];

    /// As `SET TRANSACTION` writes it.
    pub fn sql(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "READ UNCOMMITTED",
            Isolation::ReadCommitted => "READ COMMITTED",
            Isolation::RepeatableRead => "REPEATABLE READ",
            Isolation::Serializable => "SERIALIZABLE",
        }
    }

    /// From a value of `transaction_isolation`.
    fn of_value(value: &[u8]) -> Option<Isolation> {
        let numbered = (b'0'..).zip(Isolation::ALL);
        let is = |(number, level): &(u8, Isolation)| {
            value == [*number]
                || value.eq_ignore_ascii_case(level.sql().replace(' ', "-").as_bytes())
        };
        numbered.into_iter().find(is).map(|(_, level)| level)
    }
}

/// The characteristics of a transaction, as far as the client has set them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Characteristics {
    pub read_only: Option<bool>,
    pub isolation: Option<Isolation>,
    /// `WITH CONSISTENT SNAPSHOT`
    pub snapshot: bool,
}

impl Characteristics {
    /// Fills unset characteristics from `earlier`.
    pub fn or(self, earlier: Characteristics) -> Characteristics {
        Characteristics {
            read_only: self.read_only.or(earlier.read_only),
            isolation: self.isolation.or(earlier.isolation),
            snapshot: self.snapshot,
        }
    }

    /// Those of a session with these settings.
    pub fn of_session<'a>(settings: impl Iterator<Item = &'a Setting>, facts: &Facts) -> Self {
        let mut all = Characteristics::default();
        for setting in settings {
            let tokens = || facts.tokens(&setting.sql).upcoming();
            // The last word decides, in `SESSION TRANSACTION READ ONLY` as in `tx_read_only=1`.
            let last = || match tokens().last() {
                Some(Token::Word(value) | Token::Text(value) | Token::Number(value)) => value,
                _ => &[][..],
            };
            let is =
                |words: &[&str]| words.iter().any(|w| last().eq_ignore_ascii_case(w.as_bytes()));
            match setting.name.as_str() {
                "transaction_read_only" => all.read_only = Some(is(&["ONLY", "1", "ON", "TRUE"])),
                "transaction_isolation" => {
                    let words: Vec<Token<'_>> = tokens().skip(2).collect();
                    let named = parse(&words).and_then(|one| one.isolation);
                    all.isolation = named.or_else(|| Isolation::of_value(last()));
                }
                _ => {}
            }
        }
        all
    }
}

/// A list of characteristics with commas between. `None` if it is anything else.
fn parse(words: &[Token<'_>]) -> Option<Characteristics> {
    let mut all = Characteristics::default();
    for part in words.split(|token| *token == Token::Symbol(b',')).filter(|part| !part.is_empty()) {
        let is = |part: &[Token<'_>], text: &str| {
            part.len() == text.split(' ').count()
                && part.iter().zip(text.split(' ')).all(|(token, word)| token.is(word))
        };
        if is(part, "READ ONLY") || is(part, "READ WRITE") {
            all.read_only = Some(is(part, "READ ONLY"));
        } else if is(part, "WITH CONSISTENT SNAPSHOT") {
            all.snapshot = true;
        } else {
            let (_, level) =
                part.split_at_checked(2).filter(|(head, _)| is(head, "ISOLATION LEVEL"))?;
            all.isolation = Some(Isolation::ALL.into_iter().find(|one| is(level, one.sql()))?);
        }
    }
    Some(all)
}

/// What a packet is to a read-only transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// `BEGIN` or `START TRANSACTION`.
    Begin(Characteristics),
    /// `SET TRANSACTION`.
    Next(Characteristics),
    /// `COMMIT` or `ROLLBACK`.
    End,
    /// Sets, releases or rolls back to a savepoint.
    Savepoint,
    /// It asks about the last statement.
    Last,
    /// A plain read.
    Read { tables: bool },
    /// `LOCK TABLES`: it commits, and under `autocommit=0` begins another transaction at once.
    LockTables,
    /// It does not depend on the transaction's snapshot.
    Independent,
    /// A read that belongs on the source, and that a replica can run too: it calls a stored function, for example.
    Portable { user_variables: bool },
    /// It needs both the snapshot and the source connection.
    SourceOnly,
}

/// Classifies a packet.
pub fn usage(sql: &[u8], facts: &Facts) -> Usage {
    let neutral = Facts { transaction: Transaction::ReadOnly, pinned: false, ..facts.clone() };
    let Ok(verdict) = classify(sql, &neutral) else { return Usage::SourceOnly };
    let mut tokens = facts.tokens(sql);
    tokens.begin_statement();
    // No statement that is told apart by its first words has more.
    let head: Vec<Token<'_>> =
        tokens.upcoming().take_while(|token| *token != Token::Symbol(b';')).take(12).collect();
    let contents = Contents::of(&mut tokens, facts);
    let starts = |first: &str, second: &str| matches!(head.as_slice(), [one, two, ..] if one.is(first) && two.is(second));
    let first_is = |words: &[&str]| head.first().is_some_and(|first| first.is_any(words));
    let listed = || parse(head.get(2..).unwrap_or_default()).filter(|_| head.len() < 12);
    match verdict.destination {
        Destination::Read if facts.local_database => Usage::Portable { user_variables: false },
        Destination::Read => Usage::Read { tables: contents.tables },
        Destination::Last => Usage::Last,
        Destination::End => Usage::End,
        Destination::Begin { .. } => listed().map_or(Usage::Independent, Usage::Begin),
        Destination::Settings(_) | Destination::Use(_) | Destination::Own(_)
            if !contents.tables =>
        {
            Usage::Independent
        }
        _ if contents.statements > 1 || contents.unclear => Usage::SourceOnly,
        _ if starts("SET", "TRANSACTION") => listed().map_or(Usage::Independent, Usage::Next),
        _ if first_is(&["SAVEPOINT", "RELEASE", "ROLLBACK"]) => Usage::Savepoint,
        _ if starts("LOCK", "TABLES") || starts("LOCK", "TABLE") => Usage::LockTables,
        _ if first_is(&NEVER_READ) || contents.for_update => Usage::Independent,
        Destination::Source { trace, .. } if !contents.tables && trace != Trace::Unknown => {
            let runs_sql = first_is(&["EXECUTE", "HANDLER"]);
            if runs_sql { Usage::SourceOnly } else { Usage::Independent }
        }
        _ if contents.needs_source => Usage::SourceOnly,
        _ if first_is(&["SELECT", "WITH"]) || head.first() == Some(&Token::Symbol(b'(')) => {
            Usage::Portable { user_variables: contents.user_variables }
        }
        _ => Usage::SourceOnly,
    }
}

/// What occurs anywhere in a packet.
#[derive(Debug, Default)]
struct Contents {
    statements: usize,
    tables: bool,
    unclear: bool,
    for_update: bool,
    user_variables: bool,
    /// Assignments, locks, or functions of the connection.
    needs_source: bool,
}

impl Contents {
    fn of(tokens: &mut Tokens<'_>, facts: &Facts) -> Contents {
        let mut found = Contents::default();
        while tokens.begin_statement() {
            found.statements += 1;
            let mut before = Token::Symbol(b' ');
            while let Some(token) = tokens.take() {
                match token {
                    Token::Unclear(_) => found.unclear = true,
                    Token::Assign => found.needs_source = true,
                    Token::Symbol(b'@') => {
                        found.user_variables |= before != token && !tokens.at(b'@');
                    }
                    Token::Word(name) if tokens.at(b'(') => {
                        let at_source = matches!(call(name, facts.flavor), Call::AtSource(_));
                        found.needs_source |= at_source && !token.is_any(&SAME_EVERYWHERE);
                    }
                    _ => {}
                }
                found.tables |= token.is_any(&["FROM", "TABLE"]);
                found.for_update |= before.is("FOR") && token.is("UPDATE");
                found.needs_source |= token.is_any(&["INTO", "LOCK"])
                    || before.is("FOR") && token.is("SHARE")
                    || before.is("VALUE") && token.is("FOR");
                before = token;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::server::Flavor;

    use super::*;

    const READ_ONLY: Characteristics =
        Characteristics { read_only: Some(true), isolation: None, snapshot: false };

    #[test]
    fn packets_are_classified_by_what_they_need() {
        let committed = Characteristics { isolation: Some(Isolation::ReadCommitted), ..READ_ONLY };
        let snapshot = Characteristics { snapshot: true, ..READ_ONLY };
        for (sql, expected) in [
            ("begin work", Usage::Begin(Characteristics::default())),
            ("START TRANSACTION READ ONLY;", Usage::Begin(READ_ONLY)),
            ("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY", Usage::Begin(snapshot)),
            ("START TRANSACTION READ ONLY now", Usage::Independent),
            ("SET TRANSACTION READ ONLY, ISOLATION LEVEL READ COMMITTED", Usage::Next(committed)),
            ("COMMIT AND CHAIN", Usage::End),
            ("ROLLBACK WORK TO SAVEPOINT a", Usage::Savepoint),
            ("RELEASE SAVEPOINT a", Usage::Savepoint),
            ("SHOW WARNINGS", Usage::Last),
            ("SELECT 1", Usage::Read { tables: false }),
            ("SELECT 1; SELECT * FROM t", Usage::Read { tables: true }),
            ("SELECT @a, @@tx_isolation, LAST_INSERT_ID()", Usage::Independent),
            ("SET autocommit=1", Usage::Independent),
            ("LOCK TABLES t READ", Usage::LockTables),
            ("DELETE FROM t", Usage::Independent),
            ("SELECT * FROM t FOR UPDATE", Usage::Independent),
            ("SELECT price(id), @@time_zone FROM t", Usage::Portable { user_variables: false }),
            ("SELECT total()", Usage::Portable { user_variables: false }),
            ("SELECT * FROM t WHERE id = @a", Usage::Portable { user_variables: true }),
            ("SELECT * FROM t WHERE id = LAST_INSERT_ID()", Usage::SourceOnly),
            ("SELECT id INTO @a FROM t", Usage::SourceOnly),
            ("SET @a = (SELECT id FROM t)", Usage::SourceOnly),
            ("SELECT * FROM t LOCK IN SHARE MODE", Usage::SourceOnly),
            ("SELECT * FROM t; COMMIT", Usage::SourceOnly),
            ("CALL report()", Usage::SourceOnly),
            ("EXECUTE s", Usage::SourceOnly),
        ] {
            assert_eq!(usage(sql.as_bytes(), &Facts::new(Flavor::Mariadb)), expected, "{sql}");
        }
    }

    #[test]
    fn a_session_is_read_only_by_statement_or_by_variable() {
        let facts = Facts::new(Flavor::Mysql);
        let of = |name: &str, sql: &str| {
            let setting = Setting { name: name.to_owned(), sql: sql.into(), computed: false };
            Characteristics::of_session([&setting].into_iter(), &facts)
        };
        for (sql, expected) in [
            ("SESSION TRANSACTION read only", true),
            ("SESSION TRANSACTION READ WRITE", false),
            ("@@session.tx_read_only = 'on'", true),
            ("transaction_read_only=DEFAULT", false),
        ] {
            assert_eq!(of("transaction_read_only", sql).read_only, Some(expected), "{sql}");
        }
        for (sql, expected) in [
            ("SESSION TRANSACTION ISOLATION LEVEL serializable", Some(Isolation::Serializable)),
            (
                "SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
                Some(Isolation::RepeatableRead),
            ),
            ("tx_isolation='read-committed'", Some(Isolation::ReadCommitted)),
            ("transaction_isolation=3", Some(Isolation::Serializable)),
            ("transaction_isolation=DEFAULT", None),
        ] {
            assert_eq!(of("transaction_isolation", sql).isolation, expected, "{sql}");
        }
    }
}
