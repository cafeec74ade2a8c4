//! Legacy character sets, compared with the server's own conversion.

use std::collections::HashMap;
use std::process::Stdio;

use plimsoll::changes::decode_legacy;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::support::operator::{self, SOON};
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Family, Playground, Result, compare, ensure, on_both_families, sql};

on_both_families!(every_code_converts_as_on_the_server, conversion_is_an_option);

/// Every single byte, every pair that starts above ASCII, and the three-byte codes of EUC-JP.
fn codes() -> Vec<Vec<u8>> {
    let pairs = (0x80..=0xff).flat_map(|lead| (0..=0xff).map(move |trail| vec![lead, trail]));
    let triples = (0xa1..=0xfe).flat_map(|a| (0xa1..=0xfe).map(move |b| vec![0x8f, a, b]));
    (0..=0xff).map(|byte| vec![byte]).chain(pairs).chain(triples).collect()
}

async fn every_code_converts_as_on_the_server(family: Family) -> Result<()> {
    let play = Playground::start_with(family, &["--bare"]).await?;
    let (source, codes) = (play.source()?, codes());
    let literal = |code: &Vec<u8>| format!("({})", plimsoll::server::quote_bytes(code));
    let values: Vec<String> = codes.iter().map(literal).collect();
    let insert = format!("INSERT INTO d.codes VALUES {}", values.join(","));
    let create = "CREATE TABLE d.codes (c VARBINARY(3))";
    sql::run(&source, &["CREATE DATABASE d", create, &insert]).await?;
    let query = "SELECT character_set_name, maxlen FROM information_schema.character_sets";
    let mut sets: Vec<(String, usize)> = sql::rows(&source, query).await?;
    sets.retain(|(name, _)| decode_legacy(name, b"a").is_some());
    // MariaDB has no gb18030.
    ensure!(sets.len() == 22 + usize::from(family == Family::Mysql), "{sets:?}");
    for (name, longest) in sets {
        let stored = format!("CONVERT(c USING {name})");
        let query = format!(
            "SELECT c, CONVERT({stored} USING utf8mb4) FROM d.codes WHERE LENGTH(c) <= {longest} \
             AND HEX({stored}) = HEX(c) AND CHAR_LENGTH({stored}) = 1"
        );
        let theirs: Vec<(Vec<u8>, String)> = sql::rows(&source, &query).await?;
        // The server's answer for a code without a character is a question mark.
        let assigned = |(code, text): &(Vec<u8>, String)| {
            code == b"?" || !matches!(text.as_str(), "?" | "\u{fffd}")
        };
        let theirs: HashMap<_, _> = theirs.into_iter().filter(assigned).collect();
        let mut converted = 0;
        for code in codes.iter().filter(|code| code.len() <= longest) {
            let Some(ours) = decode_legacy(&name, code) else { continue };
            // Several characters: each of them is checked on its own.
            if ours.chars().count() == 1 {
                let expected = theirs.get(code);
                ensure!(expected == Some(&ours), "{name} {code:02x?}: {ours:?}, not {expected:?}");
                converted += 1;
            }
        }
        ensure!(converted * 100 >= theirs.len() * 85, "{name}: {converted} of {}", theirs.len());
    }
    play.end().await
}

/// The first line with a row that `plimsoll tail` prints.
async fn tailed(agent: &str, flags: &[&str]) -> Result<Value> {
    let mut command = Command::new(PLIMSOLL);
    command.args(["tail", "--from", "earliest", "--agent", agent]).args(flags);
    let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    loop {
        let line = tokio::time::timeout(SOON, lines.next_line()).await??.context("tail ended")?;
        if line.contains("\"op\":\"insert\"") {
            return Ok(serde_json::from_str(&line)?);
        }
    }
}

async fn conversion_is_an_option(family: Family) -> Result<()> {
    let play = Playground::start(family).await?;
    let source = play.source()?;
    let create = "CREATE TABLE d.t (id INT PRIMARY KEY, j TEXT CHARACTER SET sjis, \
                  e ENUM('a', 'b') CHARACTER SET cp1251, k TEXT CHARACTER SET keybcs2)";
    let insert = "INSERT INTO d.t VALUES (1, x'955c8160', 'b', 'x')";
    sql::run(&source, &["CREATE DATABASE d", create, insert]).await?;
    compare::caught_up(&play).await?;
    let other = json!({"base64": "eA==", "charset": "keybcs2"});
    let raw = json!({"id": 1, "j": {"base64": "lVyBYA==", "charset": "sjis"}, "e": 2, "k": other});
    let text = json!({"id": 1, "j": "表\u{301c}", "e": "b", "k": other});
    let log = play.dir().join("s1-agent/log");
    for (flags, expected) in [(&[][..], raw), (&["--convert-charsets"], text)] {
        let line = tailed(&source.agent.http, flags).await?;
        ensure!(line["after"] == expected, "tail {flags:?}: {line}");
        let dump = ["log", "dump", "--json", &log.to_string_lossy()].map(str::to_owned);
        let dump: Vec<&str> = dump.iter().map(String::as_str).chain(flags.to_vec()).collect();
        let dump = operator::plimsoll(&dump).await?;
        let line =
            dump.lines().find(|line| line.contains("\"op\":\"insert\"")).context("no row")?;
        ensure!(serde_json::from_str::<Value>(line)?["after"] == expected, "{flags:?}: {line}");
    }
    play.end().await
}
