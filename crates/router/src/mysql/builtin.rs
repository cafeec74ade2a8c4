//! Recognizes the statements that the router answers itself, as text and as prepared statements. [pure]
//!
//! What is not recognized here goes to `statement::classify`, which refuses the forms that are invalid.

use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::server::Flavor;
use plimsoll_mysql::sql::{Cursor, Spanned};

use super::prepared::parameters::Value;
use crate::level::{BadReadOptions, ReadOptions};
use crate::statement::{Charset, Facts};

const PREFIX: &str = "plimsoll_";
const TIMESTAMP: &str = "plimsoll_timestamp";

/// A statement for the router.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// `SHOW PLIMSOLL STATUS`
    Status,
    /// `SHOW PLIMSOLL TIMESTAMP`
    Timestamp,
    /// `SHOW PLIMSOLL GLOBAL TIMESTAMP`
    GlobalTimestamp,
    /// A SET with at least one `plimsoll_…` variable.
    Set(Assignments),
    /// `KILL [HARD | SOFT] [QUERY | CONNECTION] expression`
    Kill(KillMode, Expression),
    /// MariaDB's `KILL USER` and `KILL QUERY ID`, which name no connection. The whole statement.
    KillAtSource(Expression),
}

/// The keywords of a KILL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KillMode {
    /// Only the running statement ends.
    pub query: bool,
    pub soft: bool,
}

/// The assignments of one SET.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignments {
    /// The router's variables. `None` stands for a parameter.
    own: Vec<(String, Option<Value>)>,
    /// A SET of the other variables, if there are any.
    pub for_server: Option<Vec<u8>>,
}

/// SQL text, cut at its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expression(Vec<Vec<u8>>);

/// `None` for any other statement, and for several statements in one packet.
pub fn parse(sql: &[u8], facts: &Facts) -> Option<Request> {
    let mut tokens = Cursor::new(Lexer::new(sql, facts.syntax(true)));
    if tokens.is("KILL") {
        // Old clients send `KILL /*!50000 QUERY */ 7`, and this lexer reads into such comments.
        return kill(sql, &statement(Cursor::new(Lexer::logged(sql)))?, facts.flavor);
    }
    if tokens.eat("SHOW PLIMSOLL") {
        let request = match () {
            () if tokens.eat("STATUS") => Request::Status,
            () if tokens.eat("TIMESTAMP") => Request::Timestamp,
            () => tokens.eat("GLOBAL TIMESTAMP").then_some(Request::GlobalTimestamp)?,
        };
        return (!tokens.begin_statement()).then_some(request);
    }
    // The second byte of a character may look like a quote.
    let readable = facts.charset != Charset::Shifting || sql.is_ascii();
    if tokens.is("SET") && readable && tokens.upcoming().any(|token| own_name(token).is_some()) {
        return set(sql, statement(tokens)?.get(1..)?).map(Request::Set);
    }
    None
}

/// The tokens of a packet that has exactly one statement.
fn statement(mut sql: Cursor<'_>) -> Option<Vec<Spanned<'_>>> {
    /// Bounds the memory. No statement for the router comes near it.
    const TOKENS_MAX: usize = 4096;
    let tokens: Vec<_> = std::iter::from_fn(|| sql.take_spanned()).take(TOKENS_MAX).collect();
    let unclear = matches!(tokens.last(), Some((Token::Unclear(_), _)));
    (!unclear && !sql.begin_statement()).then_some(tokens)
}

fn text<'a>(sql: &'a [u8], tokens: &[Spanned<'_>]) -> Option<&'a [u8]> {
    sql.get(tokens.first()?.1.start..tokens.last()?.1.end)
}

fn kill(sql: &[u8], all: &[Spanned<'_>], flavor: Flavor) -> Option<Request> {
    let mut tokens = all.get(1..)?;
    let mut take = |keyword: &str| match tokens.split_first() {
        Some(((token, _), rest)) if token.is(keyword) && !rest.is_empty() => {
            tokens = rest;
            true
        }
        _ => false,
    };
    let soft = !take("HARD") && take("SOFT");
    let query = !take("CONNECTION") && take("QUERY");
    if flavor == Flavor::Mariadb && (take("USER") || query && take("ID")) {
        return expression(sql, all).map(Request::KillAtSource);
    }
    let soft = soft && flavor == Flavor::Mariadb;
    Some(Request::Kill(KillMode { query, soft }, expression(sql, tokens)?))
}

fn expression(sql: &[u8], tokens: &[Spanned<'_>]) -> Option<Expression> {
    let whole = tokens.first()?.1.start..tokens.last()?.1.end;
    let (mut parts, mut from) = (Vec::new(), whole.start);
    for (_, span) in tokens.iter().filter(|(token, _)| *token == Token::Symbol(b'?')) {
        parts.push(sql.get(from..span.start)?.to_vec());
        from = span.end;
    }
    parts.push(sql.get(from..whole.end)?.to_vec());
    Some(Expression(parts))
}

fn own_name(token: Token<'_>) -> Option<String> {
    let (Token::Word(name) | Token::Name(name)) = token else { return None };
    let own = name.get(..PREFIX.len())?.eq_ignore_ascii_case(PREFIX.as_bytes());
    own.then(|| String::from_utf8_lossy(name).to_ascii_lowercase())
}

fn set(sql: &[u8], tokens: &[Spanned<'_>]) -> Option<Assignments> {
    let (mut own, mut others, mut depth) = (Vec::new(), Vec::new(), 0_usize);
    let assignments =
        tokens.split(|(it, _)| it.nest(&mut depth) == 0 && *it == Token::Symbol(b','));
    for assignment in assignments {
        let words: Vec<Token<'_>> = assignment.iter().map(|(token, _)| *token).collect();
        if let Some((name, value)) = own_assignment(&words) {
            own.push((name, constant(value)));
            continue;
        }
        // These keywords also apply to the assignments after them, so none can be taken out.
        let carries_over =
            words.first()?.is_any(&["GLOBAL", "PERSIST", "PERSIST_ONLY", "STATEMENT"]);
        if carries_over || words.contains(&Token::Symbol(b'?')) {
            return None;
        }
        others.push(text(sql, assignment)?);
    }
    let for_server = (!others.is_empty()).then(|| [b"SET ", &*others.join(&b", "[..])].concat());
    (!own.is_empty()).then_some(Assignments { own, for_server })
}

/// The name and the value's tokens, if it assigns to a variable of the router.
fn own_assignment<'a, 'b>(words: &'b [Token<'a>]) -> Option<(String, &'b [Token<'a>])> {
    use Token::Symbol;
    let is_scope = |token: &Token<'_>| token.is_any(&["SESSION", "LOCAL"]);
    let rest = match words {
        [Symbol(b'@'), Symbol(b'@'), scope, Symbol(b'.'), rest @ ..] if is_scope(scope) => rest,
        [Symbol(b'@'), Symbol(b'@'), rest @ ..] => rest,
        [scope, rest @ ..] if is_scope(scope) => rest,
        rest => rest,
    };
    let [name, Symbol(b'=') | Token::Assign, value @ ..] = rest else { return None };
    Some((own_name(*name)?, value))
}

/// `None` for a parameter.
fn constant(value: &[Token<'_>]) -> Option<Value> {
    match value {
        [Token::Symbol(b'?')] => None,
        [word] if word.is_any(&["NULL", "DEFAULT"]) => Some(Value::Null),
        [Token::Text(text) | Token::Word(text) | Token::Number(text)]
        // _binary'…' and N'…', which drivers write for a bound string.
        | [Token::Word([b'_', ..] | b"N" | b"n"), Token::Text(text)] => {
            Some(Value::Text(text.to_vec()))
        }
        _ => Some(Value::Other),
    }
}

impl KillMode {
    /// The statement for a server.
    pub fn statement(self, thread: u64) -> String {
        let soft = if self.soft { "SOFT " } else { "" };
        format!("KILL {soft}{} {thread}", if self.query { "QUERY" } else { "CONNECTION" })
    }
}

impl Request {
    /// How many `?` it has.
    pub fn parameters(&self) -> usize {
        match self {
            Request::Set(set) => set.own.iter().filter(|(_, value)| value.is_none()).count(),
            Request::Kill(_, sql) | Request::KillAtSource(sql) => sql.0.len().saturating_sub(1),
            Request::Status | Request::Timestamp | Request::GlobalTimestamp => 0,
        }
    }
}

impl Assignments {
    /// The new values. An empty string or NULL is no token.
    ///
    /// # Errors
    /// An unknown variable, or a value that is invalid or missing.
    pub fn bind(&self, parameters: &[Value]) -> Result<ReadOptions, BadReadOptions> {
        let (mut options, mut parameters) = (ReadOptions::default(), parameters.iter());
        for (name, value) in &self.own {
            let text = match value.as_ref().or_else(|| parameters.next()) {
                Some(Value::Null) if name == TIMESTAMP => continue,
                Some(Value::Text(text)) => String::from_utf8_lossy(text),
                Some(Value::Number(number)) => number.into(),
                _ => return Err(BadReadOptions::Value(name.clone())),
            };
            match name.as_str() {
                TIMESTAMP if text.is_empty() => {}
                TIMESTAMP => options.set("after", &text)?,
                name => options.set(name.strip_prefix(PREFIX).unwrap_or(name), &text)?,
            }
        }
        Ok(options)
    }
}

impl Expression {
    /// The text with its parameters as numbers; `None` if one is missing or is not a number.
    pub fn bind(&self, parameters: &[Value]) -> Option<Vec<u8>> {
        let (first, rest) = self.0.split_first()?;
        let mut sql = first.clone();
        for (index, part) in rest.iter().enumerate() {
            let number = match parameters.get(index)? {
                Value::Number(number) => number.clone(),
                Value::Text(text) => integer(text)?.to_string(),
                Value::Null | Value::Other => return None,
            };
            sql.extend([b" ", number.as_bytes(), b" ", part].concat());
        }
        Some(sql)
    }
}

/// The value of a decimal integer, also in quotes.
pub fn integer(text: &[u8]) -> Option<i128> {
    std::str::from_utf8(text).ok()?.trim().trim_matches('\'').parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::level::Level;

    fn parsed(sql: &str) -> Option<Request> {
        parse(sql.as_bytes(), &Facts::new(Flavor::Mariadb))
    }

    fn assignments(sql: &str) -> Assignments {
        let Some(Request::Set(set)) = parsed(sql) else { panic!("{sql}") };
        set
    }

    #[test]
    fn server_variables_are_set_apart() {
        let set = assignments(
            "set sql_mode=CONCAT(@@sql_mode,',A'), @@SESSION.plimsoll_consistency := strong, \
             NAMES utf8mb4, plimsoll_timestamp = ?;",
        );
        let rest = b"SET sql_mode=CONCAT(@@sql_mode,',A'), NAMES utf8mb4";
        assert_eq!(set.for_server.as_deref(), Some(&rest[..]));
        let options = set.bind(&[Value::Text(b"aYB".to_vec())]).unwrap();
        assert_eq!((options.level, options.after.as_deref()), (Some(Level::Strong), Some("aYB")));
        assert!(set.bind(&[]).is_err() && set.bind(&[Value::Other]).is_err());
    }

    #[test]
    fn an_empty_token_is_none() {
        for value in ["''", "NULL", "DEFAULT", "_binary''", "?"] {
            let set = assignments(&format!("SET plimsoll_timestamp = {value}"));
            assert_eq!(set.bind(&[Value::Null]), Ok(ReadOptions::default()), "{value}");
        }
    }

    #[test]
    fn other_statements_are_not_recognized() {
        for sql in [
            "SELECT plimsoll_timestamp",
            "SET @plimsoll_timestamp = 1",
            "SET a = plimsoll_timestamp",
            "SET GLOBAL a = 1, SESSION plimsoll_max_wait = '1s', b = 2",
            "SET a = ?, plimsoll_timestamp = ?",
            "SET plimsoll_timestamp = '',",
            "SHOW PLIMSOLL STATUS; SELECT 1",
            "KILL 1; KILL 2",
            "KILL",
        ] {
            assert_eq!(parsed(sql), None, "{sql}");
        }
    }

    #[test]
    fn kill_takes_any_expression() {
        for (sql, query, soft, expression) in [
            ("KILL 7", false, false, "7"),
            ("/* a */ kill hard connection -7;", false, false, "-7"),
            ("KILL SOFT QUERY @id + 1", true, true, "@id + 1"),
            ("KILL /*!50000 QUERY */ 7", true, false, "7"),
            ("KILL QUERY ?", true, false, " 9 "),
        ] {
            let Some(Request::Kill(mode, found)) = parsed(sql) else { panic!("{sql}") };
            assert_eq!(mode, KillMode { query, soft }, "{sql}");
            assert_eq!(found.bind(&[Value::Text(b"9".to_vec())]).unwrap(), expression.as_bytes());
        }
        let Some(Request::Kill(_, bound)) = parsed("KILL ?") else { panic!() };
        assert_eq!(bound.bind(&[Value::Text(b"1 OR 1".to_vec())]), None);
        for sql in ["KILL QUERY ID 7", "KILL USER a"] {
            assert_eq!(parsed(sql), Some(Request::KillAtSource(Expression(vec![sql.into()]))));
        }
    }
}
