//! Recognizes the statements whose answers differ at a binlog port. [pure]

use std::ops::Range;

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::server::Flavor;
use plimsoll_mysql::sql::Cursor;

use super::variables::Variable;

/// Statements that leave a consistent snapshot open.
const READS: [&str; 11] = [
    "SELECT",
    "WITH",
    "SHOW",
    "SET",
    "SAVEPOINT",
    "RELEASE",
    "USE",
    "DESC",
    "DESCRIBE",
    "EXPLAIN",
    "DO",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Statement {
    /// For the local server, after these replacements.
    Other {
        replacements: Vec<Replacement>,
        keeps_snapshot: bool,
    },
    BinlogStatus,
    BinaryLogs,
    BinlogEvents(EventRange),
    ReplicaStatus,
    /// `SHOW VARIABLES` or `SHOW STATUS`.
    Settings,
    /// `START TRANSACTION WITH CONSISTENT SNAPSHOT`.
    Snapshot,
    /// `FLUSH TABLES WITH READ LOCK`.
    GlobalLock,
    TableLock,
    Unlock,
    Kill {
        id: u64,
        only_query: bool,
    },
    /// It cannot be run here. The text follows "does not support".
    Unsupported(&'static str),
}

/// The clauses of `SHOW BINLOG EVENTS`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventRange {
    /// `None` for the first.
    pub file: Option<String>,
    pub from: u64,
    pub skip: u64,
    pub limit: u64,
}

/// A part of the SQL that the agent evaluates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    pub span: Range<usize>,
    pub value: Value,
    /// It is a whole column, which keeps its name.
    pub is_column: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Variable(Variable),
    /// MariaDB's `BINLOG_GTID_POS(file, offset)`.
    GtidPosition(String, u64),
}

impl Statement {
    pub fn of(sql: &[u8], flavor: Flavor) -> Statement {
        // Backup programs put keywords into executable comments.
        let mut sql = Cursor::new(Lexer::in_session(sql, &StatusVars::default(), flavor));
        let mut all = Vec::new();
        while sql.begin_statement() {
            all.push(classify(sql.clone(), flavor));
            sql.skip_statement();
        }
        if all.len() == 1 {
            return all.remove(0);
        }
        let (mut replaced, mut keeps) = (Vec::new(), true);
        for one in all {
            match one {
                Statement::Other { replacements, keeps_snapshot } => {
                    replaced.extend(replacements);
                    keeps &= keeps_snapshot;
                }
                _ => {
                    return Statement::Unsupported(
                        "this statement together with others; send it alone",
                    );
                }
            }
        }
        Statement::Other { replacements: replaced, keeps_snapshot: keeps }
    }

    /// Whether the local server's own answer could be wrong.
    pub(crate) fn is_about_binlogs(&self) -> bool {
        !matches!(self, Statement::Other { replacements, .. } if replacements.is_empty())
    }
}

fn classify(mut sql: Cursor<'_>, flavor: Flavor) -> Statement {
    sql.skip_prefix();
    let has = |word: &str| sql.clone().statement().any(|token| token.is(word));
    match () {
        () if sql.is_any(&["SHOW MASTER|BINLOG STATUS", "SHOW BINARY LOG STATUS"]) => {
            Statement::BinlogStatus
        }
        () if sql.is("SHOW BINARY|MASTER LOGS") => Statement::BinaryLogs,
        () if sql.is_any(&["SHOW SLAVE|REPLICA STATUS", "SHOW ALL SLAVES|REPLICAS STATUS"]) => {
            Statement::ReplicaStatus
        }
        () if sql
            .is_any(&["SHOW VARIABLES|STATUS", "SHOW GLOBAL|SESSION|LOCAL VARIABLES|STATUS"]) =>
        {
            Statement::Settings
        }
        () if sql.is("SHOW BINLOG EVENTS") => event_range(sql).map_or(
            Statement::Unsupported("this form of SHOW BINLOG EVENTS"),
            Statement::BinlogEvents,
        ),
        () if sql.is("PURGE|RESET BINARY|MASTER") => Statement::Unsupported(
            "deleting binlogs; agent.keep_age and agent.keep_bytes set the retention",
        ),
        () if sql.is("START TRANSACTION") && has("SNAPSHOT") => Statement::Snapshot,
        () if sql.is("FLUSH TABLES|TABLE WITH")
            || sql.is("FLUSH LOCAL|NO_WRITE_TO_BINLOG TABLES|TABLE WITH") =>
        {
            Statement::GlobalLock
        }
        () if sql.is("LOCK TABLES|TABLE") || sql.is("FLUSH") && has("LOCK") => Statement::TableLock,
        () if sql.is("UNLOCK TABLES|TABLE") => Statement::Unlock,
        () if sql.is("KILL") => kill(sql.ahead()),
        () if sql.is_any(&["PREPARE", "EXECUTE IMMEDIATE"])
            && quotes_binlog_statement(sql.clone(), flavor) =>
        {
            Statement::Unsupported("preparing this statement; send it as it is")
        }
        () => Statement::Other {
            keeps_snapshot: sql.is_any(&READS) || sql.is("ROLLBACK") && has("TO"),
            replacements: if sql.is("SELECT|SET") { replacements(sql, flavor) } else { Vec::new() },
        },
    }
}

fn quotes_binlog_statement(mut sql: Cursor<'_>, flavor: Flavor) -> bool {
    let text = sql.statement().find(|token| matches!(token, Token::Text(_)));
    matches!(text, Some(Token::Text(sql)) if Statement::of(sql, flavor).is_about_binlogs())
}

fn number(token: &Token<'_>) -> Option<u64> {
    // `mariadb-dump` quotes an offset.
    let (Token::Word(digits) | Token::Text(digits)) = token else { return None };
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn event_range(mut sql: Cursor<'_>) -> Option<EventRange> {
    let mut range = EventRange { file: None, from: 0, skip: 0, limit: u64::MAX };
    sql.expect("SHOW BINLOG EVENTS")?;
    if sql.eat("IN") {
        let Token::Text(file) = sql.take()? else { return None };
        range.file = Some(String::from_utf8_lossy(file).into_owned());
    }
    if sql.eat("FROM") {
        range.from = number(&sql.take()?)?;
    }
    if sql.eat("LIMIT") {
        range.limit = number(&sql.take()?)?;
        if sql.eat_symbol(b',') {
            (range.skip, range.limit) = (range.limit, number(&sql.take()?)?);
        } else if sql.eat("OFFSET") {
            range.skip = number(&sql.take()?)?;
        }
    }
    sql.at_end().then_some(range)
}

fn kill(mut sql: Cursor<'_>) -> Statement {
    let only_query = sql.clone().statement().any(|token| token.is("QUERY"));
    while sql.eat("HARD|SOFT|CONNECTION|QUERY") {}
    match sql.take().as_ref().and_then(number) {
        Some(id) if sql.at_end() => Statement::Kill { id, only_query },
        _ => Statement::Unsupported(
            "this form of KILL; give the number of a connection to this port",
        ),
    }
}

fn replacements(mut sql: Cursor<'_>, flavor: Flavor) -> Vec<Replacement> {
    let (words, spans): (Vec<_>, Vec<_>) = std::iter::from_fn(|| sql.take_spanned()).unzip();
    let is_select = words[0].is("SELECT");
    let (mut found, mut depth, mut in_columns) = (Vec::new(), 0_i64, is_select);
    for (index, token) in words.iter().enumerate().skip(1) {
        depth +=
            i64::from(*token == Token::Symbol(b'(')) - i64::from(*token == Token::Symbol(b')'));
        in_columns &= depth > 0 || !token.is("FROM");
        let Some((value, length)) = value_at(&words[index..], flavor) else { continue };
        let starts_item = depth == 0 && (index == 1 || words[index - 1] == Token::Symbol(b','));
        // In SET, that is the variable that is assigned.
        if starts_item && !is_select {
            continue;
        }
        let ends_item = words
            .get(index + length)
            .is_none_or(|next| *next == Token::Symbol(b',') || next.is_any(&["FROM", "LIMIT"]));
        let span = spans[index].start..spans[index + length - 1].end;
        found.push(Replacement { span, value, is_column: in_columns && starts_item && ends_item });
    }
    found
}

/// The value that `tokens` begin with, and the number of its tokens.
fn value_at(tokens: &[Token<'_>], flavor: Flavor) -> Option<(Value, usize)> {
    const AT: Token<'_> = Token::Symbol(b'@');
    let variable =
        |name: &[u8], length| Some((Value::Variable(Variable::named(name, flavor)?), length));
    match tokens {
        [AT, AT, _, Token::Symbol(b'.'), Token::Word(name), ..] => variable(name, 5),
        [AT, AT, Token::Word(name), ..] => variable(name, 3),
        [
            function,
            Token::Symbol(b'('),
            Token::Text(file),
            Token::Symbol(b','),
            offset,
            Token::Symbol(b')'),
            ..,
        ] if flavor == Flavor::Mariadb && function.is("BINLOG_GTID_POS") => Some((
            Value::GtidPosition(String::from_utf8_lossy(file).into_owned(), number(offset)?),
            6,
        )),
        _ => None,
    }
}

/// `sql` with a literal in place of each replacement.
pub fn replace(sql: &[u8], replacements: &[Replacement], literals: &[String]) -> Vec<u8> {
    let (mut edited, mut done) = (Vec::new(), 0);
    for (Replacement { span, is_column, .. }, literal) in replacements.iter().zip(literals) {
        edited.extend([&sql[done..span.start], b" ", literal.as_bytes(), b" "].concat());
        if *is_column {
            edited.extend(
                [&b"AS "[..], &plimsoll_mysql::server::quote_name(&sql[span.clone()])].concat(),
            );
        }
        done = span.end;
    }
    [&edited, &sql[done..]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_recognized_as_tools_write_them() {
        let other = |keeps_snapshot| Statement::Other { replacements: Vec::new(), keeps_snapshot };
        for (sql, expected) in [
            ("/* app */ show binary log status;", Statement::BinlogStatus),
            ("SHOW /*!50002 GLOBAL */ STATUS", Statement::Settings),
            ("START TRANSACTION /*!40100 WITH CONSISTENT SNAPSHOT */", Statement::Snapshot),
            ("FLUSH /*!40101 LOCAL */ TABLES WITH READ LOCK", Statement::GlobalLock),
            ("FLUSH TABLES `shop`.`a` WITH READ LOCK", Statement::TableLock),
            ("SET STATEMENT max_statement_time=5 FOR SHOW MASTER STATUS", Statement::BinlogStatus),
            ("SET STATEMENT a=1 FOR", other(true)),
            ("PREPARE s FROM 'SELECT 1'", other(false)),
            ("KILL QUERY 7", Statement::Kill { id: 7, only_query: true }),
            ("ROLLBACK TO SAVEPOINT sp", other(true)),
            ("SELECT '@@server_id', @server_id; COMMIT", other(false)),
            ("", other(true)),
        ] {
            assert_eq!(Statement::of(sql.as_bytes(), Flavor::Mysql), expected, "{sql}");
        }
        for sql in [
            "KILL USER app",
            "KILL (SELECT 1)",
            "SELECT 1; KILL 2",
            "RESET MASTER",
            "PREPARE s FROM 'SHOW MASTER STATUS'",
            "EXECUTE IMMEDIATE 'SELECT @@gtid_binlog_pos'",
            "KILL QUERY ID 4",
        ] {
            assert!(
                matches!(Statement::of(sql.as_bytes(), Flavor::Mariadb), Statement::Unsupported(_)),
                "{sql}"
            );
        }
    }

    #[test]
    fn variables_are_replaced_where_they_are_read() {
        for (sql, expected) in [
            ("SELECT @@GLOBAL.server_id", "SELECT  7 AS `@@GLOBAL.server_id`"),
            ("SELECT @@port,@@server_id id", "SELECT @@port, 7  id"),
            ("SELECT CONCAT(1,@@server_id,2)", "SELECT CONCAT(1, 7 ,2)"),
            ("SET @@server_id=1,@a=@@binlog_checksum", "SET @@server_id=1,@a= 7 "),
            ("SELECT binlog_gtid_pos('f',4)", "SELECT  7 AS `binlog_gtid_pos('f',4)`"),
            ("SELECT @@server_uuid", "SELECT @@server_uuid"),
        ] {
            let Statement::Other { replacements, .. } =
                Statement::of(sql.as_bytes(), Flavor::Mariadb)
            else {
                panic!("{sql}");
            };
            let edited = replace(sql.as_bytes(), &replacements, &["7".to_owned()]);
            assert_eq!(String::from_utf8(edited).unwrap(), expected);
        }
    }
}
