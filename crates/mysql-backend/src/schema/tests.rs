//! What a server cannot easily be made to log. `tests/servers/postgres_ddl/mod.rs` compares the rest with real servers.

use plimsoll_mysql::binlog::{QueryCharset, StatusVars};
use plimsoll_mysql::changes::Label;
use plimsoll_mysql::changes::Value;

use crate::schema::{
    Doubt, Origin, Outcome, RowDefinition, Schema, Statement, Table, follow, labels_of,
    read_definition,
};

fn statement(text: &str) -> Statement<'_> {
    let session = StatusVars {
        charset: Some(QueryCharset { client: 45, connection: 45, server: 45 }),
        time_zone: Some(b"SYSTEM"),
        ..StatusVars::default()
    };
    Statement { text, database: "d", session, seconds: 86_400, error: 0 }
}

fn run(schema: &mut Schema, text: &str) -> Outcome {
    follow(schema, &statement(text))
}

/// With the tables `t` and `u`.
fn schema() -> Schema {
    let mut schema = Schema::default();
    for text in ["CREATE DATABASE d", "CREATE TABLE t (a INT, UNIQUE (a))", "CREATE TABLE u LIKE t"]
    {
        assert_eq!(run(&mut schema, text).incomplete, None);
    }
    schema
}

fn stale(schema: &Schema) -> Vec<&str> {
    let stale = schema.tables.values().filter(|table| table.why_stale().is_some());
    stale.map(|table| table.name.name.as_str()).collect()
}

#[test]
fn what_is_not_understood_is_copied_again() {
    for (text, tables, incomplete) in [
        ("ALTER TABLE t ADD b HYPERINT", &["t"][..], false),
        ("ALTER TABLE t ADD b INT SPARKLING", &["t"], false),
        ("ALTER TABLE t SHUFFLE (a, b), RENAME TO v", &["v"], false),
        ("ALTER TABLE t DROP INDEX other", &["t"], false),
        ("ALTER TABLE t DROP FOREIGN KEY other", &["t"], false),
        ("ALTER TABLE t DROP CONSTRAINT other", &["t"], false),
        ("ALTER TABLE t DISCARD TABLESPACE", &["t"], false),
        ("ALTER TABLE t ADD b INT REFERENCES u (a)", &["t"], false),
        ("CREATE TABLE v (a INT) SPARKLING", &["v"], false),
        ("CREATE TABLE v LIKE other", &["v"], true),
        ("SHUFFLE d.t, other.u PASSWORD 'secret'", &["t"], true),
        ("ALTER TABLE other ADD a INT", &[], true),
        ("RENAME TABLE other TO v", &[], true),
        ("DROP TABLE IF EXISTS other", &[], false),
        ("ALTER TABLE mysql.user ADD a INT", &[], false),
        ("UPDATE mysql.user SET a = (SELECT a FROM t)", &[], false),
        ("LOAD DATA INFILE 'u' IGNORE INTO TABLE `t` (a)", &["t"], false),
        ("INSERT INTO other VALUES (1)", &["t", "u"], true),
        ("SELECT `d`.`f`()", &["t", "u"], false),
    ] {
        let mut schema = schema();
        let outcome = run(&mut schema, text);
        assert_eq!(
            (&stale(&schema)[..], outcome.incomplete.is_some()),
            (tables, incomplete),
            "{text}"
        );
        assert!(!format!("{outcome:?}").contains("secret"));
    }
}

#[test]
fn only_a_doubt_about_columns_leaves_rows_unreadable() {
    for (text, doubt) in [
        ("DELETE FROM t", Doubt::Rows),
        ("ALTER TABLE t DISCARD TABLESPACE", Doubt::Rows),
        ("ALTER TABLE t ADD b YEAR(2)", Doubt::Rows),
        ("ALTER TABLE t ADD b INT SPARKLING", Doubt::Keys),
        ("ALTER TABLE t SPARKLING, ADD b INT", Doubt::Keys),
        ("ALTER TABLE t DROP INDEX other", Doubt::Keys),
        ("ALTER TABLE t DROP PERIOD FOR p", Doubt::Keys),
        ("CREATE OR REPLACE TABLE t (a INT) SPARKLING", Doubt::Keys),
        ("ALTER TABLE t SPARKLING CHARSET latin1", Doubt::Columns),
        ("ALTER TABLE t ADD b HYPERINT", Doubt::Columns),
        ("ALTER TABLE t DROP other", Doubt::Columns),
    ] {
        let mut schema = schema();
        run(&mut schema, text);
        run(&mut schema, "CREATE TABLE v LIKE t");
        for name in ["t", "v"] {
            let table = &schema.tables[&schema.context.table_name("d", name)];
            assert_eq!((table.stale.is_some(), table.doubt), (true, doubt), "{text}");
            assert_eq!(RowDefinition::of(table, false).is_none(), doubt == Doubt::Columns);
        }
    }
    let released: Table = serde_json::from_str(r#"{"stale":"any reason"}"#).unwrap();
    assert!(released.doubts(Doubt::Columns));
}

/// `tests/servers/external/labels.rs` has the plain forms on real servers.
#[test]
fn default_has_the_meaning_of_the_version() {
    let (old, new, mariadb) = ((false, 50_720), (false, 80_400), (true, 101_114));
    for (server, clauses, charset) in [
        (old, "COLLATE = DEFAULT", "greek"),
        (old, "CHARSET latin2 COLLATE DEFAULT", "greek"),
        (old, "CONVERT TO CHARSET latin2 COLLATE DEFAULT", "latin2"),
        (old, "CONVERT TO CHARSET DEFAULT", ""),
        (new, "CONVERT TO CHARSET DEFAULT", "utf8mb4"),
        (mariadb, "COLLATE = DEFAULT", "latin1"),
        (mariadb, "CHARSET DEFAULT", "greek"),
        (mariadb, "CHARSET latin2 COLLATE DEFAULT", "latin2"),
        (mariadb, "CONVERT TO CHARSET DEFAULT", "greek"),
    ] {
        let mut schema = schema();
        (schema.context.mariadb, schema.context.version) = server;
        run(&mut schema, "CREATE DATABASE e COLLATE greek_bin");
        run(&mut schema, "CREATE TABLE e.t (a CHAR(1)) CHARSET latin1");
        run(&mut schema, &format!("ALTER TABLE e.t {clauses}"));
        let table = &schema.tables[&schema.context.table_name("e", "t")];
        assert_eq!(table.charset, charset, "{clauses} on {server:?}");
        assert_eq!(table.doubts(Doubt::Columns), charset.is_empty());
    }
}

#[test]
fn a_question_mark_is_a_label_unless_a_server_may_have_printed_it() {
    let mut schema = schema();
    let text = |text: &str| Label::Text(text.to_owned());
    let labels = |schema: &Schema, name| {
        labels_of(&schema.tables[&schema.context.table_name("d", name)].columns[0])
    };
    assert!(!run(&mut schema, "CREATE TABLE v (a ENUM('a', 'b?'))").imprecise);
    assert_eq!(labels(&schema, "v"), [text("a"), text("b?")]);
    assert!(run(&mut schema, "CREATE TABLE `w` (\n  `a` enum('a','b?')\n)").imprecise);
    assert_eq!(labels(&schema, "w"), [text("a"), Label::Unknown]);
    let table = &schema.tables[&schema.context.table_name("d", "w")];
    let stored = serde_json::to_string(table).unwrap();
    assert_eq!(&serde_json::from_str::<Table>(&stored).unwrap(), table);
    let released = r#"{"columns":[{"name":"a","kind":{"enum":["a","b?"]},"nullable":true,
        "auto_increment":false,"generated":null,"default":null,"on_update_now":false}]}"#;
    let released: Table = serde_json::from_str(released).unwrap();
    assert_eq!(labels_of(&released.columns[0]), [text("a"), Label::Unknown]);
}

#[test]
fn a_statement_that_failed_is_not_carried_out() {
    let mut schema = schema();
    let outcome = follow(&mut schema, &Statement { error: 1317, ..statement("DROP TABLE t") });
    assert_eq!(stale(&schema), ["t"]);
    assert!(outcome.incomplete.is_some());
}

#[test]
fn a_stale_table_stays_stale() {
    let mut schema = schema();
    for text in [
        "DELETE FROM t",
        "TRUNCATE t",
        "ALTER TABLE t ADD b INT",
        "RENAME TABLE t TO v",
        "CREATE TABLE w LIKE v",
    ] {
        run(&mut schema, text);
    }
    assert_eq!(stale(&schema), ["v", "w"]);
    run(&mut schema, "DROP TABLE v, w");
    assert_eq!(schema.tables.len(), 1);
}

#[test]
fn local_time_needs_the_offset_of_the_system_time_zone() {
    let mut schema = schema();
    let filled = |outcome: Outcome| outcome.changes[0].origins.last().cloned();
    let text = |text: &str| Some(Origin::Filled(Value::text(text)));
    let timestamp = run(&mut schema, "ALTER TABLE t ADD b TIMESTAMP DEFAULT NOW()");
    assert_eq!(filled(timestamp), text("1970-01-02T00:00:00Z"));
    assert_eq!(filled(run(&mut schema, "ALTER TABLE t ADD c DATETIME DEFAULT NOW()")), None);
    assert_eq!(stale(&schema), ["t"]);
    schema.context.system_utc_offset = Some(-3600);
    let datetime = run(&mut schema, "ALTER TABLE u ADD c DATETIME DEFAULT NOW()");
    assert_eq!(filled(datetime), text("1970-01-01T23:00:00"));
}

#[test]
fn names_may_ignore_case() {
    let mut schema = schema();
    schema.context.lower_case_names = true;
    let outcome = run(&mut schema, "RENAME TABLE D.T TO Other");
    assert_eq!(outcome.changes[0].after.as_ref().unwrap().name.to_string(), "d.other");
}

#[test]
fn programs_are_recorded() {
    let mut schema = schema();
    run(&mut schema, "CREATE DEFINER=`a`@`%` FUNCTION `d`.`Next`() RETURNS INT RETURN 1");
    assert!(schema.context.functions.contains("next") && !schema.context.programs_set_savepoints);
    run(&mut schema, "CREATE DEFINER=`a`@`%` PROCEDURE p() savepoint s");
    assert!(schema.context.programs_set_savepoints);
}

#[test]
fn a_definition_may_have_unknown_options_and_invalid_bytes() {
    let context = schema().context;
    let read = |sql: &[u8]| read_definition(&context, context.table_name("d", "t"), sql);
    let table =
        read(b"CREATE TABLE `t` (`a` blob DEFAULT '\xff' NEW (1) NOT NULL) CHARSET=latin1 NEW")
            .unwrap();
    assert!(table.stale.is_none() && !table.columns[0].nullable);
    assert_eq!(
        serde_json::from_str::<Table>(&serde_json::to_string(&table).unwrap()).unwrap(),
        table
    );
    assert!(read(b"CREATE TABLE `t` (`a` hyperint)").is_err());
}

#[test]
fn large_input_is_followed() {
    let mut schema = schema();
    let nested = format!("ALTER TABLE t ADD b INT DEFAULT {}1 + 1", "(".repeat(100_000));
    run(&mut schema, &nested);
    assert_eq!(stale(&schema), ["t"]);
    for number in 0..10_000 {
        run(&mut schema, &format!("CREATE TABLE t{number} LIKE u"));
    }
    let pairs: Vec<_> = (0..10_000).map(|number| format!("t{number} TO v{number}")).collect();
    assert_eq!(
        run(&mut schema, &format!("RENAME TABLE {}", pairs.join(","))).changes.len(),
        10_000
    );
}
