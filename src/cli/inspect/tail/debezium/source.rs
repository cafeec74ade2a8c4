//! The fields of `source` that come from the transaction.

use memchr::memmem;
use plimsoll_node::wall_clock::Time;
use serde::Deserialize;

use super::times;
use super::value::{MICROS, integer, json, since_epoch};

const INDEX: &[u8] = b",\"index\":";

/// What the lines of a transaction or a snapshot begin with.
#[derive(Deserialize)]
struct Opening<'a> {
    timestamp: &'a str,
    gtid: Option<&'a str>,
    #[serde(default)]
    position: Position,
    commit_time: Option<&'a str>,
    server_id: Option<u32>,
}

#[derive(Default, Deserialize)]
struct Position {
    file: String,
    offset: u64,
}

#[derive(Default)]
pub(super) struct Source {
    /// The last line, up to the value of `index`.
    opening: Vec<u8>,
    /// Up to the value of `row`.
    fields: Vec<u8>,
}

impl Source {
    /// Takes the fields from a line. Returns its rest, from the value of `index` on.
    pub fn read<'a>(&mut self, line: &'a [u8]) -> Option<&'a [u8]> {
        if !self.opening.ends_with(INDEX) || !line.starts_with(&self.opening) {
            let end = memmem::find(line, INDEX)?;
            self.opening.clear();
            self.opening.extend_from_slice(&line[..end]);
            self.opening.push(b'}');
            self.fields.clear();
            serde_json::from_slice::<Opening<'_>>(&self.opening).ok()?.write(&mut self.fields)?;
            self.opening.pop();
            self.opening.extend_from_slice(INDEX);
        }
        line.get(self.opening.len()..)
    }

    /// Appends them, and closes `source`.
    pub fn write(&self, row: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.fields);
        integer(row, out);
        out.extend_from_slice(b",\"thread\":null,\"query\":null}");
    }
}

impl Opening<'_> {
    fn write(&self, out: &mut Vec<u8>) -> Option<()> {
        if let Some(time) = self.commit_time {
            times(since_epoch(time.strip_suffix('Z')?.as_bytes())?, out);
            out.extend_from_slice(b",\"snapshot\":\"false\"");
        } else {
            // The counter follows the clock, unless it was moved ahead (I10). In whole seconds, as MariaDB's commit times
            // are, so that the changes after a snapshot do not seem older.
            let counter: i64 = self.timestamp.split_once('.')?.0.parse().ok()?;
            times(counter.min(Time::now().micros()) / MICROS * MICROS, out);
            out.extend_from_slice(b",\"snapshot\":\"true\"");
        }
        out.extend_from_slice(b",\"sequence\":null,\"server_id\":");
        integer(self.server_id.unwrap_or(0), out);
        out.extend_from_slice(b",\"gtid\":");
        json(&self.gtid, out);
        out.extend_from_slice(b",\"file\":");
        json(&self.position.file, out);
        out.extend_from_slice(b",\"pos\":");
        integer(self.position.offset, out);
        out.extend_from_slice(b",\"row\":");
        Some(())
    }
}
