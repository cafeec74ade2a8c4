//! Turns the feed's lines into the messages of Debezium's MySQL and MariaDB connectors (`schemas/debezium.md`). Pure,
//! apart from reading the clock.
//!
//! The feed must be opened with `describe_tables=true`. A row's line is not parsed as a whole: its `table` knows the order
//! of its columns, and each `value` is rewritten from the line's bytes. What no message can express is a `refusal`.

mod refusal;
mod source;
mod table;
#[cfg(test)]
mod tests;
mod value;

use std::collections::HashMap;

use memchr::memmem;
use plimsoll_node::wall_clock::Time;

use super::head::{self, Head, malformed};
use super::message::Message;
use crate::explain::Coded;
use source::Source;
use table::Table;
use value::{Place, integer};

/// Tables that were dropped are forgotten with all others.
const TABLES_MAX: usize = 8192;
/// What a value may have more than its line.
const ENVELOPE_BYTES: usize = 256;

pub(super) struct Encoder {
    prefix: String,
    /// By the text of the line's `table`.
    tables: HashMap<Vec<u8>, Table>,
    source: Source,
}

impl Encoder {
    /// `prefix` is Debezium's `topic.prefix`.
    pub fn new(prefix: &str) -> Encoder {
        let (tables, source) = Default::default();
        Encoder { prefix: prefix.to_owned(), tables, source }
    }

    /// Adds the messages of one whole line. Only rows have any.
    ///
    /// # Errors
    /// The messages would be wrong or incomplete, and none is added.
    pub fn encode(&mut self, line: &[u8], out: &mut Vec<Message>) -> Result<(), Coded> {
        let head = Head::read(line).ok_or_else(malformed)?;
        let op = match head.op {
            Some("insert") if head.snapshot => b'r',
            Some("insert") => b'c',
            Some("update") => b'u',
            Some("delete") => b'd',
            _ => return Ok(()),
        };
        let (name, images) = self.split(&head, line).ok_or_else(malformed)?;
        let table = match self.tables.get(name) {
            Some(table) if table.describes(images) => table,
            _ => {
                let table = Table::new(name, images, &self.prefix)?;
                if self.tables.len() >= TABLES_MAX {
                    self.tables.clear();
                }
                &*self.tables.entry(name.to_vec()).insert_entry(table).into_mut()
            }
        };
        let place = if head.snapshot { Place::Snapshot } else { Place::Change };
        let mut value = Vec::with_capacity(line.len() + ENVELOPE_BYTES);
        value.extend_from_slice(b"{\"before\":");
        let (old_key, rest) = table.convert(images, place, &mut value)?;
        let after = value.len();
        value.extend_from_slice(b",\"after\":");
        let rest = rest.strip_prefix(b",\"after\":").ok_or_else(malformed)?;
        let (new_key, _) = table.convert(rest, place, &mut value)?;

        let row = if head.snapshot { 0 } else { head.index };
        let finish = |mut value: Vec<u8>, op: u8| {
            value.extend_from_slice(&table.source);
            self.source.write(row, &mut value);
            end(op, &mut value);
            Some(value)
        };
        let mut add = |key, value| {
            let (database, table) = (table.database.clone(), table.name.clone());
            out.push(Message { database, table, key, value });
        };
        match op {
            b'd' => {
                add(old_key.clone(), finish(value, op));
                add(old_key, None);
            }
            b'u' if old_key != new_key => {
                let (before, after) = value.split_at(after);
                add(old_key.clone(), finish([before, b",\"after\":null"].concat(), b'd'));
                add(old_key, None);
                add(new_key, finish([b"{\"before\":null", after].concat(), b'c'));
            }
            _ => add(new_key, finish(value, op)),
        }
        Ok(())
    }

    /// Reads the fields of the transaction. Returns the row's `table`, and the rest from the value of `before` to the end
    /// of `definition`.
    fn split<'a>(&mut self, head: &Head<'_>, line: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let fields = match head.warnings.is_empty() {
            true => line.trim_ascii_end().strip_suffix(b"}")?,
            false => &line[..memmem::rfind(line, b",\"warnings\":[")?],
        };
        head::split(self.source.read(fields)?)
    }
}

/// The fields after `source`.
fn end(op: u8, out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"transaction\":null,\"op\":\"");
    out.extend_from_slice(&[op, b'"']);
    times(Time::now().micros(), out);
    out.push(b'}');
}

/// Appends `ts_ms` and its siblings.
fn times(micros: i64, out: &mut Vec<u8>) {
    let nanos = micros.saturating_mul(1000);
    for (name, time) in
        [(b",\"ts_ms\":", micros / 1000), (b",\"ts_us\":", micros), (b",\"ts_ns\":", nanos)]
    {
        out.extend_from_slice(name);
        integer(time, out);
    }
}

/// The topic that Debezium gives the message's table.
pub(super) fn topic(prefix: &str, message: &Message) -> String {
    crate::feed::topics::name(prefix, &message.database, &message.table)
}
