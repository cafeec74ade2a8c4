//! Changes in statement format, and what a server logs for failed and rolled-back work.

use plimsoll::binlog::EventKind as E;

use super::case::{BOTH, Case, MARIADB};

const STATEMENT: &str = "SET SESSION binlog_format = 'STATEMENT'";
const MIXED: &str = "SET SESSION binlog_format = 'MIXED'";

pub const CASES: &[Case] = &[
    Case::applied(
        "AUTO_INCREMENT, LAST_INSERT_ID, RAND and the time",
        BOTH,
        &[
            STATEMENT,
            "CREATE TABLE t (a INT AUTO_INCREMENT PRIMARY KEY, b DOUBLE, c TIMESTAMP(6) NULL, d DATETIME(6))",
            "BEGIN",
            "INSERT INTO t (b) VALUES (0), (0)",
            "ROLLBACK",
            "SET time_zone = '+05:30', auto_increment_increment = 3",
            "BEGIN",
            "INSERT INTO t (b, c, d) VALUES (RAND(), '2020-01-01', NOW(6)), (RAND(), NOW(6), NOW())",
            "INSERT INTO t (b) VALUES (LAST_INSERT_ID()), (CONNECTION_ID()) -- a comment",
            "UPDATE t SET b = 1 WHERE a = 0",
            "COMMIT",
            "UPDATE t SET b = 1 WHERE a = 0",
        ],
    )
    .events(&[E::INTVAR, E::RAND]),
    Case::applied(
        "User variables of every type",
        BOTH,
        &[
            STATEMENT,
            "CREATE TABLE t (v VARBINARY(200))",
            "SET @i = -9223372036854775808, @u = 18446744073709551615, @r = 0.1e0 + 0.2e0, @d = -12.50, \
             @w = CAST(7 AS DECIMAL), @n = NULL, @e = '', @`a``é` = 'it''s \\\\ \\0 👍', @b = X'FF275C', \
             @l = _latin1 X'E9' COLLATE latin1_german2_ci, @s = _sjis X'955C', @x = _utf16 X'00410027'",
            "INSERT INTO t VALUES (@i), (@u), (@r), (@d), (@w / 2), (@n), (@never), (@e), (@`a``é`), (@b)",
            "INSERT INTO t VALUES (HEX(@l)), (COLLATION(@l)), (HEX(@s)), (CHAR_LENGTH(@s)), (HEX(@x)), \
             (CONVERT(@x USING utf8mb4)), (COLLATION(@b)), (@u - 1)",
            "CREATE TABLE c AS SELECT @d AS d, @l AS l, @r AS r, @u AS u, RAND() AS x",
        ],
    )
    .events(&[E::USER_VAR])
    .remark("also before DDL, as in `CREATE TABLE … SELECT`"),
    Case::applied(
        "Statements and row events in one transaction",
        BOTH,
        &[
            MIXED,
            "CREATE TABLE t (a INT AUTO_INCREMENT PRIMARY KEY, b VARCHAR(40) CHARACTER SET utf8mb4)",
            "CREATE TABLE l (b VARCHAR(40) CHARACTER SET utf8mb4)",
            "CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW INSERT INTO l VALUES (NEW.b)",
            "SET NAMES latin1, sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES', foreign_key_checks = 0",
            "BEGIN",
            "INSERT INTO \"t\" VALUES (0, 'é\\') # a comment",
            "INSERT INTO t (b) VALUES (UUID())",
            "UPDATE t SET b = CONCAT(b, 'é') WHERE a = 1",
            "COMMIT",
            "-- new session",
            "INSERT INTO t (b) VALUES ('é')",
        ],
    )
    .remark("`binlog_format=MIXED`. Triggers run for the statements and not for the row events"),
    Case::applied(
        "Stored functions in SELECT and DO",
        BOTH,
        &[
            STATEMENT,
            "CREATE TABLE t (a INT AUTO_INCREMENT PRIMARY KEY, b INT)",
            "CREATE FUNCTION f(x INT) RETURNS INT DETERMINISTIC BEGIN INSERT INTO t (b) VALUES (x + @y); RETURN x; END",
            "CREATE PROCEDURE p() BEGIN DECLARE x INT DEFAULT 9; INSERT INTO t (b) VALUES (x); END",
            "SET @y = 10",
            "SELECT f(1)",
            "DO f(2)",
            "CALL p()",
        ],
    ),
    Case::applied(
        "Triggers, functions and views whose definers are subject to read_only",
        BOTH,
        &[
            "CREATE USER c_first, c_second@localhost, c_third",
            "ALTER USER c_third ACCOUNT LOCK",
            "GRANT SELECT, INSERT, TRIGGER, EXECUTE ON *.* TO c_first, c_second@localhost, c_third",
            "CREATE TABLE m (a INT) ENGINE=MyISAM",
            "CREATE TABLE n (who VARCHAR(99)) ENGINE=MyISAM",
            "CREATE TABLE t (a INT)",
            "CREATE TABLE l (id INT AUTO_INCREMENT PRIMARY KEY, who VARCHAR(99))",
            "CREATE PROCEDURE p() SQL SECURITY INVOKER INSERT INTO l (who) VALUES (CURRENT_USER())",
            "CREATE FUNCTION i() RETURNS INT DETERMINISTIC SQL SECURITY INVOKER BEGIN CALL p(); RETURN 1; END",
            "CREATE DEFINER = c_third FUNCTION f() RETURNS INT DETERMINISTIC RETURN i()",
            "CREATE DEFINER = c_first VIEW v AS SELECT i() AS a",
            "CREATE DEFINER = c_first TRIGGER g AFTER INSERT ON m FOR EACH ROW INSERT INTO n VALUES (CURRENT_USER())",
            "CREATE DEFINER = c_second@localhost TRIGGER h AFTER INSERT ON t FOR EACH ROW CALL p()",
            STATEMENT,
            "INSERT INTO m VALUES (1), (2)",
            "INSERT INTO t VALUES (3)",
            "DO f()",
            "INSERT INTO t SELECT a FROM v",
            "XA START 'definer'",
            "INSERT INTO t VALUES (4)",
            "XA END 'definer'",
            "XA PREPARE 'definer'",
            "XA COMMIT 'definer'",
        ],
    )
    .remark("the agent [grants the privilege for a moment](../operate/security.md#definers)"),
    Case::applied(
        "LOAD DATA in statement format",
        BOTH,
        &[
            "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, a TEXT)",
            "CREATE TABLE k (a INT PRIMARY KEY, b INT)",
            "CREATE TABLE f (a TEXT)",
            "INSERT INTO f VALUES (REPEAT('x', 60000)), (REPEAT('y', 60000)), (REPEAT('z', 60000))",
            "INSERT INTO f SELECT x.a FROM f x, f y, f z",
            "SELECT * FROM f INTO OUTFILE '../plimsoll_large.txt'",
            "SELECT 1, 2 UNION SELECT 2, 3 INTO OUTFILE '../plimsoll_small.txt'",
            STATEMENT,
            "LOAD DATA INFILE '../plimsoll_large.txt' INTO TABLE t (a)",
            "INSERT INTO k VALUES (1, 0)",
            "LOAD DATA INFILE '../plimsoll_small.txt' IGNORE INTO TABLE k",
            "SET @more = 5",
            "LOAD DATA INFILE '../plimsoll_small.txt' REPLACE INTO TABLE k (@a, b) SET a = @a * 2, b = b + @more",
        ],
    )
    .events(&[E::BEGIN_LOAD_QUERY, E::APPEND_BLOCK, E::EXECUTE_LOAD_QUERY])
    .remark("as `LOAD DATA LOCAL`; see [statement format](../engines/mysql.md#statement-format)"),
    Case::applied(
        "LOAD DATA that fails at its first row",
        BOTH,
        &[
            "CREATE TABLE m (a INT PRIMARY KEY) ENGINE=MyISAM",
            "INSERT INTO m VALUES (1)",
            "SELECT 1 INTO OUTFILE '../plimsoll_duplicate.txt'",
            STATEMENT,
            "-- fails 1062: LOAD DATA INFILE '../plimsoll_duplicate.txt' INTO TABLE m",
        ],
    )
    .events(&[E::DELETE_FILE]),
    Case::applied(
        "LOAD DATA that fails halfway on MyISAM",
        BOTH,
        &[
            "CREATE TABLE m (a INT PRIMARY KEY, b INT) ENGINE=MyISAM",
            "CREATE TABLE n (a INT, b TINYINT) ENGINE=MyISAM",
            "CREATE TABLE l (a INT) ENGINE=MyISAM",
            "CREATE TRIGGER g BEFORE INSERT ON m FOR EACH ROW INSERT INTO l VALUES (NEW.a)",
            "CREATE TRIGGER h BEFORE DELETE ON m FOR EACH ROW INSERT INTO l VALUES (-OLD.a)",
            "SELECT 1, 1 UNION SELECT 2, 2 UNION SELECT 1, 300 UNION SELECT 4, 4 \
             INTO OUTFILE '../plimsoll_halfway.txt'",
            STATEMENT,
            "-- fails 1062: LOAD DATA INFILE '../plimsoll_halfway.txt' INTO TABLE m",
            "DELETE FROM m WHERE a = 2",
            "SET sql_mode = 'STRICT_ALL_TABLES'",
            "-- fails 1264: LOAD DATA INFILE '../plimsoll_halfway.txt' INTO TABLE n",
        ],
    )
    .remark("it stops at the same row on the replica"),
    Case::applied(
        "Temporary tables in statement format",
        BOTH,
        &[
            STATEMENT,
            "CREATE TABLE t (a INT)",
            "CREATE TABLE r (a INT)",
            "CREATE TEMPORARY TABLE t (a INT) ENGINE=MyISAM",
            "INSERT INTO t VALUES (1), (2)",
            "CREATE TEMPORARY TABLE IF NOT EXISTS t (a INT)",
            "CREATE TEMPORARY TABLE u AS SELECT a + 10 AS a FROM t",
            "ALTER TABLE u ADD b INT, RENAME TO v",
            "INSERT INTO r SELECT a FROM v",
            "CREATE TABLE c LIKE v",
            "TRUNCATE TABLE v",
            "INSERT INTO r SELECT COUNT(*) FROM v",
            "DROP TABLE v",
            "-- new session",
            STATEMENT,
            "INSERT INTO t VALUES (3)",
        ],
    )
    .remark("each source connection has its own. They are lost when the replica's agent or server restarts"),
    Case::applied(
        "Large and XA transactions in statement format",
        BOTH,
        &[
            MIXED,
            "CREATE TABLE t (a INT PRIMARY KEY, b LONGTEXT)",
            "SET @v = REPEAT('''', 700000)",
            "BEGIN",
            "INSERT INTO t VALUES (1, CONCAT(UUID(), @v, @v))",
            "INSERT INTO t VALUES (2, @v)",
            "INSERT INTO t VALUES (3, @v)",
            "UPDATE t SET a = a + 10 WHERE a = 1",
            "COMMIT",
            STATEMENT,
            "XA START 'kept'",
            "UPDATE t SET b = CONCAT('x', a) WHERE a = 2",
            "XA END 'kept'",
            "XA PREPARE 'kept'",
            "-- settle",
            "XA COMMIT 'kept'",
            "XA START 'undone'",
            "DELETE FROM t",
            "XA END 'undone'",
            "XA PREPARE 'undone'",
            "XA ROLLBACK 'undone'",
        ],
    ),
    Case::applied(
        "Compressed statements",
        MARIADB,
        &[
            STATEMENT,
            "CREATE TABLE t (a INT AUTO_INCREMENT PRIMARY KEY, b TEXT)",
            "SET GLOBAL log_bin_compress = 1, GLOBAL log_bin_compress_min_len = 10",
            "INSERT INTO t (b) VALUES (RAND())",
            "SET GLOBAL log_bin_compress = 0, GLOBAL log_bin_compress_min_len = DEFAULT",
        ],
    )
    .events(&[E::QUERY_COMPRESSED])
    .remark("MySQL compresses no transaction that has statements"),
    Case::applied(
        "A statement that fails halfway on MyISAM",
        BOTH,
        &[
            "CREATE TABLE m (a INT PRIMARY KEY, b INT) ENGINE=MyISAM",
            "-- fails 1062: INSERT INTO m VALUES (1, 0), (2, 0), (1, 0), (3, 0)",
            STATEMENT,
            "-- fails 1062: INSERT INTO m VALUES (4, 0), (1, 0), (5, 0)",
            "UPDATE m SET b = b + 1",
        ],
    )
    .remark("in statement format it must fail with the same error on the replica"),
    Case::applied(
        "ROLLBACK after a temporary table",
        BOTH,
        &[
            "CREATE TABLE t (a INT PRIMARY KEY, b LONGTEXT)",
            "BEGIN",
            "INSERT INTO t VALUES (1, '')",
            "CREATE TEMPORARY TABLE s (a INT)",
            "ROLLBACK",
            "BEGIN",
            "INSERT INTO t VALUES (2, REPEAT('x', 1200000)), (3, REPEAT('y', 1200000))",
            "DROP TEMPORARY TABLE s",
            "ROLLBACK",
            "SET NAMES latin1, sql_mode = 'ANSI_QUOTES'",
            "BEGIN",
            "INSERT INTO t VALUES (1, 'kept')",
            "SAVEPOINT `é\"`",
            "INSERT INTO t VALUES (4, '')",
            "CREATE TEMPORARY TABLE s (a INT)",
            "ROLLBACK TO `é\"`",
            "COMMIT",
        ],
    )
    .remark("also `ROLLBACK TO SAVEPOINT`"),
    Case::applied(
        "ROLLBACK after a non-transactional change",
        MARIADB,
        &[
            STATEMENT,
            "CREATE TABLE t (a INT PRIMARY KEY)",
            "CREATE TABLE m (a INT) ENGINE=Aria",
            "BEGIN",
            "INSERT INTO t VALUES (1), (2)",
            "INSERT INTO m SELECT a FROM t",
            "ROLLBACK",
        ],
    ),
    Case::applied(
        "A failed CREATE OR REPLACE TABLE … SELECT",
        MARIADB,
        &[
            "CREATE TABLE t (a INT)",
            "-- fails 1062: CREATE OR REPLACE TABLE t (a INT PRIMARY KEY) SELECT 1 AS a UNION ALL SELECT 1",
        ],
    )
    .remark("the server drops the old table"),
    Case::applied(
        "Sequences in mixed format",
        MARIADB,
        &[
            MIXED,
            "CREATE SEQUENCE s CACHE 2",
            "CREATE TABLE t (a INT PRIMARY KEY)",
            "BEGIN",
            "INSERT INTO t VALUES (NEXTVAL(s)), (NEXTVAL(s)), (NEXTVAL(s))",
            "ROLLBACK",
            "INSERT INTO t VALUES (NEXTVAL(s)), (NEXTVAL(s))",
            "-- new session",
            STATEMENT,
            "INSERT INTO t SELECT next_not_cached_value + 100 FROM s",
        ],
    ),
    Case::applied(
        "Tables with history by transaction number",
        MARIADB,
        &[
            "CREATE TABLE t (x INT, s BIGINT UNSIGNED GENERATED ALWAYS AS ROW START, \
             e BIGINT UNSIGNED GENERATED ALWAYS AS ROW END, PERIOD FOR SYSTEM_TIME (s, e)) \
             WITH SYSTEM VERSIONING ENGINE=InnoDB",
            "INSERT INTO t (x) VALUES (1), (2)",
            "UPDATE t SET x = 3 WHERE x = 2",
            "CREATE TABLE r (x INT)",
            STATEMENT,
            "INSERT INTO r SELECT x FROM t",
            "DROP TABLE t",
        ],
    )
    .remark("MariaDB logs their changes as statements. Each server has its own transaction numbers"),
];
