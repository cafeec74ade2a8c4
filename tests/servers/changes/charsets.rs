//! Character sets in rows and statements, compared with the server's own conversion.

use std::collections::HashMap;

use mysql_async::prelude::Queryable;
use plimsoll::changes::decode_legacy;
use serde_json::{Value, json};

use super::feed::Feed;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, ensure, on_both_flavors, operator, sql};

on_both_flavors! { #[long_on_mysql] text_converts_as_on_the_server }

async fn text_converts_as_on_the_server(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--replicas", "1"]).await?;
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE d"]).await?;
    collations_are_known(&source, flavor).await?;
    conversion_of_rows_is_an_option(&source).await?;
    generated_statements_are_converted(&source).await?;
    let query = "SELECT character_set_name, maxlen FROM information_schema.character_sets \
                 WHERE character_set_name NOT REGEXP '^(utf|ucs2|ascii|binary|latin1)'";
    let sets: Vec<(String, usize)> = sql::rows(&source, query).await?;
    // MariaDB has no gb18030.
    ensure!(sets.len() == 31 + usize::from(flavor == Flavor::Mysql), "{sets:?}");
    let bytes: Vec<String> = (0..=0xff).map(|byte| format!("(X'{byte:02x}')")).collect();
    let insert = format!("INSERT INTO d.bytes VALUES {}", bytes.join(","));
    sql::run(&source, &["CREATE TABLE d.bytes (b BINARY(1))", &insert]).await?;
    let mut feed = Feed::open(&source, &[]).await?;
    for (name, longest) in sets {
        let characters = every_code_converts(&source, &name, longest).await?;
        ddl_is_converted(&source, &mut feed, &name, &characters).await?;
    }
    let latin1 = [(vec![0xe9], "é".to_owned()), (vec![0x80], "€".to_owned())];
    ddl_is_converted(&source, &mut feed, "latin1", &latin1.into()).await?;
    play.end().await
}

/// The numbers that stand for character sets are those of the server.
async fn collations_are_known(source: &Server, flavor: Flavor) -> Result<()> {
    let query = match flavor {
        Flavor::Mariadb => {
            "SELECT id, character_set_name FROM \
             information_schema.collation_character_set_applicability WHERE id IS NOT NULL"
        }
        Flavor::Mysql => "SELECT id, character_set_name FROM information_schema.collations",
    };
    let collations: Vec<(u64, String)> = sql::rows(source, query).await?;
    ensure!(collations.len() > 200, "{} collations", collations.len());
    for (id, name) in collations {
        let known = plimsoll::changes::charset_of_collation(id);
        ensure!(known == Some(name.as_str()), "{id} is {name}, here {known:?}");
    }
    Ok(())
}

/// The first and last value of each byte of some codes.
type Codes = &'static [(u8, u8)];

/// Every single byte, every pair that starts above ASCII, the three-byte codes of EUC-JP, and the four-byte
/// codes of gb18030 for the basic plane and for both ends of the others.
const CODES: &[Codes] = &[
    &[(0, 0xff)],
    &[(0x80, 0xff), (0, 0xff)],
    &[(0x8f, 0x8f), (0xa1, 0xfe), (0xa1, 0xfe)],
    &[(0x81, 0x84), (0x30, 0x39), (0x81, 0xfe), (0x30, 0x39)],
    &[(0x8f, 0x90), (0x30, 0x30), (0x81, 0xfe), (0x30, 0x39)],
    &[(0xe3, 0xe3), (0x32, 0x33), (0x81, 0xfe), (0x30, 0x39)],
];

/// Returns the character of each code that has one.
async fn every_code_converts(
    source: &Server,
    name: &str,
    longest: usize,
) -> Result<HashMap<Vec<u8>, String>> {
    let mut theirs = HashMap::new();
    for codes in CODES.iter().filter(|codes| codes.len() <= longest) {
        let (mut columns, mut tables, mut all) = (Vec::new(), Vec::new(), vec![Vec::new()]);
        for (at, &(first, last)) in codes.iter().enumerate() {
            columns.push(format!("t{at}.b"));
            tables.push(format!(
                "(SELECT b FROM d.bytes WHERE ASCII(b) BETWEEN {first} AND {last}) t{at}"
            ));
            let longer = |code: &Vec<u8>| {
                (first..=last).map(|byte| [&code[..], &[byte]].concat()).collect::<Vec<_>>()
            };
            all = all.iter().flat_map(longer).collect();
        }
        let code = format!("CONCAT({})", columns.join(","));
        let stored = format!("CONVERT({code} USING {name})");
        let query = format!(
            "SELECT {code}, CONVERT({stored} USING utf8mb4) FROM {} \
             WHERE HEX({stored}) = HEX({code}) AND CHAR_LENGTH({stored}) = 1",
            tables.join(",")
        );
        // The server's answer for a code without a character is a question mark or U+FFFD.
        let assigned = |(code, text): &(Vec<u8>, String)| {
            matches!(&code[..], b"?" | b"\x84\x31\xa4\x37")
                || !matches!(text.as_str(), "" | "?" | "\u{fffd}")
        };
        theirs.extend(sql::rows(source, &query).await?.into_iter().filter(assigned));
        for code in all {
            // Several characters: each of them is checked on its own.
            let ours = decode_legacy(name, &code).filter(|text| text.chars().count() == 1);
            let expected = theirs.get(&code);
            ensure!(ours.as_ref() == expected, "{name} {code:02x?}: {ours:?}, not {expected:?}");
        }
    }
    Ok(theirs)
}

/// A statement from a client with this character set has the text that the server stored.
async fn ddl_is_converted(
    source: &Server,
    feed: &mut Feed,
    name: &str,
    characters: &HashMap<Vec<u8>, String>,
) -> Result<()> {
    let mut codes: Vec<&Vec<u8>> = characters.keys().collect();
    codes.retain(|code| characters[*code].chars().all(|one| ('¡'..'\u{d000}').contains(&one)));
    codes.retain(|code| code[..] != *b"\\");
    // First those that end with the byte of a backslash.
    codes.sort_by_key(|code| (!code.ends_with(b"\\"), *code));
    let comment: Vec<u8> = codes.iter().take(20).flat_map(|code| code.to_vec()).collect();
    let mut conn = sql::connect(source).await?;
    conn.query_drop(format!("SET NAMES {name}")).await?;
    conn.query_drop([b"ALTER TABLE d.t COMMENT '", &comment[..], b"'"].concat()).await?;
    conn.disconnect().await?;
    let query = "SELECT table_comment FROM information_schema.tables \
                 WHERE table_schema = 'd' AND table_name = 't'";
    let stored: String = sql::rows(source, query).await?.pop().context("no table")?;
    let lines = feed.read().await?;
    let expected = format!("ALTER TABLE d.t COMMENT '{stored}'");
    ensure!(!stored.is_ascii() && lines[0]["statement"] == expected, "{name}: {stored}: {lines:?}");
    Ok(())
}

/// The servers write some statements, or parts of them, in UTF-8 whatever the client's character set.
async fn generated_statements_are_converted(source: &Server) -> Result<()> {
    let mut feed = Feed::open(source, &[]).await?;
    let mut conn = sql::connect(source).await?;
    conn.query_drop("USE d; SET NAMES cp1251; CREATE TEMPORARY TABLE tmp (a INT)").await?;
    // Each has the letter Д twice.
    for statement in [
        &b"CREATE TABLE selected (a INT COMMENT '\xc4') SELECT 1 AS `\xc4`"[..],
        b"ALTER TABLE tmp ADD `\xc4` INT COMMENT '\xc4'; CREATE TABLE copied LIKE tmp",
        b"CREATE TABLE `\xc4` (a CHAR(1) DEFAULT _utf8mb4'\xd0\x94') CHARSET utf8mb4",
        b"CREATE USER '\xc4'@'%', 'a\xc4'@'%'",
        b"GRANT SELECT ON d.`\xc4` TO '\xc4'@'%'",
        b"REVOKE SELECT ON d.`\xc4` FROM '\xc4'@'%'",
        b"CREATE VIEW `v\xc4` AS SELECT '\xc4' AS a",
        b"CREATE PROCEDURE `\xc4`() SELECT '\xc4'",
        b"CREATE TRIGGER `\xc4` BEFORE INSERT ON copied FOR EACH ROW SET @a = '\xc4'",
    ] {
        conn.query_drop(statement).await?;
        let lines = feed.read().await?;
        let text = lines.first().and_then(|line| line["statement"].as_str()).unwrap_or_default();
        ensure!(text.replace(|one: char| one.is_ascii(), "") == "ДД", "{lines:?}");
    }
    Ok(conn.disconnect().await?)
}

async fn conversion_of_rows_is_an_option(source: &Server) -> Result<()> {
    let create = "CREATE TABLE d.t (id INT PRIMARY KEY, j TEXT CHARACTER SET sjis, \
                  e ENUM('a', 'b') CHARACTER SET cp1251, k TEXT CHARACTER SET keybcs2, \
                  s SET('a', 'b') CHARACTER SET binary, unassigned TEXT CHARACTER SET cp1251)";
    sql::run(source, &[create]).await?;
    let unassigned = json!({"base64": "mA==", "charset": "cp1251"});
    let raw = json!({
        "id": 1, "j": {"base64": "lVyBYA==", "charset": "sjis"}, "e": 2,
        "k": {"base64": "eA==", "charset": "keybcs2"}, "s": "3", "unassigned": unassigned,
    });
    let text = json!({"id": 1, "j": "表\u{301c}", "e": "b", "k": "x", "s": "a,b", "unassigned": unassigned});
    let log = source.agent.log.to_string_lossy();
    for (flags, expected) in [
        (&["--convert-charsets=false"][..], raw),
        (&[], text.clone()),
        (&["--convert-charsets"], text),
    ] {
        let mut feed = Feed::open(source, flags).await?;
        let insert = "INSERT INTO d.t VALUES (1, x'955c8160', 'b', 'x', 'a,b', x'98')";
        sql::run(source, &[insert, "DELETE FROM d.t"]).await?;
        let lines = feed.read().await?;
        ensure!(lines[0]["after"] == expected, "tail {flags:?}: {lines:?}");
        let dump = operator::plimsoll(&[&["log", "dump", "--json", &log], flags].concat()).await?;
        let line =
            dump.lines().find(|line| line.contains("\"op\":\"insert\"")).context("no row")?;
        ensure!(serde_json::from_str::<Value>(line)?["after"] == expected, "{flags:?}: {line}");
    }
    Ok(())
}
