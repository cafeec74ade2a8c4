//! The little that the applier must read from a logged statement's text. Pure.

use std::collections::BTreeSet;

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::lexer::Lexer;
use plimsoll_mysql::server::{Flavor, quote_name};
use plimsoll_mysql::sql::Cursor;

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

/// A statement and its default database.
#[derive(Clone)]
pub(crate) struct Text<'a> {
    sql: Cursor<'a>,
    whole: &'a [u8],
    database: &'a [u8],
}

impl<'a> Text<'a> {
    /// Starts after MariaDB's `SET STATEMENT … FOR`, if there is one. `database` is the default database.
    pub fn new(
        sql: &'a [u8],
        database: &'a [u8],
        vars: &StatusVars<'_>,
        flavor: Flavor,
    ) -> Text<'a> {
        let mut cursor = Cursor::new(Lexer::in_session(sql, vars, flavor));
        cursor.skip_prefix();
        // Another SET names no table before its FOR.
        while cursor.eat("SET") {
            cursor.skip_past("FOR");
        }
        Text { sql: cursor, whole: sql, database }
    }

    /// Whether a `SET STATEMENT … FOR` was passed over. Valid before the first token is taken.
    pub fn has_prefix(&self) -> bool {
        self.sql.previous_end() > 0
    }

    /// Takes `table` or `database.table`, or else up to the first token that is no name.
    fn table(&mut self) -> Option<TableName> {
        let name = self.sql.qualified_identifier();
        let (database, table) = name.or_else(|| self.sql.advance().and(None))?;
        Some(TableName { database: database.unwrap_or_else(|| self.database.to_vec()), table })
    }

    /// Adds every table that the statement may name.
    pub fn add_names(mut self, names: &mut BTreeSet<TableName>) {
        while self.sql.token().is_some() {
            names.extend(self.table().filter(|name| {
                let word = &name.table;
                !is_number(word) && fits_catalog(&name.database) && fits_catalog(word)
            }));
        }
    }

    /// Adds the tables whose rows the statement itself may change.
    pub fn add_changed(mut self, names: &mut BTreeSet<TableName>) {
        if self.sql.is("INSERT|REPLACE|LOAD") {
            names.extend(self.target());
        } else if !self.sql.eat("SELECT|DO|CREATE") {
            self.add_names(names);
        }
    }

    /// Whether the statement calls DATABASE() or its synonym.
    pub fn asks_for_database(mut self) -> bool {
        while self.sql.skip_past("DATABASE|SCHEMA") && !self.sql.at(b'(') {}
        self.sql.at(b'(')
    }

    /// The first table of an INSERT, REPLACE, UPDATE, DELETE or LOAD DATA.
    pub fn target(mut self) -> Option<TableName> {
        if self.sql.eat("LOAD") {
            self.sql.skip_past("TABLE");
        } else if !self.sql.eat("INSERT|REPLACE|UPDATE|DELETE") {
            return None;
        }
        while self.sql.eat("LOW_PRIORITY|HIGH_PRIORITY|DELAYED|QUICK|IGNORE|INTO|FROM") {}
        self.table()
    }

    /// The temporary tables that the statement creates or drops, and the tables that it renames.
    pub fn temporary_changes(mut self) -> Vec<TemporaryChange> {
        let verb = self.sql.advance();
        let is = |keyword| verb.is_some_and(|verb| verb.is(keyword));
        while self.sql.eat("OR|REPLACE|ONLINE|IGNORE") {}
        let temporary = self.sql.eat("TEMPORARY");
        if !self.sql.eat("TABLE|TABLES|SEQUENCE") {
            return Vec::new();
        }
        let conditional = self.sql.eat("IF");
        while conditional && self.sql.eat("NOT|EXISTS") {}
        let mut changes = Vec::new();
        while let Some(table) = self.table() {
            if temporary && is("CREATE") {
                return vec![TemporaryChange::Create { table, if_not_exists: conditional }];
            } else if temporary && is("DROP") {
                changes.push(TemporaryChange::Drop(table));
            } else if is("RENAME") && self.sql.eat("TO") {
                changes.extend(self.table().map(|to| TemporaryChange::Rename { from: table, to }));
            } else if is("ALTER") {
                changes
                    .extend(self.new_name().map(|to| TemporaryChange::Rename { from: table, to }));
            }
            if !self.sql.eat_symbol(b',') {
                break;
            }
        }
        changes
    }

    /// Reads the rest of an ALTER TABLE, and finds its RENAME clause.
    fn new_name(&mut self) -> Option<TableName> {
        let mut name = None;
        while self.sql.skip_past("RENAME") {
            if !self.sql.eat("COLUMN|INDEX|KEY") {
                let _ = self.sql.eat("TO|AS") || self.sql.eat_symbol(b'=');
                name = self.table();
            }
        }
        name
    }

    /// A DROP TEMPORARY TABLE with IF EXISTS, because the session that held the table may have ended.
    pub fn drop_if_exists(mut self) -> Vec<u8> {
        while self.sql.eat("DROP|TEMPORARY|TABLE|TABLES|SEQUENCE") {}
        let (head, rest) = self.whole.split_at(self.sql.previous_end());
        if self.sql.eat("IF") { self.whole.to_vec() } else { [head, b" IF EXISTS", rest].concat() }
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
pub fn fuzz_text(sql: &[u8], vars: &StatusVars<'_>, flavor: Flavor) {
    let text = Text::new(sql, b"d", vars, flavor);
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
        Text::new(sql.as_bytes(), b"d", &ansi_quotes, Flavor::Mariadb)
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
