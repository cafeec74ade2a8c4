//! Data of every kind that seeding must bring, as a server has it before it joins a cluster.

use crate::support::playground::Server;
use crate::support::{Flavor, Result, ensure, sql};

const TABLES: &[&str] = &[
    "SET sql_log_bin=0, NAMES utf8mb4, time_zone='+05:30', sql_mode='NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'",
    "CREATE DATABASE shop COLLATE utf8mb4_unicode_ci",
    "CREATE DATABASE `odd é.``db` CHARACTER SET latin1",
    "USE shop",
    "CREATE TABLE digits (n INT NOT NULL)",
    "INSERT INTO digits VALUES (0),(1),(2),(3),(4),(5),(6),(7),(8),(9)",
    "CREATE VIEW numbers AS SELECT a.n+10*b.n+100*c.n+1000*d.n AS n FROM digits a, digits b, digits c, digits d",
    "CREATE TABLE types (id INT AUTO_INCREMENT PRIMARY KEY, f FLOAT, d DOUBLE, fixed DOUBLE(10,3), amount DECIMAL(65,30), \
     big BIGINT UNSIGNED, bits BIT(64), flag BIT(1), day DATE, at DATETIME(6), stamp TIMESTAMP(3) NULL, span TIME(2), \
     y YEAR, choice ENUM('2','1','','é'), several SET('1','b','c'), doc JSON, bytes VARBINARY(20) DEFAULT 0xFF0027, \
     padded BINARY(4), word VARCHAR(20), latin TEXT CHARACTER SET latin1, wide CHAR(4) CHARACTER SET utf16, \
     japanese VARCHAR(9) CHARACTER SET sjis, place GEOMETRY, twice BIGINT AS (y*2) STORED, \
     thrice BIGINT AS (y*3) VIRTUAL, hidden INT INVISIBLE)",
    "INSERT INTO types (id, f, d, fixed, amount, big, bits, flag, day, at, stamp, span, y, choice, several, doc, bytes, \
     padded, word, latin, wide, japanese, place, hidden) VALUES \
     (0, 1.2345678, 0.1e0+0.2e0, 1234567.891, -1e-30, 18446744073709551615, 0x5C0A09005C4EFF80, 1, '0000-00-00', \
      '2024-02-31 01:02:03.000004', '2024-03-31 02:30:00.123', '-838:59:59', 0, 'invalid', 5, \
      '{\"a\": [1, 2.5, \"😀\\\\n\", null]}', 0x5C4E, 0x0A00, 'NULL', 0xE9805C, 'é\\t', _sjis 0x835C955C, \
      ST_GeomFromText('POINT(10 20)', 4326), 7), \
     (1, 3.402823466e38, 5e-324, 0, 0, 0, 0, 0, '9999-12-31', '0000-00-00', '0000-00-00', '00:00', 2155, 3, '', 'null', \
      '', '', '😀\\r\\n ', '', '', '', ST_GeomFromText('LINESTRING(0 0,1 1)'), NULL), \
     (2, 1e-45, -1.7976931348623157e308, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '1', NULL, NULL, \
      NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
    // Several ranges of the key, and large enough for its indexes to be built after the rows.
    "CREATE TABLE large (id INT AUTO_INCREMENT PRIMARY KEY, k INT, code CHAR(32), filler VARCHAR(200), \
     UNIQUE KEY (code), KEY (k), KEY two (filler(5), k))",
    "INSERT INTO large SELECT n+1, n*7919 % 1000, MD5_OF(n), REPEAT(MD5_OF(n), 6) FROM numbers",
    "CREATE TABLE keyless (n INT, filler TEXT)",
    "INSERT INTO keyless SELECT n DIV 2, REPEAT(MD5_OF(n DIV 2), 2) FROM numbers",
    "CREATE TABLE composite (word VARCHAR(20) CHARACTER SET latin1, at DATETIME, raw VARBINARY(4), \
     PRIMARY KEY (word, at, raw)) PARTITION BY KEY (at) PARTITIONS 3",
    "INSERT INTO composite SELECT CONCAT(ELT(n % 3 + 1, 'a', 'B', 'é'), n % 7), '2020-01-01' + INTERVAL n % 5 DAY, \
     CHAR(n) FROM numbers WHERE n < 2000",
    "CREATE TABLE a_child (id INT PRIMARY KEY, parent INT, CHECK (id > 0), \
     FOREIGN KEY (parent) REFERENCES types (id) ON DELETE CASCADE)",
    "INSERT INTO a_child VALUES (1, 0), (2, NULL)",
    "CREATE TABLE huge_row (id INT PRIMARY KEY, body LONGBLOB)",
    "INSERT INTO huge_row VALUES (1, REPEAT(0x5C0A00FF, 4200000))",
    "CREATE TABLE `odd é.``db`.`a b``;'` (`x,``)` TEXT) COMMENT 'it''s'",
    "INSERT INTO `odd é.``db`.`a b``;'` VALUES (''), (NULL), ('')",
    "CREATE TABLE plain (id INT PRIMARY KEY, body TEXT, FULLTEXT (body)) ENGINE=MyISAM",
    "INSERT INTO plain SELECT n, MD5_OF(n) FROM numbers WHERE n < 5000",
    "CREATE TABLE merged (id INT PRIMARY KEY) ENGINE=MERGE",
    // SHOW CREATE TABLE prints these with question marks.
    "CREATE TABLE moods (one ENUM('😀','why?','it''s 😁') COLLATE utf8mb4_bin, many SET('a','😀'), \
     wide ENUM('😀') CHARACTER SET utf16, word VARCHAR(9) DEFAULT 'x😀', asked CHAR(4) DEFAULT 'why?')",
    "INSERT INTO moods (one, many, wide) VALUES (1, 3, 1), (2, 0, 1), (3, 2, NULL)",
    "CREATE TABLE audit (what VARCHAR(20))",
    "ANALYZE TABLE large, keyless, huge_row",
    "INSERT INTO plimsoll.requests (id, digest, answer) VALUES ('key', '', 'answer')",
];

const PROGRAMS: &[&str] = &[
    "CREATE ROLE reader",
    "GRANT SELECT ON shop.* TO reader",
    "CREATE USER shopper@'%' IDENTIFIED BY 'secret'",
    "GRANT reader TO shopper@'%'",
    "GRANT SELECT ON shop.types TO shopper@'%'",
    "GRANT INSERT (what) ON shop.audit TO shopper@'%'",
    "SET GLOBAL log_bin_trust_function_creators=1",
    "CREATE FUNCTION unsafe(n INT) RETURNS INT RETURN n + 1",
    "SET GLOBAL log_bin_trust_function_creators=0",
    "GRANT EXECUTE ON FUNCTION shop.unsafe TO shopper@'%'",
    "CREATE DEFINER=shopper@'%' VIEW z_inner AS SELECT unsafe(id) AS id, 'é' AS word FROM types",
    "CREATE VIEW a_outer AS SELECT * FROM z_inner",
    "CREATE TRIGGER a_second AFTER INSERT ON a_child FOR EACH ROW INSERT INTO audit VALUES ('second')",
    "CREATE TRIGGER z_first AFTER INSERT ON a_child FOR EACH ROW PRECEDES a_second INSERT INTO audit VALUES ('first')",
    "CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS '2035-01-01 03:00:00' DO DELETE FROM audit",
    "SET sql_mode='ANSI_QUOTES,PIPES_AS_CONCAT', NAMES latin1",
    "CREATE DEFINER=shopper@'%' PROCEDURE \"quoted\"(word TEXT) BEGIN SELECT 'é' || word; SELECT \"n\" FROM digits; END",
    "SET sql_mode='', NAMES utf8mb4",
    "ALTER DATABASE shop COLLATE utf8mb4_bin",
];

const MARIADB: &[&str] = &[
    "SET DEFAULT ROLE reader FOR shopper@'%'",
    "CREATE SEQUENCE tickets START WITH 100 INCREMENT BY 5 CACHE 10",
    "CREATE TABLE addressed (id UUID PRIMARY KEY, ip INET6, ticket INT DEFAULT NEXTVAL(tickets), packed TEXT COMPRESSED)",
    "INSERT INTO addressed (id, ip, packed) SELECT UUID(), '::1', REPEAT('x', 200) FROM numbers WHERE n < 1200",
    "CREATE TABLE versioned (id INT PRIMARY KEY, v INT) WITH SYSTEM VERSIONING",
    "CREATE TABLE declared (v INT, s TIMESTAMP(6) AS ROW START, e TIMESTAMP(6) AS ROW END, \
     PERIOD FOR SYSTEM_TIME (s, e)) WITH SYSTEM VERSIONING",
    "INSERT INTO versioned VALUES (1, 1), (2, 2); UPDATE versioned SET v=3; DELETE FROM versioned WHERE id=2",
    "INSERT INTO declared (v) VALUES (1); UPDATE declared SET v=2",
    "CREATE TABLE aria (id INT) ENGINE=Aria SELECT n AS id FROM digits",
    "SET sql_mode=ORACLE",
    "CREATE PACKAGE pack AS FUNCTION one RETURN INT; END",
    "CREATE PACKAGE BODY pack AS FUNCTION one RETURN INT AS BEGIN RETURN 1; END; END",
];

const MYSQL: &[&str] = &[
    "SET DEFAULT ROLE reader TO shopper@'%'",
    "GRANT BACKUP_ADMIN ON *.* TO shopper@'%'",
    "CREATE TABLE mapped (id INT, place POINT NOT NULL SRID 4326, SPATIAL KEY (place), KEY ((id + 1)))",
    "INSERT INTO mapped VALUES (1, ST_GeomFromText('POINT(10 20)', 4326))",
    // Their text parses to other types or values.
    "CREATE TABLE documents (id INT PRIMARY KEY, v JSON, n JSON, price CHAR(9) AS (v->>'$.price') STORED)",
    "INSERT INTO documents (id, v, n) SELECT 0, JSON_OBJECT('price', 1.10, 'it''s \"é\"\\t', JSON_ARRAY(JSON_ARRAY(day, \
     CAST(5 AS DECIMAL)), JSON_OBJECT('', stamp), CAST('2024-01-02 03:04:05.6' AS DATETIME(1)), TIME'-01:02:03'), \
     'raw', JSON_ARRAY(bytes, bits, flag, CAST(latin AS BINARY)), 'ms', 1700000000000, 'small', CAST(1 AS UNSIGNED)), \
     CAST(1.50 AS JSON) FROM types WHERE id = 0",
    "INSERT INTO documents (id, v, n) SELECT 1, JSON_ARRAY(LEFT(body, 99), body < ''), NULL FROM huge_row",
    "INSERT INTO documents (id, v, n) SELECT n + 2, IF(n % 3, JSON_OBJECT('price', n / 4), '{\"a\": [1]}'), \
     IF(n % 2, JSON_ARRAY(RAND(n), stamp), NULL) FROM numbers, types WHERE n < 700 AND types.id = 0",
    "/*!80030 SET sql_generate_invisible_primary_key=1 */",
    "CREATE TABLE generated_key (v INT)",
    "INSERT INTO generated_key VALUES (5), (5); DELETE FROM generated_key LIMIT 1",
];

/// Creates it outside the binlog.
pub async fn create(server: &Server, flavor: Flavor) -> Result<()> {
    let specific = if flavor == Flavor::Mariadb { MARIADB } else { MYSQL };
    // MySQL 9 has no MD5.
    let portable = |statement: &&str| {
        let hashed = |argument: &str| format!("LEFT(SHA2({argument}, 256), 32)");
        statement.replace("MD5_OF(n)", &hashed("n")).replace("MD5_OF(n DIV 2)", &hashed("n DIV 2"))
    };
    let statements: Vec<String> =
        [TABLES, PROGRAMS, specific].concat().iter().map(portable).collect();
    sql::run(server, &statements.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Compares what `plimsoll verify` does not.
pub async fn check_rest(source: &Server, replica: &Server, flavor: Flavor) -> Result<()> {
    let mut queries = vec![
        "SHOW GRANTS FOR shopper@'%'",
        "SHOW GRANTS FOR reader",
        "SELECT answer FROM plimsoll.requests",
        "SELECT CONCAT_WS(' ', ROUTINE_NAME, CHARACTER_SET_CLIENT, DATABASE_COLLATION) \
         FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA='shop' ORDER BY 1",
        "SELECT CONCAT_WS(' ', STARTS, TIME_ZONE) FROM information_schema.EVENTS",
        "SELECT CONCAT(choice + 0) FROM shop.types ORDER BY id",
        "SELECT word FROM shop.a_outer",
        "SELECT CONCAT_WS(' ', HEX(one), HEX(many), HEX(wide), HEX(DEFAULT(word)), DEFAULT(asked)) FROM shop.moods",
        "SELECT CONCAT(@@local_infile, @@log_bin_trust_function_creators)",
    ];
    if flavor == Flavor::Mariadb {
        queries.push("SELECT CONCAT_WS(' ', id, v, row_start, row_end) FROM shop.versioned FOR SYSTEM_TIME ALL ORDER BY 1");
    } else {
        queries.push(
            "SELECT CONCAT_WS(' ', id, JSON_TYPE(node), node) FROM shop.documents, JSON_TABLE(JSON_EXTRACT(\
             JSON_ARRAY(v, n), '$**.*', '$**[*]'), '$[*]' COLUMNS (node JSON PATH '$')) nodes ORDER BY 1",
        );
    }
    for query in queries {
        let (ours, theirs) =
            (sql::rows::<String>(source, query).await?, sql::rows::<String>(replica, query).await?);
        ensure!(
            !ours.is_empty() && ours == theirs,
            "{query}: {ours:?}, but {} has {theirs:?}",
            replica.name
        );
    }
    let status =
        sql::rows::<String>(replica, "SELECT STATUS FROM information_schema.EVENTS").await?;
    ensure!(status[0].ends_with("SIDE_DISABLED"), "the event is {status:?} at a replica");
    let shopper =
        Server { user: "shopper".to_owned(), password: "secret".to_owned(), ..replica.clone() };
    ensure!(
        sql::number(&shopper, "SELECT COUNT(*) FROM shop.digits").await? == 10,
        "by the default role"
    );
    Ok(())
}
