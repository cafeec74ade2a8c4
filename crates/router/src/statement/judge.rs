//! Classifies each statement by its first word, and then by its contents.

use plimsoll_mysql::lexer::{Doubt, Token};

use super::facts::{Facts, Transaction, is_local};
use super::set::{set, skip_statement_prefix};
use super::tokens::{Tokens, took_unclear};
use super::words::{Call, call};
use super::{Destination, Own, Trace, Why};
use crate::level::BadReadOptions;

/// How a read may begin.
pub const READS: [&str; 4] = ["SELECT", "WITH", "VALUES", "TABLE"];
/// Statements that change data or the server, and leave nothing in their connection.
#[rustfmt::skip]
const PLAIN: [&str; 35] = [
    "ALTER", "ANALYZE", "BINLOG", "CACHE", "CHANGE", "CHECK", "CHECKSUM", "CLONE", "CREATE", "DELETE",
    "DROP", "FLUSH", "GRANT", "HELP", "IMPORT", "INSERT", "INSTALL", "LOAD", "OPTIMIZE", "PURGE",
    "RELEASE", "RENAME", "REPAIR", "REPLACE", "RESET", "RESTART", "REVOKE", "SAVEPOINT",
    "SHUTDOWN", "START", "STOP", "TRUNCATE", "UNINSTALL", "UNLOCK", "UPDATE",
];
/// Statements whose state only other statements of their kind use.
const KEPT: [&str; 4] = ["DEALLOCATE", "HANDLER", "PREPARE", "XA"];
/// Stored programs, whose bodies have statements separated by `;`.
pub const PROGRAMS: [&str; 5] = ["EVENT", "FUNCTION", "PACKAGE", "PROCEDURE", "TRIGGER"];
/// Other objects of CREATE and ALTER. After one of these, a word of [`PROGRAMS`] may be a name.
pub const OBJECTS: [&str; 9] =
    ["DATABASE", "INDEX", "ROLE", "SCHEMA", "SEQUENCE", "SERVER", "TABLE", "USER", "VIEW"];

/// Whether a packet, whatever it does, leaves the transaction open that it runs in, so that what it did can
/// still be rolled back. A CALL may commit by itself. Tables without transactions are not looked at.
pub fn stays_in_transaction(sql: &[u8], facts: &Facts) -> bool {
    every_statement(sql, facts, stays)
}

/// Whether nothing was done if a server's first answer to a packet is that it takes no writes. A CALL may have
/// committed a part by then.
pub fn is_refused_whole(sql: &[u8], facts: &Facts) -> bool {
    let mut tokens = facts.tokens(sql);
    tokens.begin_statement();
    first_word(&tokens).is_some_and(does_what_it_says)
}

/// Whether a packet that is a [`Destination::Read`] has certainly written nothing, whatever its names stand for: a view
/// may call a function that writes.
pub fn cannot_write(sql: &[u8], facts: &Facts) -> bool {
    let mut tokens = facts.tokens(sql);
    while tokens.begin_statement() {
        // It opens a view, and does not run it.
        let shows = first_word(&tokens).is_some_and(|first| first.is("SHOW"));
        if tokens.statement().any(|token| !shows && token.is_any(&["FROM", "TABLE"])) {
            return false;
        }
    }
    !took_unclear(&tokens)
}

/// Whether no statement of a packet is a CALL, or another whose text does not say what it does.
pub fn calls_nothing(sql: &[u8], facts: &Facts) -> bool {
    every_statement(sql, facts, does_what_it_says)
}

/// Whether the first word of each statement satisfies `is`, and nothing in them is unclear.
fn every_statement(sql: &[u8], facts: &Facts, is: fn(Token<'_>) -> bool) -> bool {
    let mut tokens = facts.tokens(sql);
    while tokens.begin_statement() {
        if !first_word(&tokens).is_some_and(is) {
            return false;
        }
        tokens.skip_statement();
    }
    !took_unclear(&tokens)
}

fn first_word<'a>(tokens: &Tokens<'a>) -> Option<Token<'a>> {
    let mut tokens = tokens.clone();
    skip_statement_prefix(&mut tokens);
    tokens.upcoming().find(|token| *token != Token::Symbol(b'('))
}

fn does_what_it_says(first: Token<'_>) -> bool {
    stays(first) || first.is_any(&PLAIN)
}

fn stays(first: Token<'_>) -> bool {
    let changes = ["DELETE", "INSERT", "REPLACE", "UPDATE"];
    first.is_any(&READS) || first.is_any(&changes) || first.is("SHOW")
}

/// Classifies the next statement, and advances to its end. Fails for an invalid statement for the router.
pub fn judge(tokens: &mut Tokens<'_>, facts: &Facts) -> Result<Destination, BadReadOptions> {
    let prefixed = skip_statement_prefix(tokens);
    Ok(match judge_plain(tokens, facts)? {
        destination @ (Destination::Read | Destination::Last | Destination::Source { .. }) => {
            destination
        }
        _ if prefixed => source(Why::Setting, Trace::Unknown),
        destination => destination,
    })
}

fn judge_plain(tokens: &mut Tokens<'_>, facts: &Facts) -> Result<Destination, BadReadOptions> {
    let Some(first) = tokens.take() else { return Ok(source(Why::Write, Trace::None)) };
    Ok(match first {
        Token::Unclear(doubt) => source(why_unclear(doubt), Trace::Unknown),
        Token::Symbol(b'(') => query(tokens, facts),
        _ if first.is_any(&READS) => read(tokens, facts),
        _ if first.is_any(&["EXPLAIN", "DESCRIBE", "DESC"]) => read(tokens, facts),
        _ if first.is("SHOW") => return show(tokens, facts),
        _ if first.is("SET") => return set(tokens, facts),
        _ if first.is("DO") => match read(tokens, facts) {
            Destination::Read | Destination::Last => source(Why::Write, Trace::None),
            destination => destination,
        },
        _ if first.is("USE") => use_database(tokens),
        _ if first.is("BEGIN") => begin(tokens),
        _ if first.is("START") && tokens.eat("TRANSACTION") => start_transaction(tokens),
        _ if first.is_any(&["COMMIT", "ROLLBACK"]) => end(tokens),
        _ if first.is("KILL") => return kill(tokens),
        _ => write(first, tokens),
    })
}

fn source(why: Why, trace: Trace) -> Destination {
    Destination::Source { why, trace }
}

/// `(SELECT …) UNION …`
fn query(tokens: &mut Tokens<'_>, facts: &Facts) -> Destination {
    let first = tokens.upcoming().find(|token| *token != Token::Symbol(b'('));
    match first {
        Some(first) if first.is_any(&READS) => read(tokens, facts),
        _ => write(Token::Symbol(b'('), tokens),
    }
}

/// What was found in a statement that looks like a read.
struct Found {
    /// The first reason against a replica.
    why: Option<Why>,
    trace: Trace,
    /// It asks about the last statement.
    of_last: bool,
    /// It reads tables.
    from: bool,
}

impl Found {
    fn note(&mut self, why: Why, trace: Trace) {
        self.why.get_or_insert(why);
        self.trace = self.trace.max(trace);
    }
}

/// Classifies a statement that is a read unless something in it does more.
fn read(tokens: &mut Tokens<'_>, facts: &Facts) -> Destination {
    let mut found = Found { why: None, trace: Trace::None, of_last: false, from: false };
    let mut before = Token::Symbol(b' ');
    while let Some(token) = tokens.take() {
        check_token(&mut found, before, token, tokens, facts);
        before = token;
    }
    match found {
        Found { why: Some(why), trace, .. } => source(why, trace),
        // The last statement's server may be too old for the tables that are read beside it.
        Found { of_last: true, from: true, .. } => source(Why::Server, Trace::None),
        Found { of_last: true, .. } => Destination::Last,
        _ => Destination::Read,
    }
}

fn check_token(
    found: &mut Found,
    before: Token<'_>,
    token: Token<'_>,
    next: &Tokens<'_>,
    facts: &Facts,
) {
    match token {
        Token::Unclear(doubt) => found.note(why_unclear(doubt), Trace::Unknown),
        Token::Assign => found.note(Why::Variable, Trace::Connection),
        Token::Symbol(b'@') if next.at(b'@') => {
            let name = next.upcoming().nth(1);
            if name.is_some_and(|name| name.is_any(&["WARNING_COUNT", "ERROR_COUNT"])) {
                found.of_last = true;
            } else {
                found.note(Why::Server, Trace::None);
            }
        }
        Token::Symbol(b'@') if before != Token::Symbol(b'@') => {
            found.note(Why::Variable, Trace::None);
        }
        Token::Word(name) | Token::Name(name) => {
            if next.at(b'(') {
                check_call(found, before, token, next, facts);
            } else if is_local(name) {
                found.note(Why::Server, Trace::None);
            } else {
                check_keyword(found, before, token, next);
            }
        }
        _ => {}
    }
}

/// `WITH name (a, b) AS (`, or `AS name (a, b)`: names of columns, no call.
fn names_columns(before: Token<'_>, next: &Tokens<'_>) -> bool {
    let mut ahead = next.upcoming().skip(1);
    loop {
        match (ahead.next(), ahead.next()) {
            (Some(Token::Word(_) | Token::Name(_)), Some(Token::Symbol(b','))) => {}
            (Some(Token::Word(_) | Token::Name(_)), Some(Token::Symbol(b')'))) => break,
            _ => return false,
        }
    }
    let defined = ahead.next().is_some_and(|token| token.is("AS"));
    before.is("AS") || defined && ahead.next() == Some(Token::Symbol(b'('))
}

fn check_call(
    found: &mut Found,
    before: Token<'_>,
    token: Token<'_>,
    next: &Tokens<'_>,
    facts: &Facts,
) {
    let called = match token {
        // Built-in functions have no quotes and no database.
        Token::Word(name) if before != Token::Symbol(b'.') => call(name, facts.flavor),
        _ => Call::Unknown,
    };
    match called {
        // `NOW ()` is a stored function's name to the servers, unless `sql_mode` has IGNORE_SPACE.
        Call::Harmless if next.previous_end() != next.offset() => {
            found.note(Why::Function, Trace::Unknown)
        }
        Call::Harmless => {}
        Call::Grammar => found.from |= token.is("FROM"),
        Call::OfLast => found.of_last = true,
        Call::AtSource(trace) => {
            let asks = next.upcoming().nth(1) == Some(Token::Symbol(b')'));
            found.note(Why::Function, if asks { Trace::None } else { trace });
        }
        Call::Unknown if names_columns(before, next) => {}
        Call::Unknown => found.note(Why::Function, Trace::Unknown),
    }
}

fn check_keyword(found: &mut Found, before: Token<'_>, token: Token<'_>, next: &Tokens<'_>) {
    if token.is("FROM") {
        found.from = true;
    } else if token.is("INTO") {
        found.note(Why::Variable, Trace::Connection);
    } else if token.is("LOCK") || before.is("FOR") && token.is_any(&["UPDATE", "SHARE"]) {
        found.note(Why::Lock, Trace::None);
    } else if token.is_any(&["DELETE", "INSERT", "PROCEDURE", "REPLACE", "UPDATE"]) {
        found.note(Why::Write, Trace::None);
    } else if token.is("VALUE") && next.is("FOR") {
        // NEXT VALUE FOR a sequence; PREVIOUS VALUE FOR is the connection's.
        found.note(Why::Write, Trace::Connection);
    } else if token.is_any(&["SQL_CALC_FOUND_ROWS", "SYSTEM_TIME"])
        || before.is("FOR") && token.is("CONNECTION")
    {
        found.note(Why::Server, Trace::None);
    }
}

/// The catalog is the same on every server. Any other SHOW depends on the server.
fn show(tokens: &mut Tokens<'_>, facts: &Facts) -> Result<Destination, BadReadOptions> {
    if tokens.eat("PLIMSOLL") {
        let own = match tokens.take() {
            Some(word) if word.is("STATUS") => Own::Status,
            Some(word) if word.is("TIMESTAMP") => Own::Timestamp,
            _ => return Err(BadReadOptions::Show),
        };
        return if tokens.take().is_none() {
            Ok(Destination::Own(own))
        } else {
            Err(BadReadOptions::Show)
        };
    }
    tokens.eat("FULL");
    let Some(what) = tokens.take() else { return Ok(source(Why::Server, Trace::None)) };
    if what.is_any(&["COLUMNS", "DATABASES", "FIELDS", "SCHEMAS", "TABLES"]) {
        return Ok(read(tokens, facts));
    }
    if what.is_any(&["COUNT", "ERRORS", "WARNINGS"]) {
        let rest = read(tokens, facts);
        return Ok(if rest == Destination::Read { Destination::Last } else { rest });
    }
    tokens.skip_statement();
    Ok(source(Why::Server, Trace::None))
}

fn use_database(tokens: &mut Tokens<'_>) -> Destination {
    match (tokens.take(), tokens.take()) {
        (Some(Token::Word(name) | Token::Name(name)), None)
            if !name.iter().any(|byte| b"`\"".contains(byte)) =>
        {
            Destination::Use(name.to_vec())
        }
        _ => {
            tokens.skip_statement();
            source(Why::Setting, Trace::Session)
        }
    }
}

fn begin(tokens: &mut Tokens<'_>) -> Destination {
    tokens.eat("WORK");
    if tokens.take().is_none() {
        return Destination::Begin { read_only: false };
    }
    // BEGIN NOT ATOMIC: a program.
    while tokens.advance().is_some() {}
    source(Why::Write, Trace::Unknown)
}

fn start_transaction(tokens: &mut Tokens<'_>) -> Destination {
    let read_only = tokens.statement().any(|token| token.is("ONLY"));
    tokens.skip_statement();
    Destination::Begin { read_only: read_only && !took_unclear(tokens) }
}

fn end(tokens: &mut Tokens<'_>) -> Destination {
    tokens.eat("WORK");
    let savepoint = tokens.eat("TO");
    tokens.skip_statement();
    if savepoint { source(Why::Transaction, Trace::None) } else { Destination::End }
}

/// The ids are the router's. At a server they would refer to another client.
fn kill(tokens: &mut Tokens<'_>) -> Result<Destination, BadReadOptions> {
    tokens.eat("HARD|SOFT");
    let query = tokens.eat("QUERY");
    let _ = query || tokens.eat("CONNECTION");
    let id = match (tokens.take(), tokens.take()) {
        (Some(Token::Number(id)), None) => std::str::from_utf8(id).ok(),
        _ => None,
    };
    let id = id.and_then(|id| id.parse().ok()).ok_or(BadReadOptions::Kill)?;
    Ok(Destination::Own(Own::Kill { query, id }))
}

/// Classifies a statement that is not a read.
fn write(first: Token<'_>, tokens: &mut Tokens<'_>) -> Destination {
    let mut trace = match first {
        _ if first.is_any(&PLAIN) => Trace::None,
        _ if first.is_any(&KEPT) => Trace::Connection,
        _ if first.is_any(&["BACKUP", "LOCK"]) => Trace::Session,
        _ => Trace::Unknown,
    };
    let defines = first.is_any(&["CREATE", "ALTER"]);
    let mut in_head = true;
    while let Some(token) = tokens.take() {
        in_head &= token != Token::Symbol(b'(') && !token.is_any(&OBJECTS);
        let left = match token {
            Token::Assign => Trace::Connection,
            Token::Unclear(_) => Trace::Unknown,
            _ if defines && in_head && token.is_any(&PROGRAMS) => {
                while tokens.advance().is_some() {}
                Trace::None
            }
            _ if tokens.at(b'(') && token.is("GET_LOCK") => Trace::Connection,
            _ if first.is("CREATE") && in_head && token.is("TEMPORARY") => Trace::Session,
            _ if first.is("FLUSH") && token.is_any(&["LOCK", "EXPORT"]) => Trace::Session,
            _ => Trace::None,
        };
        trace = trace.max(left);
    }
    source(if first.is("LOCK") { Why::Lock } else { Why::Write }, trace)
}

/// The common route of two statements in one packet. Fails if one is for the router, which does not split packets.
pub fn both(one: Destination, next: Destination) -> Result<Destination, BadReadOptions> {
    Ok(match (one, next) {
        (Destination::Own(_), _) | (_, Destination::Own(_)) => {
            return Err(BadReadOptions::NotAlone);
        }
        // The last statement is then the one before it, at the same server.
        (Destination::Read, Destination::Read | Destination::Last) => Destination::Read,
        (Destination::Last, Destination::Last) => Destination::Last,
        (one, next) => {
            let ((why, left), (also, also_left)) = (at_source(&one), at_source(&next));
            source(why.or(also).unwrap_or(Why::Write), left.max(also_left))
        }
    })
}

/// Why a statement needs the source, if it does, and what it leaves when it runs there among others.
fn at_source(destination: &Destination) -> (Option<Why>, Trace) {
    match destination {
        Destination::Source { why, trace } => (Some(*why), *trace),
        Destination::Settings(_) | Destination::Use(_) => (Some(Why::Setting), Trace::Session),
        Destination::Begin { .. } | Destination::End => (Some(Why::Transaction), Trace::None),
        Destination::Read | Destination::Last | Destination::Own(_) => (None, Trace::None),
    }
}

/// Adjusts a statement's route to the session's state.
pub fn in_session(destination: Destination, facts: &Facts) -> Destination {
    let writes = facts.transaction == Transaction::ReadWrite;
    let idle = facts.transaction == Transaction::None;
    match destination {
        Destination::Read if writes || idle && !facts.autocommit => {
            source(Why::Transaction, Trace::None)
        }
        Destination::Read if idle && facts.pinned => source(Why::Pinned, Trace::None),
        Destination::Read if idle && facts.local_database => source(Why::Server, Trace::None),
        // It first commits what is open.
        Destination::Begin { read_only } => {
            Destination::Begin { read_only: read_only && !writes && !facts.pinned }
        }
        destination => destination,
    }
}

fn why_unclear(doubt: Doubt) -> Why {
    match doubt {
        Doubt::ExecutableComment => Why::ExecutableComment,
        Doubt::Syntax => Why::Unclear,
    }
}
