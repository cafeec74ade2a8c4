//! What DDL does to tables and their columns, as far as the change feed needs to know. Pure.
//!
//! It reads only the name of each column. `schema::parse` drops a whole clause for one unknown attribute, and the feed
//! would then miss that an excluded column is renamed, or that a column changes.

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::changes::statement::unicode_session;
use plimsoll_mysql::sql::Cursor;

use super::statement::{DATABASE, DEFINING, Name, Statement};

/// A database and a table.
pub(crate) type TableName = (String, String);

const OBJECTS: [&str; 13] = [
    "TABLE",
    "VIEW",
    "SEQUENCE",
    "INDEX",
    "TRIGGER",
    "PROCEDURE",
    "FUNCTION",
    "EVENT",
    "PACKAGE",
    "USER",
    "ROLE",
    "SERVER",
    "TABLESPACE",
];
/// Reserved words that start a part of a table's definition other than a column.
const NOT_COLUMN: &str =
    "KEY|INDEX|UNIQUE|PRIMARY|FOREIGN|CONSTRAINT|CHECK|FULLTEXT|SPATIAL|PARTITION";

/// What a column's definition says and a MariaDB table map does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeclaredType {
    Uuid,
    Inet4,
    Inet6,
    /// TIME, DATETIME or TIMESTAMP, with this many fractional digits.
    Temporal(u8),
    Other,
}

/// A column that is added, changed, renamed or dropped. Names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ColumnChange {
    pub old: Option<String>,
    pub new: Option<String>,
}

/// What happens to the tables of a [`Ddl`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Their columns and foreign keys stay.
    None,
    Create(Vec<ColumnChange>),
    CreateLike(TableName),
    /// Changes the first table. A second one is its new name if `renames`, or else trades rows with a partition.
    Alter {
        columns: Vec<ColumnChange>,
        renames: bool,
    },
    /// The tables are pairs of an old and a new name.
    Rename,
    Drop,
    DropDatabase(String),
}

/// A summary of a logged statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ddl {
    /// Such as `alter_table`; see `schemas/change.md`.
    pub kind: String,
    /// In the statement's order.
    pub tables: Vec<TableName>,
    /// For DDL of a database.
    pub database: Option<String>,
    pub effect: Effect,
    /// It declares a foreign key with CASCADE or SET NULL.
    pub adds_cascade: bool,
    /// It is an ALTER TABLE that may add or remove rows without row events.
    pub changes_rows: bool,
}

impl Ddl {
    /// From the parts of a [`plimsoll_mysql::changes::Change::Statement`].
    pub fn of(default_database: &str, text: &str, event: &Event) -> Ddl {
        let (session, flavor) = unicode_session(event);
        Statement::new(text.as_bytes(), &session, flavor).ddl(default_database)
    }

    /// Whether rows may move from one of its tables to another.
    pub fn moves_rows(&self) -> bool {
        matches!(self.effect, Effect::Rename | Effect::Alter { .. }) && self.tables.len() > 1
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn qualified(name: &Name, default_database: &str) -> TableName {
    (name.database.as_deref().map_or_else(|| default_database.to_owned(), text), text(&name.name))
}

impl Statement<'_> {
    pub(crate) fn ddl(&self, default_database: &str) -> Ddl {
        let kind = self.kind();
        let mut names = self.subjects().unwrap_or_default();
        names.retain(|name| !name.name.is_empty());
        names.sort_by_key(|name| name.at.start);
        let database = self.does(&DEFINING, &DATABASE).then(|| {
            let options = ["DEFAULT", "CHARACTER", "CHARSET", "COLLATE"];
            let is_unnamed = self.is(self.object + 1, &options)
                || self.are(self.object + 1, &["READ", "ONLY"])
                || self.is(self.object + 1, &["COMMENT", "ENCRYPTION"])
                    && self.len() <= self.object + 4
                    && self.len() > self.object + 2;
            if is_unnamed { default_database.to_owned() } else { text(&self.object_name().name) }
        });
        let body = self.object_name().at.end;
        let effect = match (kind.as_str(), &database) {
            ("create_table", _) => self.creation(body, default_database),
            ("alter_table", _) => alteration(self.cursor(body)),
            ("rename_table", _) => Effect::Rename,
            ("drop_table", _) => Effect::Drop,
            (_, Some(name)) if kind == "drop_database" || self.has_modifier("REPLACE") => {
                Effect::DropDatabase(name.clone())
            }
            _ => Effect::None,
        };
        let cascades = |at: usize| {
            self.is_reserved(at, &["ON"])
                && self.is(at + 1, &["DELETE", "UPDATE"])
                && (self.is(at + 2, &["CASCADE"]) || self.are(at + 2, &["SET", "NULL"]))
        };
        let adds_cascade = effect != Effect::None && (body..self.len()).any(cascades);
        let moves_data = |at: usize| {
            self.is(at, &["DROP", "TRUNCATE", "EXCHANGE", "CONVERT", "DISCARD", "IMPORT"])
                && self.is(at + 1, &["PARTITION", "TABLE", "TABLESPACE"])
        };
        let changes_rows = kind == "alter_table"
            && (self.has_modifier("IGNORE") || (body..self.len()).any(moves_data));
        let tables = names.iter().map(|name| qualified(name, default_database)).collect();
        Ddl { kind, tables, database, effect, adds_cascade, changes_rows }
    }

    fn kind(&self) -> String {
        let verb = lower(&self.cursor(self.verb));
        if self.is(self.verb, &["GRANT", "REVOKE"]) {
            return verb;
        }
        if self.is(self.verb, &["TRUNCATE", "ANALYZE", "OPTIMIZE", "REPAIR"]) {
            return format!("{verb}_table");
        }
        let object = match self.object {
            _ if !self.is(self.verb, &["CREATE", "ALTER", "DROP", "RENAME"]) => None,
            at if self.is(at, &DATABASE) => Some("database".to_owned()),
            at if self.is(at, &["TABLES"]) => Some("table".to_owned()),
            at if self.is(at + 1, &["INDEX"]) => Some("index".to_owned()),
            at => self.is(at, &OBJECTS).then(|| lower(&self.cursor(at))),
        };
        let temporary = if self.has_modifier("TEMPORARY") { "temporary_" } else { "" };
        object.map_or_else(|| "other".to_owned(), |object| format!("{verb}_{temporary}{object}"))
    }

    fn creation(&self, body: usize, default_database: &str) -> Effect {
        let first = body + usize::from(self.is_symbol(body, b'('));
        match self.is(first, &["LIKE"]) {
            true => Effect::CreateLike(qualified(&self.name(first + 1), default_database)),
            // With a query, as in statement format, the text does not have all columns.
            false if self.changes_rows() => Effect::Create(Vec::new()),
            false => Effect::Create(new_columns(self.cursor(first), false)),
        }
    }
}

fn alteration(mut sql: Cursor<'_>) -> Effect {
    if !sql.eat("NOWAIT") && sql.eat("WAIT") {
        sql.advance();
    }
    let (mut columns, mut renames) = (Vec::new(), false);
    for clause in items(sql) {
        let mut sql = clause.ahead();
        let (says_column, is_conditional) = (sql.eat("COLUMN"), sql.is("IF NOT"));
        if sql.eat_any(&["IF NOT", "IF"]) {
            sql.advance();
        }
        let old = Some(lower(&sql));
        match lower(&clause).as_str() {
            "add" if sql.eat_symbol(b'(') => columns.extend(new_columns(sql, is_conditional)),
            "add" => columns.extend(new_column(&sql, is_conditional)),
            "modify" => columns.push(ColumnChange { old, new: Some(lower(&sql)) }),
            "change" => columns.push(ColumnChange { old, new: Some(lower(&sql.ahead())) }),
            "rename" if says_column => {
                let new = Some(lower(&sql.ahead().ahead()));
                columns.push(ColumnChange { old, new });
            }
            "rename" => renames |= !sql.is("INDEX|KEY"),
            "drop" if is_column(&sql) => columns.push(ColumnChange { old, new: None }),
            _ => {}
        }
    }
    Effect::Alter { columns, renames }
}

/// The start of each part between commas, up to a closing parenthesis or the end of the text.
fn items(mut sql: Cursor<'_>) -> Vec<Cursor<'_>> {
    let mut all = vec![sql.clone()];
    while sql.token().is_some() && !sql.at(b')') {
        all.extend(sql.at(b',').then(|| sql.ahead()));
        sql.skip();
    }
    all
}

fn lower(sql: &Cursor<'_>) -> String {
    text(&sql.value()).to_lowercase()
}

fn is_column(sql: &Cursor<'_>) -> bool {
    !sql.is(NOT_COLUMN) && !sql.ahead().is("FOR|VERSIONING|INDEX|KEY")
}

fn new_columns(sql: Cursor<'_>, is_conditional: bool) -> Vec<ColumnChange> {
    items(sql).iter().filter_map(|item| new_column(item, is_conditional)).collect()
}

fn new_column(sql: &Cursor<'_>, is_conditional: bool) -> Option<ColumnChange> {
    let name = is_column(sql).then(|| lower(sql))?;
    Some(ColumnChange { old: is_conditional.then(|| name.clone()), new: Some(name) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::sql::statement::tests::read;

    #[test]
    fn kinds_and_tables() {
        for (sql, kind, tables) in [
            ("CREATE OR REPLACE TABLE e.t (a INT)", "create_table", "e.t"),
            ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS t", "drop_temporary_table", "d.t"),
            ("DROP TABLE `a`,e.b /* generated by server */", "drop_table", "d.a e.b"),
            ("RENAME TABLE a TO b, c TO a", "rename_table", "d.a d.b d.c d.a"),
            ("ALTER TABLE a RENAME TO e.b", "alter_table", "d.a e.b"),
            ("truncate t", "truncate_table", "d.t"),
            ("TRUNCATE TABLE .t", "truncate_table", "d.t"),
            ("ALTER TABLE .a RENAME TO .b", "alter_table", "d.a d.b"),
            ("CREATE UNIQUE INDEX i ON t (a)", "create_index", "d.t"),
            ("CREATE DEFINER=u@h TRIGGER x AFTER INSERT ON t FOR", "create_trigger", "d.t"),
            ("CREATE PROCEDURE p() DROP TABLE t", "create_procedure", ""),
            ("GRANT ALL ON d.t TO u", "grant", ""),
            ("FLUSH PRIVILEGES", "other", ""),
        ] {
            let ddl = read(sql).ddl("d");
            let names: Vec<_> = ddl.tables.iter().map(|(a, b)| format!("{a}.{b}")).collect();
            assert_eq!((&*ddl.kind, &*names.join(" ")), (kind, tables), "{sql}");
        }
        for (sql, database) in [
            ("DROP SCHEMA IF EXISTS e", "e"),
            ("ALTER DATABASE COLLATE latin1_bin", "d"),
            ("ALTER DATABASE COMMENT 'x'", "d"),
            ("CREATE DATABASE comment", "comment"),
        ] {
            assert_eq!(read(sql).ddl("d").database.as_deref(), Some(database), "{sql}");
        }
    }

    #[test]
    fn columns() {
        let changes = |sql| {
            let (Effect::Create(all) | Effect::Alter { columns: all, .. }) =
                read(sql).ddl("d").effect
            else {
                panic!("{sql}")
            };
            let one = |ColumnChange { old, new }| {
                format!("{}>{}", old.unwrap_or_default(), new.unwrap_or_default())
            };
            all.into_iter().map(one).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(
            changes(
                "CREATE TABLE t (`Key` UUID, n DECIMAL(4,2), period TIME (3), KEY time (n), \
                 PERIOD FOR p (a, b)) PARTITION BY LIST (n) (PARTITION p, PARTITION q)"
            ),
            ">key, >n, >period"
        );
        assert_eq!(
            changes(
                "ALTER TABLE t WAIT 1 ADD (a INET6, b DATETIME), ADD IF NOT EXISTS c UUID, DROP d, \
                 DROP KEY k, CHANGE COLUMN e f INET4, MODIFY IF EXISTS g INT, RENAME COLUMN h TO i"
            ),
            ">a, >b, c>c, d>, e>f, g>g, h>i"
        );
    }

    #[test]
    fn only_cascade_and_set_null_change_other_rows() {
        for (rest, cascades) in [
            ("REFERENCES p (a) ON DELETE CASCADE", true),
            ("REFERENCES p (a) ON DELETE RESTRICT ON UPDATE SET NULL", true),
            ("REFERENCES p (a) ON DELETE NO ACTION", false),
            ("ON UPDATE CURRENT_TIMESTAMP COMMENT 'ON DELETE CASCADE'", false),
        ] {
            let sql = format!("ALTER TABLE t ADD a INT {rest}");
            assert_eq!(read(&sql).ddl("d").adds_cascade, cascades, "{sql}");
        }
    }
}
