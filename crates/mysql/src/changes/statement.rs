//! Classifies the statements of a binlog: DML in statement format, or anything else.

pub use super::query_event::{query_body, unicode_session};
use crate::binlog::Event;
use crate::lexer::{Lexer, Token};
use crate::sql::Cursor;

/// First keywords of statements that are logged because they changed rows. A call of a stored function
/// is logged as SELECT.
const DML: &[&str] =
    &["INSERT", "UPDATE", "DELETE", "REPLACE", "LOAD", "SELECT", "WITH", "DO", "CALL", "EXECUTE"];

/// Characters of a statement that a message quotes.
const EXCERPT_CHARS: usize = 200;

/// The tokens of the statement itself, without comments and MariaDB's `SET STATEMENT … FOR`.
pub fn tokens(lexer: Lexer<'_>) -> impl Iterator<Item = Token<'_>> + Clone {
    let mut sql = Cursor::new(lexer);
    sql.skip_prefix();
    sql.upcoming()
}

/// Whether the statement changes rows without row events: DML, or `CREATE TABLE … SELECT` as the client
/// sent it. That includes a temporary table, whose query may call a stored function, even through a view.
/// `text` is the statement of `event`, converted to Unicode.
pub fn is_dml(text: &str, event: &Event) -> bool {
    let (session, flavor) = unicode_session(event);
    changes_rows(Lexer::in_session(text.as_bytes(), &session, flavor))
}

/// As [`is_dml`], for the statement that `lexer` is about to read.
pub fn changes_rows(lexer: Lexer<'_>) -> bool {
    let mut tokens = tokens(lexer);
    match tokens.next() {
        Some(Token::Symbol(b'(')) => true,
        // MariaDB's `ANALYZE [FORMAT=JSON] UPDATE` runs the statement.
        Some(first) if first.is("ANALYZE") => {
            tokens.next().is_some_and(|token| token.is("FORMAT") || token.is_any(DML))
        }
        Some(first) if first.is("CREATE") => {
            let object = tokens.find(|token| !token.is_any(&["OR", "REPLACE", "TEMPORARY"]));
            object.is_some_and(|object| object.is("TABLE")) && has_query(tokens)
        }
        first => first.is_some_and(|first| first.is_any(DML)),
    }
}

/// Whether the rest of a CREATE TABLE has a query. Its keywords are reserved, except after `.` or `@`.
fn has_query<'a>(tokens: impl Iterator<Item = Token<'a>>) -> bool {
    let mut previous: Option<Token<'a>> = None;
    for token in tokens {
        if matches!(previous, Some(Token::Symbol(b'.' | b'@'))) {
            previous = None;
            continue;
        }
        // A partition has VALUES IN or VALUES LESS THAN.
        let constructs_rows = previous.is_some_and(|previous| previous.is("VALUES"))
            && (token == Token::Symbol(b'(') || token.is("ROW"));
        if constructs_rows || token.is_any(&["SELECT", "TABLE"]) {
            return true;
        }
        previous = Some(token);
    }
    false
}

/// The start of a statement, quoted, on one line and without credentials.
pub fn excerpt(text: &str) -> String {
    let text = super::credentials::hide_with(text, Lexer::logged(text.as_bytes()));
    let mut rest = text.chars();
    let start: String = rest.by_ref().take(EXCERPT_CHARS).collect();
    format!("{start:?}{}", if rest.next().is_some() { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_that_change_rows() {
        for text in [
            "insert into t values (1)",
            "/* app */ -- x\n REPLACE INTO t SELECT 1",
            "/*!40000 DELETE FROM t */",
            "SELECT `d`.`f`()",
            "with x as (select 1) update t, x set a = 1",
            "SET STATEMENT max_statement_time=1 FOR UPDATE t SET a = 1",
            "ANALYZE FORMAT=JSON DELETE FROM t",
            "analyze update t set a = 1",
            "create or replace table t (select 1)",
            "CREATE TABLE t AS VALUES (1)",
            "CREATE TABLE t VALUES ROW(1)",
            "CREATE TABLE t TABLE u",
            "create table view as select 1",
            "create table if not exists t (select 1)",
            "SET STATEMENT max_statement_time=(1) FOR DELETE FROM t",
            "SET STATEMENT sql_mode=SUBSTRING('' FROM 1 FOR 1) FOR DELETE FROM t",
            "SET STATEMENT a=@for, b=@c.for, d=1. FOR SET STATEMENT e=@f FOR DELETE FROM t",
            "CREATE TEMPORARY TABLE t SELECT f()",
            "CREATE OR REPLACE TEMPORARY TABLE t SELECT * FROM a_view",
        ] {
            assert!(changes_rows(Lexer::logged(text.as_bytes())), "{text}");
        }
    }

    #[test]
    fn other_statements() {
        for text in [
            "",
            "ANALYZE TABLE t",
            "TRUNCATE t",
            "GRANT SELECT ON *.* TO u",
            "SET STATEMENT lock_wait_timeout=1 FOR ALTER TABLE t ADD a INT",
            "CREATE VIEW v AS SELECT 1",
            "CREATE TABLE d.select (`table` INT COMMENT 'select') /* select */",
            "CREATE TABLE d.values (a INT)",
            "CREATE TABLE t (a INT) PARTITION BY LIST (a) (PARTITION p VALUES IN (1))",
            "CREATE TEMPORARY TABLE t (a INT DEFAULT (@select))",
            "create table `select` (a int)",
            "CREATE ALGORITHM=MERGE DEFINER=`r`@`h` SQL SECURITY DEFINER VIEW v AS SELECT 1",
            "CREATE DEFINER=`r`@`h` TRIGGER t BEFORE INSERT ON t FOR EACH ROW SELECT 1",
            "CREATE DEFINER=`r`@`h` PROCEDURE p() BEGIN CREATE TEMPORARY TABLE x SELECT 1; END",
        ] {
            assert!(!changes_rows(Lexer::logged(text.as_bytes())), "{text}");
        }
    }
}
