//! Default databases, character sets, session settings, and DDL that fails partway.

use super::*;

const BOTH: &[&[u8]] = &[
    b"CREATE DATABASE a",
    b"CREATE DATABASE b CHARACTER SET latin1",
    b"USE b",
    b"ALTER DATABASE CHARACTER SET cp1251",
    b"USE a",
    b"CREATE TABLE kept (id INT PRIMARY KEY, --\tused to select rows\n v INT) # select",
    "CREATE TABLE emoji (a CHAR(1) DEFAULT \"👍\", b CHAR(1) DEFAULT '👍') CHARSET utf8mb4"
        .as_bytes(),
    b"CREATE FUNCTION f(role INT) RETURNS INT DETERMINISTIC RETURN role",
    b"CREATE PROCEDURE body() BEGIN DO 1; DO ';'; END",
    b"CREATE TRIGGER body BEFORE INSERT ON kept FOR EACH ROW BEGIN DO 1; DO 2; END",
    b"CREATE EVENT body ON SCHEDULE EVERY 1 DAY DO BEGIN DO 1; DO 2; END",
    b"CREATE TABLE a.select (event INT) /*!999999 SELECT 1 */",
    // The second byte of these characters is a backslash.
    b"SET NAMES sjis",
    b"CREATE TABLE `\x95\\` (a INT COMMENT '\x95\\', b INT COMMENT 'select')",
    b"SET NAMES gbk",
    b"CREATE TABLE gbk (a INT COMMENT '\xbf\\', b INT COMMENT 'select')",
    b"SET NAMES latin1",
    b"CREATE EVENT `\xe9` ON SCHEDULE EVERY 1 DAY DO SET @a = '\xe9'",
    b"ALTER EVENT `\xe9` COMMENT '\xe9'",
    b"ALTER DEFINER = CURRENT_USER() EVENT `\xe9` ENABLE",
    b"CREATE PROCEDURE latin() BEGIN DO '\xe9'; DO 2; END",
    b"SET NAMES binary",
    b"CREATE TABLE bytes (a VARBINARY(2) DEFAULT '\xc3\xa9')",
    b"SET NAMES utf8mb4, sql_mode = 'NO_BACKSLASH_ESCAPES,ANSI_QUOTES'",
    b"CREATE TABLE \"modes\" (a INT COMMENT '\\', b INT COMMENT 'select')",
    b"SET sql_mode = DEFAULT, innodb_strict_mode = 0",
    b"CREATE TABLE lax (a INT) ROW_FORMAT=COMPACT KEY_BLOCK_SIZE=4",
    b"SET GLOBAL log_bin_trust_function_creators = 1",
    b"CREATE FUNCTION untrusted() RETURNS INT RETURN RAND()",
    b"CREATE TABLE first (a INT) ENGINE=MyISAM",
    // Several chunks, as a dump has them.
    b"CREATE TABLE large (a MEDIUMTEXT) ENGINE=MyISAM",
    b"INSERT INTO large SELECT REPEAT('x', 900000) FROM (SELECT 1 UNION SELECT 2 UNION SELECT 3) n",
    b"!DROP TABLE first, missing",
    b"CREATE VIEW v AS SELECT CURRENT_USER() IS NULL AS u",
    b"CREATE OR REPLACE VIEW v AS SELECT id FROM kept",
    b"!DROP VIEW v, missing",
];

const MARIADB: &[&[u8]] = &[
    b"CREATE TABLE checked (a INT)",
    b"INSERT INTO checked VALUES (-1)",
    b"SET check_constraint_checks = 0",
    b"ALTER TABLE checked ADD CHECK (a > 0)",
    b"SET check_constraint_checks = 1",
    b"SET STATEMENT lock_wait_timeout = 5 FOR ALTER EVENT plain RENAME TO renamed",
];

const MYSQL: &[&[u8]] = &[
    b"CREATE TABLESPACE space",
    b"DROP TABLESPACE space",
    b"DROP SPATIAL REFERENCE SYSTEM 2000",
    b"SET sql_generate_invisible_primary_key = 1",
    b"CREATE TABLE generated_key (a INT)",
    b"SET sql_generate_invisible_primary_key = 0",
    b"/*!80400 SET restrict_fk_on_non_standard_key = 0 */",
    b"CREATE TABLE loose (id INT PRIMARY KEY, a INT, b INT, KEY (a), FOREIGN KEY (b) REFERENCES loose (a))",
];

pub async fn check(play: &Playground, flavor: Flavor) -> Result<()> {
    let source = play.source()?;
    let mut conn = sql::connect(&source).await?;
    run(&mut conn, BOTH).await?;
    if flavor == Flavor::Mariadb {
        run(&mut conn, &["CREATE EVENT plain ON SCHEDULE EVERY 1 DAY DO DO 1"]).await?;
        run(&mut conn, MARIADB).await?;
    } else {
        run(&mut conn, MYSQL).await?;
    }

    // Each statement follows one in database `a`, which must not leak into it.
    let (mut none, mut dropped) = (sql::connect(&source).await?, sql::connect(&source).await?);
    run(&mut dropped, &["CREATE DATABASE gone", "USE gone"]).await?;
    run(&mut conn, &["DROP DATABASE gone", "CREATE USER star", "CREATE TABLE t1 (a INT)"]).await?;
    run(&mut none, &["DROP FUNCTION IF EXISTS f"]).await?;
    run(&mut conn, &["CREATE TABLE t2 (a INT)"]).await?;
    run(&mut dropped, &["GRANT INSERT, DELETE ON * TO star", "REVOKE DELETE ON * FROM star"])
        .await?;
    run(&mut dropped, &["DROP TABLE IF EXISTS kept"]).await?;

    same(
        play,
        &[
            "SHOW GRANTS FOR star",
            "SELECT SCHEMA_NAME, DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA",
            "SELECT EVENT_NAME, DEFINER, EVENT_COMMENT, CHARACTER_SET_CLIENT FROM information_schema.EVENTS",
        ],
    )
    .await?;
    for replica in play.replicas()? {
        let enabled = "SELECT COUNT(*) FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'";
        ensure!(sql::number(&replica, enabled).await? == 0, "{} has enabled events", replica.name);
        ensure!(sql::number(&replica, "SELECT @@log_bin_trust_function_creators").await? == 0);
    }
    compare::all_equal(play).await?;
    run(&mut conn, &["DROP DATABASE a"]).await
}

/// The statement is parsed under one `sql_mode` and logged with another, under which its comment ends early.
pub async fn a_string_never_runs_as_a_statement(play: &Playground) -> Result<()> {
    let prepared = [
        r#"SET @text = "CREATE TABLE g.k (a INT) COMMENT 'x\\'; CREATE DATABASE extra; -- '""#,
        "PREPARE s FROM @text",
        "SET sql_mode = 'NO_BACKSLASH_ESCAPES'",
        "EXECUTE s",
    ];
    sql::run(&play.source()?, &prepared).await?;
    let stop = caught_up(play).await.err().context("the replicas follow")?.to_string();
    ensure!(stop.contains("not one valid statement"), "{stop}");
    for replica in play.replicas()? {
        ensure!(
            lines(&replica, "SHOW DATABASES LIKE 'extra'").await?.is_empty(),
            "{}",
            replica.name
        );
    }
    Ok(())
}
