//! The labels of ENUM and SET, as SELECT gives them.
//!
//! A server stores them as bytes in the column's character set. It prints them in utf8mb3, with `?` for what that lacks:
//! in SHOW CREATE TABLE, and in a CREATE TABLE that it writes into the binlog itself.

use plimsoll_mysql::changes::Label;
use serde::{Deserialize, Serialize};

use super::encoding::Encoding;
use super::session::Session;
use super::{Column, Kind, LabelDetails, Table, charset};
use crate::snapshot::Blob;
use crate::snapshot::labels::may_hide_characters;

const BINARY: &str = "binary";

/// A label in a statement.
#[derive(Debug, Clone)]
pub enum Written {
    Text(String),
    /// `x'…'` or `b'…'`.
    Bytes(Vec<u8>),
}

/// A label that was read from the server, because SHOW CREATE TABLE may have altered it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLabel {
    pub column: String,
    /// From 0.
    pub position: usize,
    /// In the column's character set.
    pub bytes: Blob,
}

/// Empty unless the column is an ENUM or SET.
pub fn labels_of(column: &Column) -> Vec<Label> {
    let (Kind::Enum(texts) | Kind::Set(texts)) = &column.kind else { return Vec::new() };
    let label = |(at, text): (usize, &String)| match column
        .labels
        .as_ref()
        .map(|details| details.irregular.get(&at))
    {
        Some(Some(Some(bytes))) => Label::Bytes(bytes.0.clone()),
        Some(Some(None)) => Label::Unknown,
        None if may_be_altered(text, "") => Label::Unknown,
        Some(None) | None => Label::Text(text.clone()),
    };
    texts.iter().enumerate().map(label).collect()
}

pub fn has_unknown_labels(table: &Table) -> bool {
    table.columns.iter().any(|column| labels_of(column).contains(&Label::Unknown))
}

fn set(column: &mut Column, at: usize, label: Label) {
    let (Kind::Enum(texts) | Kind::Set(texts)) = &mut column.kind else { return };
    let (Some(text), Some(details)) = (texts.get_mut(at), &mut column.labels) else { return };
    match label {
        Label::Text(exact) => {
            *text = exact;
            details.irregular.remove(&at);
        }
        Label::Bytes(bytes) => {
            "?".clone_into(text);
            details.irregular.insert(at, Some(Blob(bytes)));
        }
        Label::Unknown => drop(details.irregular.insert(at, None)),
    }
}

fn set_all(column: &mut Column, charset: &str, labels: Vec<Label>) {
    column.labels = Some(LabelDetails { charset: charset.to_owned(), ..LabelDetails::default() });
    for (at, label) in labels.into_iter().enumerate() {
        set(column, at, label);
    }
}

/// Makes the labels of an ENUM or SET unknown. What `seal` makes of them is kept for [`reveal_labels`].
pub fn withhold_labels(column: &mut Column, seal: impl FnOnce(Vec<u8>) -> Option<String>) {
    let (Kind::Enum(texts) | Kind::Set(texts)) = &mut column.kind else { return };
    let sealed = serde_json::to_vec(&(&*texts, &column.labels)).ok().and_then(seal);
    texts.fill("?".to_owned());
    let details = column.labels.get_or_insert_default();
    (details.irregular, details.sealed) = ((0..texts.len()).map(|at| (at, None)).collect(), sealed);
}

/// They stay unknown if `unseal` fails.
pub fn reveal_labels(column: &mut Column, unseal: impl FnOnce(String) -> Option<Vec<u8>>) {
    let (Kind::Enum(texts) | Kind::Set(texts)) = &mut column.kind else { return };
    let json = column.labels.as_mut().and_then(|details| details.sealed.take()).and_then(unseal);
    let known: Option<(Vec<String>, Option<LabelDetails>)> =
        json.and_then(|json| serde_json::from_slice(&json).ok());
    if let Some(known) = known {
        (*texts, column.labels) = known;
    }
}

/// Completes a table that was read from SHOW CREATE TABLE.
pub fn restore_labels(table: &mut Table, stored: &[StoredLabel]) {
    for StoredLabel { column, position, bytes } in stored {
        if let Some(column) = table.columns.iter_mut().find(|one| one.name == *column)
            && let Some(details) = &column.labels
        {
            let label = Label::of(&details.charset, &bytes.0);
            set(column, *position, label);
        }
    }
}

/// The labels that `table` lacks and `known` has. Their columns must be the same.
pub fn missing_labels(table: &Table, known: &Table) -> Vec<StoredLabel> {
    let mut missing = Vec::new();
    for (column, known) in table.columns.iter().zip(&known.columns) {
        let Some(details) = &column.labels else { continue };
        let encoding = Encoding::new(&details.charset);
        for (position, pair) in labels_of(column).into_iter().zip(labels_of(known)).enumerate() {
            let bytes = match pair {
                (Label::Unknown, Label::Text(text)) => encoding.bytes(&text),
                (Label::Unknown, Label::Bytes(bytes)) => Some(bytes),
                _ => None,
            };
            let stored =
                |bytes| StoredLabel { column: column.name.clone(), position, bytes: Blob(bytes) };
            missing.extend(bytes.map(stored));
        }
    }
    missing
}

/// Whether SELECT may give something else than this printed text. U+FFFD stands for bytes that could not be converted.
fn may_be_altered(text: &str, charset: &str) -> bool {
    text.contains(char::REPLACEMENT_CHARACTER)
        || text.contains('?') && (charset.is_empty() || may_hide_characters(charset))
}

/// Gives a new column the labels that the server makes of those in the statement.
pub(super) fn define(session: &Session, column: &mut Column, charset: &str, all: &[Written]) {
    let encodings = [session.connection_charset, charset].map(Encoding::new);
    let label = |written: &Written| match written {
        Written::Bytes(bytes) => of_bytes(charset, bytes),
        Written::Text(text) if session.from_show_create => match may_be_altered(text, charset) {
            true => Label::Unknown,
            false => Label::Text(text.clone()),
        },
        Written::Text(text) => {
            let text = if charset == BINARY { text.as_str() } else { text.trim_end_matches(' ') };
            // This holds only if a client wrote the statement.
            let sent = of_text(session, charset, &encodings, text).unwrap_or(Label::Unknown);
            let differs = may_be_altered(text, charset) || sent.text() != Some(text);
            if session.may_be_printed && differs { Label::Unknown } else { sent }
        }
    };
    set_all(column, charset, all.iter().map(label).collect());
}

/// The server fills them up to whole characters, and removes trailing spaces.
fn of_bytes(charset: &str, bytes: &[u8]) -> Label {
    let unit = match charset {
        "utf32" => 4,
        "ucs2" | "utf16" | "utf16le" => 2,
        _ => 1,
    };
    let mut whole = vec![0; bytes.len().next_multiple_of(unit) - bytes.len()];
    whole.extend_from_slice(bytes);
    let space = Encoding::new(charset).bytes(" ").filter(|_| charset != BINARY);
    let mut whole = whole.as_slice();
    while let Some(rest) = space.as_deref().and_then(|space| whole.strip_suffix(space)) {
        whole = rest;
    }
    Label::of(charset, whole)
}

/// A string goes from the client's character set to the connection's, and then to the column's. Nothing is converted
/// from or to `binary`. `None` if the result is not certain.
fn of_text(
    session: &Session,
    charset: &str,
    [connection, own]: &[Encoding<'_>; 2],
    text: &str,
) -> Option<Label> {
    let (client, between) = (session.client_charset, session.connection_charset);
    let is_valid = |letter: char| {
        letter != char::REPLACEMENT_CHARACTER && (client != "utf8mb3" || letter <= '\u{ffff}')
    };
    text.chars().all(is_valid).then_some(())?;
    if between == BINARY {
        return Some(of_bytes(charset, &Encoding::new(client).bytes(text)?));
    }
    if client == BINARY {
        (text.is_ascii() && charset::extends_ascii(between)).then_some(())?;
    }
    let text =
        if between == client { text.to_owned() } else { connection.keep(text, session.mariadb)? };
    Some(match charset {
        BINARY => Label::of(BINARY, &connection.bytes(&text)?),
        _ if charset == between => Label::Text(text),
        _ => Label::Text(own.keep(&text, session.mariadb)?),
    })
}

/// `CONVERT TO CHARACTER SET` keeps the bytes of labels, so their text can change. It leaves binary ones alone.
pub(super) fn convert(column: &mut Column, to: &str) {
    let from = column.labels.as_ref().map_or("", |details| &details.charset).to_owned();
    if from == BINARY || from == to {
        return;
    }
    let encoding = Encoding::new(&from);
    let converted = |label: Label| {
        let bytes = match label {
            Label::Text(text) => encoding.bytes(&text),
            Label::Bytes(bytes) => Some(bytes),
            Label::Unknown => None,
        };
        bytes.map_or(Label::Unknown, |bytes| Label::of(to, &bytes))
    };
    let labels = labels_of(column).into_iter().map(converted).collect();
    set_all(column, to, labels);
}
