//! `SET`: which settings can be repeated on another connection, and which are for the router.

use plimsoll_mysql::lexer::Token;

use super::tokens::Tokens;
use super::{Own, Place, Setting, Trace, Why};
use crate::level::{BadWish, Wish};

/// The router's own variables begin so; then comes a word of a [`Wish`].
const OWN: &str = "plimsoll_";
/// The variable that the session's token is told in.
const TIMESTAMP: &str = "timestamp";

/// Session variables that mean something to writes, or to one statement only: replicas do not need them.
const AT_SOURCE: [&str; 16] = [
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

/// What a new `sql_mode` may be made of beside texts, so that it depends on nothing but the old one.
const OF_MODE: [&str; 8] =
    ["CONCAT", "CONCAT_WS", "GLOBAL", "LOCAL", "REPLACE", "SELECT", "SESSION", "SQL_MODE"];

/// One of the assignments with commas between.
enum Change {
    /// Can be repeated. The name is as in [`Setting`].
    Repeatable(String),
    /// Can be repeated once the server has told the value.
    Computed(String),
    /// For the router: what, and its new value.
    Own(String, String),
    /// Leaves this at the source.
    Left(Trace),
}

/// What stands behind `=`.
enum Value<'a> {
    /// It means the same whenever and wherever it is said.
    Constant(&'a [u8]),
    /// It is made of [`OF_MODE`].
    OfMode,
    /// Anything else.
    Open,
}

/// Judges what stands behind SET, and goes to the statement's end.
///
/// # Errors
/// A `plimsoll_…` that is not understood, or is set together with others.
pub fn set(tokens: &mut Tokens<'_>) -> Result<Place, BadWish> {
    let (mut settings, mut wish, mut trace) = (Vec::new(), None, None);
    loop {
        let from = tokens.taken();
        let change = change(tokens)?;
        let computed = matches!(change, Change::Computed(_));
        match change {
            Change::Repeatable(name) | Change::Computed(name) => {
                settings.push(Setting { name, sql: tokens.text(from).to_vec(), computed });
            }
            Change::Own(name, value) => {
                wish.get_or_insert_with(Wish::default).say(&name, &value)?;
            }
            Change::Left(left) => trace = trace.max(Some(left)),
        }
        if tokens.take().is_none() {
            break;
        }
    }
    match (wish, trace) {
        (Some(wish), None) if settings.is_empty() => Ok(Place::Own(Own::Set(wish))),
        (Some(_), _) => Err(BadWish::NotAlone),
        (None, None) => Ok(Place::Settings(settings)),
        // What could be repeated stands beside what cannot.
        (None, Some(trace)) => {
            let trace = if settings.is_empty() { trace } else { Trace::Session };
            Ok(Place::Source { why: Why::Setting, trace })
        }
    }
}

/// Reads one assignment, up to its comma or the end.
fn change(tokens: &mut Tokens<'_>) -> Result<Change, BadWish> {
    let first = tokens.take();
    let next_is = |tokens: &Tokens<'_>, word: &str| tokens.peek().is_some_and(|t| t.is(word));
    Ok(match first {
        Some(word) if word.is_any(&["NAMES", "CHARSET"]) => names(tokens),
        Some(word) if word.is("CHARACTER") && tokens.take_if("SET") => names(tokens),
        Some(word) if word.is("TRANSACTION") => {
            while tokens.take().is_some() {}
            Change::Left(Trace::Next)
        }
        Some(word) if word.is_any(&["GLOBAL", "PASSWORD", "PERSIST", "PERSIST_ONLY"]) => {
            left(tokens, Trace::None)
        }
        Some(word) if word.is("DEFAULT") && next_is(tokens, "ROLE") => left(tokens, Trace::None),
        Some(word) if word.is("RESOURCE") => left(tokens, Trace::Connection),
        Some(word) if word.is("ROLE") => left(tokens, Trace::Session),
        Some(word) if word.is_any(&["SESSION", "LOCAL"]) => {
            if tokens.take_if("TRANSACTION") {
                // Its commas are its own.
                while tokens.take().is_some() {}
                return Ok(Change::Repeatable("transaction".to_owned()));
            }
            let name = tokens.take();
            return variable(name, tokens);
        }
        Some(Token::Symbol(b'@')) if tokens.is_next(b'@') => {
            tokens.take();
            let mut name = tokens.take();
            if tokens.is_next(b'.') {
                if !name.is_some_and(|scope| scope.is_any(&["SESSION", "LOCAL"])) {
                    return Ok(left(tokens, Trace::None));
                }
                tokens.take();
                name = tokens.take();
            }
            return variable(name, tokens);
        }
        Some(Token::Symbol(b'@')) => left(tokens, Trace::Connection),
        name => return variable(name, tokens),
    })
}

/// `name = value`, the name being taken.
fn variable(name: Option<Token<'_>>, tokens: &mut Tokens<'_>) -> Result<Change, BadWish> {
    let (Some(Token::Word(name) | Token::Name(name)), Some(Token::Symbol(b'=') | Token::Assign)) =
        (name, tokens.peek())
    else {
        return Ok(left(tokens, Trace::Unknown));
    };
    tokens.take();
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    let value = value(tokens);
    if let Some(own) = name.strip_prefix(OWN) {
        let Value::Constant(value) = value else { return Err(BadWish::Value(name)) };
        let own = if own == TIMESTAMP { "after" } else { own };
        return Ok(Change::Own(own.to_owned(), String::from_utf8_lossy(value).into_owned()));
    }
    Ok(match value {
        _ if AT_SOURCE.contains(&name.as_str()) => Change::Left(Trace::Connection),
        // With it `WHERE id IS NULL` asks for the row that the connection has inserted last.
        Value::Constant(value) if name == "sql_auto_is_null" && !is_off(value) => {
            Change::Left(Trace::Session)
        }
        Value::Constant(_) => Change::Repeatable(name),
        // So do Rails, sqlx and others when they connect.
        Value::OfMode if name == "sql_mode" => Change::Computed(name),
        Value::OfMode | Value::Open => Change::Left(Trace::Session),
    })
}

fn is_off(value: &[u8]) -> bool {
    [&b"0"[..], b"OFF", b"FALSE"].iter().any(|off| value.eq_ignore_ascii_case(off))
}

/// Takes a value up to its comma or the end.
fn value<'a>(tokens: &mut Tokens<'a>) -> Value<'a> {
    let Some(first) = tokens.peek() else { return Value::Open };
    let (mut last, mut count, mut of_mode) = (first, 0, true);
    rest(tokens, |token| {
        (last, count) = (token, count + 1);
        of_mode &= match token {
            Token::Text(_) => true,
            Token::Symbol(symbol) => b"(),@.".contains(&symbol),
            word => word.is_any(&OF_MODE),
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
        _ if of_mode => Value::OfMode,
        _ => Value::Open,
    }
}

/// CURRENT_TIMESTAMP and its like need no brackets.
fn tells_time(word: &[u8]) -> bool {
    let starts = |with: &str| {
        word.get(..with.len()).is_some_and(|start| start.eq_ignore_ascii_case(with.as_bytes()))
    };
    starts("CURRENT_") || starts("LOCALTIME") || starts("UTC_")
}

/// The character set's name and perhaps its collation's.
fn names(tokens: &mut Tokens<'_>) -> Change {
    let mut plain = true;
    rest(tokens, |token| plain &= matches!(token, Token::Word(_) | Token::Text(_)));
    if plain { Change::Repeatable("names".to_owned()) } else { Change::Left(Trace::Session) }
}

fn left(tokens: &mut Tokens<'_>, trace: Trace) -> Change {
    let mut trace = trace;
    rest(tokens, |token| {
        if matches!(token, Token::Unclear(_)) {
            trace = trace.max(Trace::Unknown);
        }
    });
    Change::Left(trace)
}

/// Takes all tokens up to a comma outside of brackets, or to the end.
fn rest<'a>(tokens: &mut Tokens<'a>, mut each: impl FnMut(Token<'a>)) {
    let mut depth = 0_usize;
    while !(depth == 0 && tokens.is_next(b',')) {
        let Some(token) = tokens.take() else { return };
        match token {
            Token::Symbol(b'(') => depth += 1,
            Token::Symbol(b')') => depth = depth.saturating_sub(1),
            _ => {}
        }
        each(token);
    }
}
