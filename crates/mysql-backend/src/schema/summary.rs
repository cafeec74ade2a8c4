//! What a statement does to tables and their columns, as far as its text alone tells.

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::changes::statement::unicode_session;

use super::parse::{self, Alteration, ColumnNames};
use super::session::Session;
use crate::apply::sql::statement::{DATABASE, Statement};
use crate::catalog::TableName;

const OBJECTS: &str = "TABLE|VIEW|SEQUENCE|INDEX|TRIGGER|PROCEDURE|FUNCTION|EVENT|PACKAGE|USER|ROLE|SERVER|TABLESPACE";

/// What happens to the tables of a [`Ddl`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Their columns and foreign keys stay.
    None,
    Create(Vec<ColumnNames>),
    CreateLike(TableName),
    /// Changes the first table. A second one is its new name if `renames`, or else trades rows with a partition.
    Alter {
        columns: Vec<ColumnNames>,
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
    /// It has `OR REPLACE`.
    pub replaces: bool,
}

impl Ddl {
    /// From the parts of a [`plimsoll_mysql::changes::Change::Statement`].
    pub fn of(default_database: &str, text: &str, event: &Event) -> Ddl {
        let (session, flavor) = unicode_session(event);
        Ddl::new(&Statement::new(text.as_bytes(), &session, flavor), default_database)
    }

    fn new(sql: &Statement<'_>, default_database: &str) -> Ddl {
        let (tables, database) = (sql.tables(default_database), sql.database(default_database));
        let (kind, body) = (kind(sql), sql.object_name().at.end);
        // The session decides the columns' types, but not their names.
        let session = Session::default();
        let effect = match (kind.as_str(), sql.model(), &database) {
            (_, Some(model), _) => Effect::CreateLike(model.qualified(default_database)),
            // With a query, as in statement format, the text does not have all columns.
            ("create_table", ..) if sql.changes_rows() => Effect::Create(Vec::new()),
            ("create_table", ..) => {
                let mut all = Alteration::default();
                all.add_list(&mut sql.cursor(body), &session, false);
                Effect::Create(all.column_names)
            }
            ("alter_table", ..) => {
                let all = parse::alteration(&mut sql.cursor(body), &session);
                let renames = tables.len() > 1 && all.exchange.is_none();
                Effect::Alter { columns: all.column_names, renames }
            }
            ("rename_table", ..) => Effect::Rename,
            ("drop_table", ..) => Effect::Drop,
            (.., Some(name)) if sql.drops_database() => Effect::DropDatabase(name.clone()),
            _ => Effect::None,
        };
        // These two search for words, because they must also hold for a clause that is not understood.
        let cascades = |at: usize| {
            sql.is_reserved(at, &["ON"])
                && sql.is(at + 1, &["DELETE", "UPDATE"])
                && (sql.is(at + 2, &["CASCADE"]) || sql.are(at + 2, &["SET", "NULL"]))
        };
        let moves_data = |at: usize| {
            sql.is(at, &["DROP", "TRUNCATE", "EXCHANGE", "CONVERT", "DISCARD", "IMPORT"])
                && sql.is(at + 1, &["PARTITION", "TABLE", "TABLESPACE"])
        };
        let adds_cascade = effect != Effect::None && (body..sql.len()).any(cascades);
        let changes_rows = kind == "alter_table"
            && (sql.has_modifier("IGNORE") || (body..sql.len()).any(moves_data));
        let replaces = sql.has_modifier("REPLACE");
        Ddl { kind, tables, database, effect, adds_cascade, changes_rows, replaces }
    }

    /// Whether rows may move from one of its tables to another.
    pub fn moves_rows(&self) -> bool {
        matches!(self.effect, Effect::Rename | Effect::Alter { .. }) && self.tables.len() > 1
    }
}

fn kind(sql: &Statement<'_>) -> String {
    let word = |at: usize| String::from_utf8_lossy(&sql.value(at)).to_lowercase();
    let object = match sql.object {
        _ if sql.is(sql.verb, &["GRANT", "REVOKE"]) => return word(sql.verb),
        _ if sql.is(sql.verb, &["TRUNCATE", "ANALYZE", "OPTIMIZE", "REPAIR"]) => "table".to_owned(),
        _ if !sql.is(sql.verb, &["CREATE", "ALTER", "DROP", "RENAME"]) => {
            return "other".to_owned();
        }
        at if sql.is(at, &DATABASE) => "database".to_owned(),
        at if sql.is(at, &["TABLES"]) => "table".to_owned(),
        at if sql.is(at + 1, &["INDEX"]) => "index".to_owned(),
        at if sql.cursor(at).is(OBJECTS) => word(at),
        _ => return "other".to_owned(),
    };
    let temporary = if sql.has_modifier("TEMPORARY") { "temporary_" } else { "" };
    format!("{}_{temporary}{object}", word(sql.verb))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::sql::statement::tests::read;

    fn summary(sql: &str) -> Ddl {
        Ddl::new(&read(sql), "d")
    }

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
            let ddl = summary(sql);
            let names: Vec<_> = ddl.tables.iter().map(|(a, b)| format!("{a}.{b}")).collect();
            assert_eq!((&*ddl.kind, &*names.join(" ")), (kind, tables), "{sql}");
        }
        for (sql, database) in [
            ("DROP SCHEMA IF EXISTS e", "e"),
            ("ALTER DATABASE COLLATE latin1_bin", "d"),
            ("ALTER DATABASE COMMENT 'x'", "d"),
            ("CREATE DATABASE comment", "comment"),
        ] {
            assert_eq!(summary(sql).database.as_deref(), Some(database), "{sql}");
        }
    }

    fn changes(sql: &str) -> String {
        let (Effect::Create(all) | Effect::Alter { columns: all, .. }) = summary(sql).effect else {
            panic!("{sql}")
        };
        let one = |ColumnNames { old, new }| {
            format!("{}>{}", old.unwrap_or_default(), new.unwrap_or_default())
        };
        all.into_iter().map(one).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn columns() {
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
    fn what_is_not_understood_hides_no_column() {
        for (sql, expected) in [
            ("CREATE TABLE t (a HYPERINT(1, 2), KEY k SPARKLING (a), b INT)", ">a, >b"),
            ("ALTER TABLE t ADD (a HYPERINT, b INT), DROP c", ">a, >b, c>"),
            ("ALTER TABLE t CHANGE a b HYPERINT, CHANGE c d INT SPARKLING", "a>b, c>d"),
            ("ALTER TABLE t SHUFFLE (a, b), RENAME COLUMN a TO b", "a>b"),
            ("ALTER TABLE t UPGRADE PARTITIONING, CHANGE a b INT", "a>b"),
            ("ALTER TABLE t WAIT 0x1 CHANGE a b INT", "a>b"),
            ("ALTER TABLE t CHANGE .a d.t.b INT", "a>b"),
            // SET STATEMENT can log another sql_mode than the one that the text was read in.
            (r#"ALTER TABLE t CHANGE "a" "b" INT, RENAME COLUMN "c" TO "d""#, "a>b, c>d"),
        ] {
            assert_eq!(changes(sql), expected, "{sql}");
        }
    }

    #[test]
    fn a_second_table_is_the_new_name_unless_it_trades_rows() {
        for (clause, renames, changes_rows) in [
            ("RENAME u", true, false),
            (r#"ADD a HYPERINT, RENAME TO "u""#, true, false),
            ("RENAME KEY a TO b", false, false),
            ("EXCHANGE PARTITION p WITH TABLE u", false, true),
            ("CONVERT PARTITION p TO TABLE u", false, true),
        ] {
            let ddl = summary(&format!("ALTER TABLE t {clause}"));
            let is_renamed = matches!(ddl.effect, Effect::Alter { renames: true, .. });
            assert_eq!((is_renamed, ddl.changes_rows), (renames, changes_rows), "{clause}");
        }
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
            assert_eq!(summary(&sql).adds_cascade, cascades, "{sql}");
        }
    }
}
