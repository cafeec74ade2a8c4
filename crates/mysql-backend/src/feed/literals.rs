//! Takes the constants that may be values of masked columns out of a statement. Pure.

use std::ops::Range;

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::changes::statement::{is_dml, unicode_session};
use plimsoll_mysql::lexer::{Lexer, Token};

use super::Masks;
use super::pattern::Pattern;
use crate::schema::Ddl;

const HIDDEN: &str = "'<hidden>'";
/// The numbers in the parentheses after a word that ends so are a type's size.
const SIZED: [&str; 13] = [
    "CHAR",
    "BINARY",
    "INT",
    "INTEGER",
    "DECIMAL",
    "NUMERIC",
    "FLOAT",
    "DOUBLE",
    "BIT",
    "TIME",
    "TIMESTAMP",
    "YEAR",
    "VECTOR",
];

/// Where the constants are that must not be shown.
enum Scope<'a> {
    /// DML, and stored programs: an INSERT need not name its columns.
    Everywhere,
    /// In the clauses that name one of these columns, or have a partition's values. Commas at this depth end a clause.
    Clauses(Vec<&'a Pattern>, usize),
}

/// `text` is the statement of `event`, in Unicode.
pub(super) fn hide(masks: &Masks, (database, text, event): (&str, &str, &Event)) -> Option<String> {
    if masks.is_empty() {
        return None;
    }
    let ddl = Ddl::of(database, text, event);
    let own = ddl.tables.iter().flat_map(|table| masks.patterns(&table.0, &table.1));
    let (own, any) = (Vec::from_iter(own), masks.entries().map(|(_, column)| column));
    let is_program = ["_procedure", "_function", "_trigger", "_event", "_package"];
    let scope = match ddl.kind.as_str() {
        kind if is_dml(text, event) || is_program.iter().any(|it| kind.ends_with(it)) => {
            Scope::Everywhere
        }
        kind if kind.ends_with("_view") => Scope::Clauses(any.collect(), 0),
        _ if own.is_empty() => return None,
        kind => Scope::Clauses(own, usize::from(kind == "create_table")),
    };
    let (session, flavor) = unicode_session(event);
    Some(hide_in(text, Lexer::in_session(text.as_bytes(), &session, flavor), &scope))
}

fn hide_in(text: &str, mut lexer: Lexer<'_>, scope: &Scope<'_>) -> String {
    let (columns, level) = match scope {
        Scope::Everywhere => (None, 0),
        Scope::Clauses(columns, level) => (Some(columns), *level),
    };
    let is_masked = |name: &[u8]| {
        let name = String::from_utf8_lossy(name).replace("``", "`");
        columns.into_iter().flatten().any(|it| it.matches_in_any_case(&name))
    };
    // The constants so far, of which those from `clause` on stay unless that clause turns out to be concerned.
    let (mut hidden, mut clause) = (Vec::<Range<usize>>::new(), 0);
    let (mut is_concerned, mut depth, mut is_size) = (columns.is_none(), 0, false);
    let mut end = 0;
    while let Some(token) = lexer.next() {
        hidden.extend(line_comments(text, end..lexer.span().start));
        end = if matches!(token, Token::Unclear(_)) { text.len() } else { lexer.span().end };
        let token = match token {
            // The lexer gives numbers as words.
            Token::Word(word @ [b'0'..=b'9', ..]) if !is_masked(word) => Token::Number(word),
            other => other,
        };
        let is_last = token.nest(&mut depth) <= level && token == Token::Symbol(b',');
        match token {
            Token::Unclear(_) => {
                hidden.push(lexer.span().start..text.len());
                is_concerned = true;
            }
            Token::Number(_) if is_size => {}
            Token::Text(_) | Token::Number(_) | Token::Comment([_, ..]) => {
                hidden.push(lexer.span())
            }
            Token::Word(name) | Token::Name(name) => {
                is_concerned |= token.is("VALUES") || is_masked(name);
            }
            _ => {}
        }
        is_size = match token {
            Token::Word(word) if columns.is_some() => {
                SIZED.iter().any(|it| word.to_ascii_uppercase().ends_with(it.as_bytes()))
            }
            Token::Symbol(b'(' | b',') | Token::Number(_) => is_size && !is_last,
            _ => false,
        };
        if is_last && columns.is_some() {
            clause = if std::mem::take(&mut is_concerned) { hidden.len() } else { clause };
            hidden.truncate(clause);
        }
    }
    hidden.extend(line_comments(text, end..text.len()));
    hidden.truncate(if is_concerned { hidden.len() } else { clause });
    let (mut shown, mut done) = (String::new(), 0);
    for span in hidden {
        let is_comment =
            text.get(span.start..).is_some_and(|rest| rest.starts_with(['/', '#', '-']));
        let other = if is_comment { "/* hidden */" } else { HIDDEN };
        match text.get(done..span.start).unwrap_or_default() {
            // It is the fraction of the last one.
            "." if done > 0 => {}
            between => shown.extend([between, other]),
        }
        done = span.end;
    }
    shown + text.get(done..).unwrap_or_default()
}

/// Those between two tokens, which the lexer skips.
fn line_comments(text: &str, gap: Range<usize>) -> Option<Range<usize>> {
    Some(gap.start + text.get(gap.clone())?.find(['#', '-'])?..gap.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_go_too() {
        let sql = "DELETE /* 4111 */ FROM t # 4111\n -- 4111\nWHERE a=-b -- 4111";
        let shown = hide_in(sql, Lexer::logged(sql.as_bytes()), &Scope::Everywhere);
        assert_eq!(shown, "DELETE /* hidden */ FROM t /* hidden */WHERE a=-b /* hidden */");
    }

    #[test]
    fn only_the_constants_of_masked_columns_go() {
        let card = Pattern::new("card").unwrap();
        for (pattern, level) in [
            (
                "CREATE TABLE t (a INT DEFAULT 5, `Card` DECIMAL(9,2) DEFAULT ?, b CHAR(3) DEFAULT 'b')",
                Some(1),
            ),
            (
                "CREATE TABLE t (a INT DEFAULT 5, CHECK (? <> card OR card IN (?, ?))) COMMENT ?",
                Some(1),
            ),
            (
                "CREATE TABLE t (card INT) PARTITION BY LIST (card) (PARTITION a VALUES IN (?), PARTITION b VALUES IN (?, ?))",
                Some(1),
            ),
            ("ALTER TABLE t ADD n INT DEFAULT 5, ALTER card SET DEFAULT ?, COMMENT 'c'", Some(0)),
            ("INSERT INTO t SELECT ?, CHAR(?, ?), ?", None),
        ] {
            let scope = level.map_or(Scope::Everywhere, |level| Scope::Clauses(vec![&card], level));
            for constant in ["4111", "'it''s, (4111'", "0x4111", "41.11e1"] {
                let sql = pattern.replace('?', constant);
                let shown = hide_in(&sql, Lexer::logged(sql.as_bytes()), &scope);
                assert_eq!(shown, pattern.replace('?', HIDDEN));
            }
        }
    }
}
