//! The little that the applier must read from a logged statement's text. Pure.

use std::collections::BTreeSet;

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::server::{Family, quote_name};

use super::TemporaryChange;
use super::reach::{Kind, Program, key};
use crate::apply::table_name::TableName;

/// The longest identifier, in bytes.
const NAME_LEN_MAX: usize = 256;

/// A literal or a part of one, such as `2345e` in `1.2345e-07`. A bulk load has any number of them.
fn is_number(word: &[u8]) -> bool {
    let is_digits = |part: &[u8]| part.iter().all(u8::is_ascii_digit);
    let mut parts = word.splitn(2, |byte| byte.eq_ignore_ascii_case(&b'e'));
    word.starts_with(b"0x") || word.first().is_some_and(u8::is_ascii_digit) && parts.all(is_digits)
}

/// A cursor over a statement's tokens, without its comments.
#[derive(Clone)]
pub(crate) struct Text<'a> {
    lexer: Lexer<'a>,
    sql: &'a [u8],
    database: &'a [u8],
}

impl<'a> Text<'a> {
    /// Starts after MariaDB's `SET STATEMENT … FOR`, if there is one. `database` is the default database.
    pub fn new(
        sql: &'a [u8],
        database: &'a [u8],
        vars: &StatusVars<'_>,
        family: Family,
    ) -> Text<'a> {
        let mut text = Text { lexer: Lexer::in_session(sql, vars, family), sql, database };
        while text.keyword(&["SET"]) {
            text.lexer.find(|token| token.is("FOR"));
        }
        text
    }

    /// Whether a `SET STATEMENT … FOR` was passed over. Valid before the first token is taken.
    pub fn has_prefix(&self) -> bool {
        self.lexer.at() > 0
    }

    fn token(&mut self) -> Option<Token<'a>> {
        self.lexer.find(|token| !matches!(token, Token::Comment(_)))
    }

    /// Takes the next token if it is such.
    fn take(&mut self, such: impl Fn(Token<'a>) -> bool) -> bool {
        let mut ahead = self.clone();
        let found = ahead.token().is_some_and(such);
        if found {
            *self = ahead;
        }
        found
    }

    fn keyword(&mut self, keywords: &[&str]) -> bool {
        self.take(|token| token.is_any(keywords))
    }

    fn identifier(&mut self) -> Option<Vec<u8>> {
        match self.token()? {
            Token::Word(_) | Token::Name(_) => Some(self.lexer.unquote(self.lexer.span())),
            _ => None,
        }
    }

    /// Takes `table` or `database.table`, or else one token.
    fn table(&mut self) -> Option<TableName> {
        let first = self.identifier()?;
        Some(match self.take(|token| token == Token::Symbol(b'.')) {
            true => TableName { database: first, table: self.identifier()? },
            false => TableName { database: self.database.to_vec(), table: first },
        })
    }

    fn is_at_end(&self) -> bool {
        self.clone().token().is_none()
    }

    /// Adds every table that the statement may name.
    pub fn add_names(mut self, names: &mut BTreeSet<TableName>) {
        while !self.is_at_end() {
            names.extend(self.table().filter(|name| {
                let word = &name.table;
                !is_number(word) && fits_catalog(&name.database) && fits_catalog(word)
            }));
        }
    }

    /// Adds the tables whose rows the statement itself may change.
    pub fn add_changed(mut self, names: &mut BTreeSet<TableName>) {
        if self.clone().keyword(&["INSERT", "REPLACE", "LOAD"]) {
            names.extend(self.target());
        } else if !self.keyword(&["SELECT", "DO", "CREATE"]) {
            self.add_names(names);
        }
    }

    /// Whether the statement calls DATABASE() or its synonym.
    pub fn asks_for_database(mut self) -> bool {
        while let Some(token) = self.token() {
            if token.is_any(&["DATABASE", "SCHEMA"]) && self.take(|it| it == Token::Symbol(b'(')) {
                return true;
            }
        }
        false
    }

    /// The first table of an INSERT, REPLACE, UPDATE, DELETE or LOAD DATA.
    pub fn target(mut self) -> Option<TableName> {
        const MODIFIERS: [&str; 7] =
            ["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "QUICK", "IGNORE", "INTO", "FROM"];
        if self.keyword(&["LOAD"]) {
            self.lexer.find(|token| token.is("TABLE"))?;
        } else if !self.keyword(&["INSERT", "REPLACE", "UPDATE", "DELETE"]) {
            return None;
        }
        while self.keyword(&MODIFIERS) {}
        self.table()
    }

    /// The temporary tables that the statement creates or drops, and the tables that it renames.
    pub fn temporary_changes(mut self) -> Vec<TemporaryChange> {
        let verb = self.token();
        let is = |keyword| verb.is_some_and(|verb| verb.is(keyword));
        while self.keyword(&["OR", "REPLACE", "ONLINE", "IGNORE"]) {}
        let temporary = self.keyword(&["TEMPORARY"]);
        if !self.keyword(&["TABLE", "TABLES", "SEQUENCE"]) {
            return Vec::new();
        }
        let conditional = self.keyword(&["IF"]);
        while conditional && self.keyword(&["NOT", "EXISTS"]) {}
        let mut changes = Vec::new();
        while let Some(table) = self.table() {
            if temporary && is("CREATE") {
                return vec![TemporaryChange::Create { table, if_not_exists: conditional }];
            } else if temporary && is("DROP") {
                changes.push(TemporaryChange::Drop(table));
            } else if is("RENAME") && self.keyword(&["TO"]) {
                changes.extend(self.table().map(|to| TemporaryChange::Rename { from: table, to }));
            } else if is("ALTER") {
                changes
                    .extend(self.new_name().map(|to| TemporaryChange::Rename { from: table, to }));
            }
            if !self.take(|token| token == Token::Symbol(b',')) {
                break;
            }
        }
        changes
    }

    /// Reads the rest of an ALTER TABLE, and finds its RENAME clause.
    fn new_name(&mut self) -> Option<TableName> {
        let mut name = None;
        while let Some(token) = self.token() {
            if token.is("RENAME") && !self.keyword(&["COLUMN", "INDEX", "KEY"]) {
                self.take(|token| token.is_any(&["TO", "AS"]) || token == Token::Symbol(b'='));
                name = self.table();
            }
        }
        name
    }

    /// A DROP TEMPORARY TABLE with IF EXISTS, because the session that held the table may have ended.
    pub fn drop_if_exists(mut self) -> Vec<u8> {
        while self.keyword(&["DROP", "TEMPORARY", "TABLE", "TABLES", "SEQUENCE"]) {}
        let (head, rest) = self.sql.split_at(self.lexer.at());
        if self.keyword(&["IF"]) { self.sql.to_vec() } else { [head, b" IF EXISTS", rest].concat() }
    }
}

/// The catalog is utf8mb3, and refuses to be compared with other characters.
fn fits_catalog(name: &[u8]) -> bool {
    name.len() <= NAME_LEN_MAX && String::from_utf8_lossy(name).chars().all(|it| it.len_utf8() <= 3)
}

fn unquote(inside: &[u8], quote: u8) -> Vec<u8> {
    let mut doubled = false;
    let keep = |byte: &u8| {
        doubled = *byte == quote && !doubled;
        *byte != quote || doubled
    };
    inside.iter().copied().filter(keep).collect()
}

/// A logged SAVEPOINT or ROLLBACK TO, for the applier's own `sql_mode`.
///
/// The servers write these themselves. The name is UTF-8 whatever the client's character set, and is quoted as
/// the client's `sql_mode` and `sql_quote_show_create` say.
pub fn savepoint(text: &[u8]) -> Vec<u8> {
    for verb in [&b"SAVEPOINT "[..], b"ROLLBACK TO "] {
        if let Some([b'"', name @ .., b'"']) = text.strip_prefix(verb) {
            return [verb, &quote_name(&unquote(name, b'"'))].concat();
        }
    }
    text.to_vec()
}

/// For the fuzzer: reads any text as a logged statement.
pub fn fuzz_text(sql: &[u8], vars: &StatusVars<'_>, family: Family) {
    let text = Text::new(sql, b"d", vars, family);
    text.clone().add_names(&mut BTreeSet::new());
    text.clone().add_changed(&mut BTreeSet::new());
    let _ = (Program::new(Kind::Routine, None, &String::from_utf8_lossy(sql)), key(sql));
    let _ = (text.clone().target(), text.clone().temporary_changes(), savepoint(sql));
    let _ = (text.clone().asks_for_database(), text.drop_if_exists());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(sql: &str) -> Text<'_> {
        let ansi_quotes = StatusVars { sql_mode: Some(4), ..StatusVars::default() };
        Text::new(sql.as_bytes(), b"d", &ansi_quotes, Family::Mariadb)
    }

    #[test]
    fn changes_to_temporary_tables() {
        let shown = |change: &TemporaryChange| match change {
            TemporaryChange::Create { table, if_not_exists: false } => {
                format!("+{}", table.display())
            }
            TemporaryChange::Create { table, .. } => format!("?{}", table.display()),
            TemporaryChange::Drop(table) => format!("-{}", table.display()),
            TemporaryChange::Rename { from, to } => format!("{}>{}", from.display(), to.display()),
        };
        for (sql, expected) in [
            ("/* c */ create or replace temporary table `a``b` (x int)", "+d.a`b"),
            ("CREATE TEMPORARY TABLE IF NOT EXISTS e.\"t\" SELECT 1", "?e.t"),
            ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `a`,`e`.`b`", "-d.a -e.b"),
            ("alter table a add x int, rename column y to z, rename as e.b", "d.a>e.b"),
            ("rename table a to b, c to a", "d.a>d.b d.c>d.a"),
            ("alter table a rename index i to j", ""),
            ("create table temporary (x int)", ""),
            ("SET STATEMENT a=1 FOR CREATE TEMPORARY TABLE t (x int)", "+d.t"),
            ("drop table a", ""),
            ("", ""),
        ] {
            let found: Vec<String> = text(sql).temporary_changes().iter().map(shown).collect();
            assert_eq!(found.join(" "), expected, "{sql}");
        }
    }

    #[test]
    fn names_and_targets() {
        let sql =
            "insert ignore into e.t values (1, 1.25e-07, 3E8, 0xAB, `👍`, 'text', \"q\") -- w";
        let mut names = BTreeSet::new();
        text(sql).add_names(&mut names);
        let names: Vec<String> = names.iter().map(TableName::display).collect();
        assert_eq!(names, ["d.ignore", "d.insert", "d.into", "d.q", "d.values", "e.t"]);
        assert_eq!(text(sql).target().unwrap().display(), "e.t");
        assert_eq!(text("select f()").target(), None);
    }

    #[test]
    fn rewritten_statements() {
        let dropped = text("DROP TEMPORARY TABLE `t` /* x */").drop_if_exists();
        assert_eq!(dropped, b"DROP TEMPORARY TABLE IF EXISTS `t` /* x */");
        let same = "DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`";
        assert_eq!(text(same).drop_if_exists(), same.as_bytes());
        assert_eq!(savepoint(br#"ROLLBACK TO "a""`""#), br#"ROLLBACK TO `a"```"#);
        assert_eq!(savepoint(b"SAVEPOINT `a\"`"), b"SAVEPOINT `a\"`");
    }
}
