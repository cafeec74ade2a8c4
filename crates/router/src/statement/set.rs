//! `SET`: which settings can be repeated on another connection, and which are for the router.

use plimsoll_mysql::lexer::Token;
use plimsoll_mysql::server::Flavor;

use super::facts::Facts;
use super::tokens::{Tokens, took_unclear};
use super::{Destination, Own, Setting, Trace, Why};
use crate::level::{BadReadOptions, ReadOptions};

/// The prefix of the router's own variables. The name of one of the [`ReadOptions`] follows.
const OWN: &str = "plimsoll_";
/// The variable that has the session's token.
const TIMESTAMP: &str = "timestamp";

/// Session variables that mean something to writes, or to one statement only: replicas do not need them.
pub const AT_SOURCE: [&str; 16] = [
    "binlog_format",
    "default_master_connection",
    "gtid_domain_id",
    "gtid_next",
    "gtid_seq_no",
    "identity",
    "insert_id",
    "last_insert_id",
    "pseudo_replica_mode",
    "pseudo_slave_mode",
    "pseudo_thread_id",
    "rand_seed1",
    "rand_seed2",
    "server_id",
    "skip_replication",
    "sql_log_bin",
];

/// Lists that drivers extend at login.
const LISTS: [&str; 2] = ["session_track_system_variables", "sql_mode"];
/// The words of an expression that depends only on the old value of one of the [`LISTS`].
#[rustfmt::skip]
const OF_LIST: [&str; 9] = [
    "CONCAT", "CONCAT_WS", "GLOBAL", "LOCAL", "REPLACE", "SELECT", "SESSION",
    "SESSION_TRACK_SYSTEM_VARIABLES", "SQL_MODE",
];

/// One of the comma-separated parts of a SET.
#[derive(Debug)]
pub enum Assignment<'a> {
    /// A session variable, by its lowercase name.
    Session(String, Value<'a>),
    /// `NAMES …`
    Names,
    /// `CHARACTER SET …`
    CharacterSet,
    /// `SESSION TRANSACTION …`: the words of each characteristic.
    Transaction(Vec<Vec<&'a [u8]>>),
    /// `TRANSACTION …` or `@@transaction_isolation = …`: for the next transaction only.
    NextTransaction,
    /// A user variable. `number`: the value is a number or NULL, which means the same in any session.
    User { name: Option<String>, number: bool },
    /// `ROLE …`, with what follows the keyword.
    Role(&'a [u8]),
    /// `RESOURCE GROUP …`
    ResourceGroup,
    /// A global variable.
    Global,
    /// `PASSWORD`, `DEFAULT ROLE`
    Account,
    /// Not understood.
    Unclear,
}

/// The value after `=`.
#[derive(Debug, Clone, Copy)]
pub enum Value<'a> {
    /// It means the same at any time, on any connection.
    Constant(&'a [u8]),
    /// It is made of [`OF_LIST`].
    OfList,
    /// Anything else.
    Open,
}

/// Classifies what follows SET, and advances to the statement's end. Fails for a `plimsoll_…` that is invalid, or is
/// set together with others.
pub fn set(tokens: &mut Tokens<'_>, facts: &Facts) -> Result<Destination, BadReadOptions> {
    let (mut settings, mut options, mut trace) = (Vec::new(), None, None);
    for (assignment, sql) in assignments(tokens, facts) {
        if let Assignment::Session(name, value) = &assignment
            && let Some(own) = name.strip_prefix(OWN)
        {
            let Value::Constant(value) = value else {
                return Err(BadReadOptions::Value(name.clone()));
            };
            let own = if own == TIMESTAMP { "after" } else { own };
            options
                .get_or_insert_with(ReadOptions::default)
                .set(own, &String::from_utf8_lossy(value))?;
            continue;
        }
        match replayed_as(assignment) {
            Ok((name, computed)) => settings.push(Setting { name, sql: sql.to_vec(), computed }),
            Err(left) => trace = trace.max(Some(left)),
        }
    }
    match (options, trace) {
        (Some(options), None) if settings.is_empty() => Ok(Destination::Own(Own::Set(options))),
        (Some(_), _) => Err(BadReadOptions::NotAlone),
        (None, None) => Ok(Destination::Settings(settings)),
        // Replayable settings are mixed with others.
        (None, Some(trace)) => {
            let trace = if settings.is_empty() { trace } else { Trace::Session };
            Ok(Destination::Source { why: Why::Setting, trace })
        }
    }
}

/// The name of its [`Setting`] and whether that is computed, or else what it leaves at the source.
fn replayed_as(assignment: Assignment<'_>) -> Result<(String, bool), Trace> {
    match assignment {
        Assignment::Session(name, _) if AT_SOURCE.contains(&name.as_str()) => {
            Err(Trace::Connection)
        }
        // With it `WHERE id IS NULL` asks for the row that the connection has inserted last.
        Assignment::Session(name, Value::Constant(value))
            if name == "sql_auto_is_null" && !is_off(value) =>
        {
            Err(Trace::Session)
        }
        Assignment::Session(name, Value::Constant(_)) => Ok((name, false)),
        // Rails, sqlx and Connector/J extend these lists when they connect.
        Assignment::Session(name, Value::OfList) if LISTS.contains(&name.as_str()) => {
            Ok((name, true))
        }
        Assignment::Names | Assignment::CharacterSet => Ok(("names".to_owned(), false)),
        Assignment::Transaction(_) => Ok(("transaction".to_owned(), false)),
        Assignment::Session(..) | Assignment::Role(_) => Err(Trace::Session),
        Assignment::NextTransaction => Err(Trace::Next),
        Assignment::User { .. } | Assignment::ResourceGroup => Err(Trace::Connection),
        Assignment::Global | Assignment::Account => Err(Trace::None),
        Assignment::Unclear => Err(Trace::Unknown),
    }
}

/// Reads what follows SET to the statement's end: each assignment with its text.
pub fn assignments<'a>(tokens: &mut Tokens<'a>, facts: &Facts) -> Vec<(Assignment<'a>, &'a [u8])> {
    let (mut all, mut after_global) = (Vec::new(), false);
    loop {
        let from = tokens.previous_end();
        after_global |= tokens.is_any(&GLOBAL);
        let assignment = match assignment(tokens, facts) {
            _ if took_unclear(tokens) => Assignment::Unclear,
            // The scope GLOBAL carries over to later assignments, so the text alone does not say what is set.
            Assignment::Session(name, _) if after_global => Assignment::Session(name, Value::Open),
            assignment => assignment,
        };
        all.push((assignment, tokens.since(from).trim_ascii()));
        if tokens.take().is_none() {
            return all;
        }
    }
}

pub const GLOBAL: [&str; 3] = ["GLOBAL", "PERSIST", "PERSIST_ONLY"];
const SESSION: [&str; 2] = ["SESSION", "LOCAL"];

/// Reads one assignment, up to its comma or the end.
fn assignment<'a>(tokens: &mut Tokens<'a>, facts: &Facts) -> Assignment<'a> {
    let Some(first) = tokens.take() else { return Assignment::Unclear };
    match first {
        _ if first.is("NAMES") => names(tokens, Assignment::Names),
        _ if first.is("CHARSET") || first.is_any(&["CHARACTER", "CHAR"]) && tokens.eat("SET") => {
            names(tokens, Assignment::CharacterSet)
        }
        _ if first.is("TRANSACTION") => to_end(tokens, Assignment::NextTransaction),
        _ if first.is("GLOBAL") && tokens.eat("TRANSACTION") => to_end(tokens, Assignment::Global),
        _ if first.is_any(&GLOBAL) => to_comma(tokens, Assignment::Global),
        _ if first.is("PASSWORD") || first.is("DEFAULT") && tokens.eat("ROLE") => {
            skip_roles(tokens, facts);
            Assignment::Account
        }
        _ if first.is("RESOURCE") => to_end(tokens, Assignment::ResourceGroup),
        _ if first.is("ROLE") => {
            let from = tokens.previous_end();
            skip_roles(tokens, facts);
            Assignment::Role(tokens.since(from).trim_ascii())
        }
        _ if first.is_any(&SESSION) && tokens.eat("TRANSACTION") => characteristics(tokens),
        _ if first.is_any(&SESSION) => variable(tokens.take(), tokens),
        Token::Symbol(b'@') if tokens.at(b'@') => system_variable(tokens),
        Token::Symbol(b'@') => user_variable(tokens),
        name => variable(Some(name), tokens),
    }
}

/// In MySQL the commas separate roles, and in MariaDB assignments.
fn skip_roles(tokens: &mut Tokens<'_>, facts: &Facts) {
    match facts.flavor {
        Flavor::Mysql => tokens.skip_statement(),
        Flavor::Mariadb => rest(tokens, drop),
    }
}

fn characteristics<'a>(tokens: &mut Tokens<'a>) -> Assignment<'a> {
    let mut all = Vec::new();
    loop {
        let mut words = Vec::new();
        rest(tokens, |token| {
            if let Token::Word(word) = token {
                words.push(word);
            }
        });
        all.push(words);
        if tokens.take().is_none() {
            return Assignment::Transaction(all);
        }
    }
}

/// `@@name = value` or `@@scope.name = value`, after the first `@`.
fn system_variable<'a>(tokens: &mut Tokens<'a>) -> Assignment<'a> {
    tokens.take();
    let first = tokens.take();
    if !tokens.at(b'.') {
        return match variable(first, tokens) {
            Assignment::Session(name, _) if characteristic(&name).is_some() => {
                Assignment::NextTransaction
            }
            assignment => assignment,
        };
    }
    if !first.is_some_and(|scope| scope.is_any(&SESSION)) {
        return to_comma(tokens, Assignment::Global);
    }
    tokens.take();
    variable(tokens.take(), tokens)
}

/// The one name under which a transaction characteristic is replayed, by any name of its variable.
pub fn characteristic(variable: &str) -> Option<&'static str> {
    match variable {
        "transaction_isolation" | "tx_isolation" => Some("transaction_isolation"),
        "transaction_read_only" | "tx_read_only" => Some("transaction_read_only"),
        _ => None,
    }
}

/// `@name = value`, after the `@`.
fn user_variable<'a>(tokens: &mut Tokens<'a>) -> Assignment<'a> {
    let name = user_variable_name(tokens.upcoming());
    let (mut count, mut number) = (0, true);
    rest(tokens, |token| {
        count += 1;
        number &= count <= 2
            || matches!(token, Token::Number(_) | Token::Symbol(b'-'))
            || token.is_any(&["NULL", "TRUE", "FALSE"]);
    });
    Assignment::User { name, number }
}

/// The lowercase name in the tokens after an `@`. `None` unless it is short and plain ASCII.
pub fn user_variable_name<'a>(mut tokens: impl Iterator<Item = Token<'a>>) -> Option<String> {
    let (Token::Word(name) | Token::Name(name) | Token::Text(name)) = tokens.next()? else {
        return None;
    };
    // The server reads `@a.b` and `@a.1` as one name.
    let goes_on = matches!(tokens.next(), Some(Token::Symbol(b'.') | Token::Number([b'.', ..])));
    plain_name(name).filter(|_| !goes_on)
}

/// In lowercase, if it can be put between backquotes under any character set.
pub fn plain_name(name: &[u8]) -> Option<String> {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_$".contains(byte);
    let fits = (1..=64).contains(&name.len()) && name.iter().all(plain);
    fits.then(|| String::from_utf8_lossy(name).to_ascii_lowercase())
}

/// `name = value`, the name being taken.
fn variable<'a>(name: Option<Token<'_>>, tokens: &mut Tokens<'a>) -> Assignment<'a> {
    let (Some(Token::Word(name) | Token::Name(name)), Some(Token::Symbol(b'=') | Token::Assign)) =
        (name, tokens.token())
    else {
        return to_comma(tokens, Assignment::Unclear);
    };
    tokens.take();
    Assignment::Session(String::from_utf8_lossy(name).to_ascii_lowercase(), value(tokens))
}

pub fn is_off(value: &[u8]) -> bool {
    [&b"0"[..], b"OFF", b"FALSE"].iter().any(|off| value.eq_ignore_ascii_case(off))
}

/// Takes a value up to its comma or the end.
fn value<'a>(tokens: &mut Tokens<'a>) -> Value<'a> {
    let Some(first) = tokens.token() else { return Value::Open };
    let (mut last, mut count, mut of_list) = (first, 0, true);
    rest(tokens, |token| {
        (last, count) = (token, count + 1);
        of_list &= match token {
            Token::Text(_) => true,
            Token::Symbol(symbol) => b"(),@.".contains(&symbol),
            word => word.is_any(&OF_LIST),
        };
    });
    let led = match first {
        Token::Symbol(b'-' | b'+') => matches!(last, Token::Number(_)),
        // _utf8mb4'…'
        Token::Word([b'_', ..]) => matches!(last, Token::Text(_)),
        _ => false,
    };
    match last {
        Token::Word(word) if count == 1 && !tells_time(word) => Value::Constant(word),
        Token::Text(value) | Token::Number(value) if count == 1 || count == 2 && led => {
            Value::Constant(value)
        }
        _ if of_list => Value::OfList,
        _ => Value::Open,
    }
}

/// The character set's name and perhaps its collation's.
fn names<'a>(tokens: &mut Tokens<'_>, form: Assignment<'a>) -> Assignment<'a> {
    let mut plain = true;
    rest(tokens, |token| {
        plain &= matches!(token, Token::Word(_) | Token::Text(_) | Token::Name(_))
    });
    if plain { form } else { Assignment::Unclear }
}

fn to_comma<'a>(tokens: &mut Tokens<'_>, assignment: Assignment<'a>) -> Assignment<'a> {
    rest(tokens, drop);
    assignment
}

fn to_end<'a>(tokens: &mut Tokens<'_>, assignment: Assignment<'a>) -> Assignment<'a> {
    tokens.skip_statement();
    assignment
}

/// Takes MariaDB's `SET STATEMENT … FOR`, which drivers put before a statement for a timeout or a row limit, if all
/// its values are constants. They apply to the statement that follows, and stay in no session.
pub fn skip_statement_prefix(tokens: &mut Tokens<'_>) -> bool {
    let constant = |tokens: &mut Tokens<'_>| {
        let (Token::Word(name), Token::Symbol(b'=')) = (tokens.take()?, tokens.take()?) else {
            return None;
        };
        let name = plain_name(name)?;
        let constant = matches!(tokens.take()?, Token::Word(_) | Token::Number(_) | Token::Text(_));
        let needs_source = AT_SOURCE.contains(&name.as_str()) || name == "sql_auto_is_null";
        (constant && !needs_source && characteristic(&name).is_none()).then_some(())
    };
    let prefix = |tokens: &mut Tokens<'_>| {
        tokens.expect("SET STATEMENT")?;
        tokens.list(constant)?;
        tokens.expect("FOR")
    };
    tokens.is("SET") && tokens.attempt(prefix).is_some()
}

/// CURRENT_TIMESTAMP and its like need no brackets.
fn tells_time(word: &[u8]) -> bool {
    let starts = |with: &str| {
        word.get(..with.len()).is_some_and(|start| start.eq_ignore_ascii_case(with.as_bytes()))
    };
    starts("CURRENT_") || starts("LOCALTIME") || starts("UTC_")
}

/// Takes all tokens up to a comma outside of brackets, or to the end.
fn rest<'a>(tokens: &mut Tokens<'a>, mut each: impl FnMut(Token<'a>)) {
    let mut depth = 0;
    while !(depth == 0 && tokens.at(b',')) {
        let Some(token) = tokens.take() else { return };
        token.nest(&mut depth);
        each(token);
    }
}
