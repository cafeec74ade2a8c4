//! Text input: from clients and operators, or from files beside the log.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use plimsoll_node::config::Config;
use plimsoll_node::cut::Cut;
use plimsoll_node::token_list;
use wal::ClusterId;

use crate::cluster::Shipper;
use crate::feed::snapshot::Cursor;
use crate::feed::{ColumnList, Tables};
use crate::log::promise::{decode, encode};
use crate::router::mysql::builtin::{self, Request};
use crate::router::statement::{
    Charset, Destination, Facts, Setting, SqlMode, classify, read_only,
};
use crate::server::Flavor;
use crate::setup::invitations::invitation::Invitation;
use crate::setup::properties::{Property, login, parse};
use crate::setup::url::{AdminUrl, ExternalUrl, PostgresUrl, ServerUrl};
use crate::token::Token;

const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);

/// A token's text or a feed's filter; and the bytes as the content of a token or a snapshot's cursor, with a correct
/// checksum.
pub fn token(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        read_token(text);
        read_list(text);
        if let Ok(cut) = text.parse::<Cut>() {
            assert_eq!(cut.to_string().parse(), Ok(cut));
        }
        drop((text.parse::<Tables>(), text.parse::<ColumnList>(), Cursor::split(text)));
    }
    let cursor = URL_SAFE_NO_PAD.encode([bytes, &crc32fast::hash(bytes).to_be_bytes()].concat());
    drop(Cursor::split(&format!("a.{cursor}")));
    let mut checked = vec![b'a'];
    checked.extend_from_slice(bytes);
    let crc = crc32fast::hash(&checked).to_be_bytes();
    let token = format!("a{}", URL_SAFE_NO_PAD.encode([bytes, &crc].concat()));
    read_token(&token);
    read_list(&format!("b.{token}.{token}"));
}

fn read_list(text: &str) {
    if let Ok(Some(own)) = token_list::entry(text, CLUSTER, &[]) {
        let answer = token_list::updated(Some(text), Some(own)).expect("there is a token");
        assert_eq!(token_list::entry(&answer, CLUSTER, &[]), Ok(Some(own)));
    }
    drop(token_list::updated(Some(text), None));
}

fn read_token(text: &str) {
    match Token::parse(text, CLUSTER) {
        Ok(token) => assert_eq!(token.to_string(), text, "one spelling only"),
        Err(error) => drop((error.code(), error.to_string())),
    }
}

/// An invitation's text; and the bytes as its content, with a right checksum.
pub fn invitation(bytes: &[u8]) {
    let checked = [bytes, &crc32fast::hash(bytes).to_be_bytes()].concat();
    let encoded = format!("plm1_{}", URL_SAFE_NO_PAD.encode(checked));
    for text in [&*String::from_utf8_lossy(bytes), &encoded] {
        if let Ok(invitation) = Invitation::parse(text) {
            assert!(Invitation::parse(&invitation.encode()) == Ok(invitation));
        }
    }
}

/// The file of `--kafka-config`. What is read can be written and read again, and no error repeats a password.
pub fn properties(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop(login(&text));
    if let Err(error) = parse(&format!("sasl.password=hunter2{text}")) {
        assert!(!error.contains("hunter2"), "{error}");
    }
    let escaped = |text: &str| {
        Vec::from_iter(text.encode_utf16().map(|unit| format!("\\u{unit:04x}"))).concat()
    };
    for Property { key, value, .. } in parse(&text).unwrap_or_default() {
        drop(login(&value));
        let again = parse(&format!("{}={}", escaped(&key), escaped(&value)));
        assert_eq!(again, Ok(vec![Property { line: 1, key, value }]));
    }
}

/// The URL of `plimsoll init` and `join`. No error repeats it, because it may hold a password.
pub fn server_url(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop(ServerUrl::parse(&text));
    if let Err(error) = ServerUrl::parse(&format!("mysql://u:hunter2{text}")) {
        assert!(!error.contains("hunter2"), "{error}");
    }
    drop((ExternalUrl::parse(&text), ExternalUrl::parse(&format!("mysql://u@db/{text}"))));
    if let Err(error) = ExternalUrl::parse(&format!("mysql://u:hunter2{text}")) {
        assert!(!error.contains("hunter2"), "{error}");
    }
    drop((PostgresUrl::parse(&text), PostgresUrl::parse(&format!("postgres://u@db/{text}"))));
    drop((AdminUrl::parse(&text), AdminUrl::parse(&format!("postgres://u@{text}"))));
    let with_password = format!("postgres://u:hunter2{text}");
    let errors = [PostgresUrl::parse(&with_password).err(), AdminUrl::parse(&with_password).err()];
    for error in errors.into_iter().flatten() {
        assert!(!error.contains("hunter2"), "{error}");
    }
}

/// A configuration file. Whatever is wrong with it has a code and a text.
pub fn config(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    // Secrets are read from files that the text names: not from a terminal.
    if text.contains("/dev") || text.contains("\\u") || text.contains("\\U") {
        return;
    }
    let variable = |name: &str| (name != "NONE").then(|| "0123456789abcdef-0123456789".to_owned());
    match Config::parse(text, Path::new("/nonexistent/plimsoll.toml"), &variable) {
        Ok(config) => drop(format!("{config:?}")),
        Err(error) => drop((error.code(), error.to_string())),
    }
}

/// SQL as a client sends it or a server logs it; the first byte's bits say how its session reads it.
pub fn statement(bytes: &[u8]) {
    let Some((&bits, sql)) = bytes.split_first() else { return };
    crate::apply::fuzz_statement(bits, sql);
    let is = |bit: u8| bits & 1 << bit != 0;
    let mut facts = Facts::new(if is(0) { Flavor::Mariadb } else { Flavor::Mysql });
    facts.sql_mode = SqlMode { ansi_quotes: is(1), no_backslash_escapes: is(2), foreign: false };
    facts.charset = match (is(3), is(4)) {
        (false, _) => Charset::Utf8,
        (true, false) => Charset::Plain,
        (true, true) => Charset::Shifting,
    };
    match builtin::parse(sql, &facts) {
        Some(Request::Set(set)) => drop(set.bind(&[])),
        Some(Request::Kill(_, id)) => drop(id.bind(&[]).map(|id| builtin::integer(&id))),
        _ => {}
    }
    crate::router::mysql::fuzzing::session_state(sql, &facts);
    read_only::usage(sql, &facts);
    let settings = ["transaction_isolation", "transaction_read_only"].map(|name| Setting {
        name: name.to_owned(),
        sql: sql.to_vec(),
        computed: false,
    });
    read_only::Characteristics::of_session(settings.iter(), &facts);
    let verdict = classify(sql, &facts);
    let after_comment = classify(&[b"/**/\n", sql].concat(), &facts);
    assert_eq!(after_comment, verdict, "a comment changes nothing");
    if let Ok(verdict) = classify(&[b"CALL p();", sql].concat(), &facts) {
        assert!(
            matches!(verdict.destination, Destination::Source { .. }),
            "what follows a write is none less"
        );
    }
}

/// A member's promise as stored on disk; and the bytes as the shipper in a promise, with a correct checksum.
pub fn promise(bytes: &[u8]) {
    let promised = [decode(bytes).ok(), serde_json::from_slice::<Shipper>(bytes).ok()];
    for promised in promised.into_iter().flatten() {
        let written = encode(promised).expect("memory is written to");
        assert_eq!(decode(&written), Ok(promised));
    }
}
