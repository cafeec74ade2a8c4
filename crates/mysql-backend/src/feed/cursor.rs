//! How far a resumable snapshot has got, and the token that carries it (`schemas/token.md`).
//!
//! Tables are read in the order of their names. The reader has the tables before the cursor's, and that table's rows up
//! to a key, all as of the token's position.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use plimsoll_node::token::Token;
use serde::{Deserialize, Serialize};

use crate::catalog::TableName;
use crate::feed::Tables;

/// The coordinator stores a token for each of 100 consumers, and sends them to every agent.
const TEXT_MAX: usize = 2000;

/// The state of an unfinished snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// A checksum of the table filters, on which its meaning depends.
    filters: u32,
    /// It reads all selected tables, and not only those of `snapshot_tables`.
    pub(super) reads_all: bool,
    /// The first table that is not complete. Empty names come before all others.
    pub(super) table: TableName,
    /// The integer key of its last delivered row, or nothing.
    pub(super) key: Vec<i128>,
}

/// What a destination may have of the snapshot that follows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Attempt {
    /// Nothing, or there is no destination.
    #[default]
    Plain,
    /// Nothing. The reader stores this token once its index is durable, and before it delivers a row.
    First(String),
    /// Any of its rows, from an earlier attempt.
    Resumed,
}

fn checksum(tables: &Tables, added: Option<&Tables>) -> u32 {
    let text = |tables: &Tables| {
        let mut entries: Vec<_> = tables.0.iter().map(|entry| entry.text()).collect();
        entries.extend(tables.1.iter().map(|entry| format!("-{}", entry.text())));
        entries.sort();
        entries.join(",")
    };
    crc32fast::hash(format!("{}\0{}", text(tables), added.map(text).unwrap_or_default()).as_bytes())
}

impl Cursor {
    /// Before the first table.
    pub fn new(tables: &Tables, added: Option<&Tables>, reads_all: bool) -> Cursor {
        Cursor {
            filters: checksum(tables, added),
            reads_all,
            table: TableName::default(),
            key: Vec::new(),
        }
    }

    /// Whether it was made for these filters.
    pub fn fits(&self, tables: &Tables, added: Option<&Tables>) -> bool {
        self.filters == checksum(tables, added)
    }

    pub fn has_filters_of(&self, other: &Cursor) -> bool {
        self.filters == other.filters
    }

    /// The text of `token`, followed by the cursor.
    pub fn token(&self, token: &Token) -> String {
        let mut bytes = serde_json::to_vec(self).expect("plain data, written to memory");
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        format!("{token}.{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Splits a token into the text of its position and its cursor, if it has one.
    ///
    /// # Errors
    /// The cursor is corrupt.
    pub fn split(text: &str) -> Result<(&str, Option<Cursor>), &'static str> {
        let parts = text.split_once('.').filter(|_| !plimsoll_node::token_list::is_list(text));
        let Some((position, rest)) = parts else { return Ok((text, None)) };
        let read = || {
            let bytes =
                URL_SAFE_NO_PAD.decode(Some(rest).filter(|it| it.len() <= TEXT_MAX)?).ok()?;
            let (json, crc) = bytes.split_last_chunk()?;
            (crc32fast::hash(json) == u32::from_be_bytes(*crc))
                .then(|| serde_json::from_slice(json).ok())?
        };
        let cursor =
            read().ok_or("this snapshot token is damaged: pass it exactly as the feed gave it")?;
        Ok((position, Some(cursor)))
    }

    /// Moves back to the start of `table`, unless it is before that already.
    pub(super) fn rewind(&mut self, table: &TableName) {
        if *table <= self.table {
            (self.table, self.key) = (table.clone(), Vec::new());
        }
    }
}

#[cfg(test)]
mod tests {
    use wal::{ClusterId, Epoch, Timestamp};

    use super::*;

    #[test]
    fn the_longest_token_is_read_back_and_a_damaged_one_is_not() {
        let timestamp = Timestamp::new(7, 1).unwrap();
        let token =
            Token { cluster: ClusterId::from_bytes([7; 16]), epoch: Epoch::FIRST, timestamp };
        let tables = "d.a,d.b".parse().unwrap();
        let mut cursor = Cursor::new(&tables, None, true);
        (cursor.table, cursor.key) =
            (("\u{1}".repeat(64), "語".repeat(64)), vec![u64::MAX.into(); 32]);
        let text = cursor.token(&token);
        assert_eq!(Cursor::split(&text), Ok((&*token.to_string(), Some(cursor.clone()))));
        assert!(Cursor::split(&text[..text.len() - 4]).is_err());
        assert!(
            cursor.fits(&"d.b,d.a".parse().unwrap(), None) && !cursor.fits(&tables, Some(&tables))
        );
    }
}
