//! The messages of PostgreSQL's streaming replication protocol, in both directions. Pure.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use wal::postgres::parse_lsn;

use super::error::Error;

/// A server sends at most 16 pages at once, of at most 64 KiB each. History files are smaller.
pub const MESSAGE_MAX: usize = 2 << 20;
/// From 1970 to 2000, where PostgreSQL's times begin.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

/// Takes the next whole message from `buffer`: its tag and its body.
pub fn take_message(buffer: &mut BytesMut) -> Result<Option<(u8, Bytes)>, Error> {
    let Some(&[tag, a, b, c, d]) = buffer.first_chunk() else { return Ok(None) };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if !(4..=MESSAGE_MAX).contains(&length) {
        return Err(Error::protocol(format!(
            "a message of {length} bytes; is the peer PostgreSQL?"
        )));
    }
    if buffer.len() <= length {
        return Ok(None);
    }
    buffer.advance(5);
    Ok(Some((tag, buffer.split_to(length - 4).freeze())))
}

/// Appends a message whose body `write` appends.
pub(crate) fn put_message(out: &mut BytesMut, tag: u8, write: impl FnOnce(&mut BytesMut)) {
    out.put_u8(tag);
    let start = out.len();
    out.put_u32(0);
    write(out);
    let length = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Appends each text with its final NUL.
pub(crate) fn put_texts(out: &mut BytesMut, texts: &[&str]) {
    for text in texts {
        out.extend(text.bytes().filter(|byte| *byte != 0));
        out.put_u8(0);
    }
}

/// The error in an ErrorResponse.
pub fn error_response(body: &[u8]) -> Error {
    let field = |code: u8| {
        let found = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[code]));
        String::from_utf8_lossy(found.unwrap_or_default()).into_owned()
    };
    Error::of_server(&field(b'C'), field(b'M'))
}

/// The columns of a DataRow. NULL is empty.
pub fn data_row(mut body: Bytes) -> Result<Vec<Bytes>, Error> {
    let short = || Error::protocol("a truncated row");
    let count = body.try_get_u16().map_err(|_| short())?;
    let column = |_| {
        let length = usize::try_from(body.try_get_i32().map_err(|_| short())?).unwrap_or(0);
        if length > body.len() { Err(short()) } else { Ok(body.split_to(length)) }
    };
    (0..count).map(column).collect()
}

/// The oldest transactions whose rows a standby's queries still need (`hot_standby_feedback`), each with its epoch in
/// the upper half.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feedback {
    /// For all tables.
    pub xmin: Option<u64>,
    /// For the system catalogs.
    pub catalog_xmin: Option<u64>,
}

impl Feedback {
    /// The feedback that satisfies both: the older of each pair of IDs.
    #[must_use]
    pub fn and(self, other: Feedback) -> Feedback {
        let older = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
        Feedback {
            xmin: older(self.xmin, other.xmin),
            catalog_xmin: older(self.catalog_xmin, other.catalog_xmin),
        }
    }
}

/// The content of a CopyData message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Streamed {
    /// XLogData, from the sender.
    Wal {
        /// The location of the first byte.
        start: u64,
        /// Microseconds since 1970 UTC.
        sent_micros: i64,
        bytes: Bytes,
    },
    /// From the sender.
    Keepalive {
        /// The end of the WAL that has been sent.
        end: u64,
        /// Requests a status at once.
        reply: bool,
    },
    /// From the receiver.
    Status {
        /// Releases `synchronous_commit = remote_write`.
        written: u64,
        /// A receiver that sends 0 is never a synchronous standby.
        flushed: u64,
        applied: u64,
        /// Requests a keepalive at once.
        reply: bool,
    },
    /// From the receiver.
    Feedback(Feedback),
}

/// Microseconds since 1970 UTC.
pub(crate) fn now_micros() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as i64)
}

impl Streamed {
    /// Reads the body of a CopyData message.
    pub fn decode(mut body: Bytes) -> Result<Streamed, Error> {
        let tag = body.try_get_u8().unwrap_or_default();
        let least = match tag {
            b'w' | b'h' => 24,
            b'k' => 17,
            b'r' => 33,
            _ => return Err(Error::protocol(format!("a streaming message of type {tag}"))),
        };
        if body.len() < least {
            return Err(Error::protocol("a truncated streaming message"));
        }
        let (first, second) = (body.get_u64(), body.get_u64());
        let xid = |swapped: u64| (swapped >> 32 != 0).then_some(swapped.rotate_left(32));
        Ok(match tag {
            b'w' => Streamed::Wal {
                start: first,
                sent_micros: body.get_i64().saturating_add(EPOCH_MICROS),
                bytes: body,
            },
            b'k' => Streamed::Keepalive { end: first, reply: body.get_u8() != 0 },
            b'h' => Streamed::Feedback(Feedback {
                xmin: xid(second),
                catalog_xmin: xid(body.get_u64()),
            }),
            _ => {
                let applied = body.get_u64();
                body.advance(8);
                Streamed::Status {
                    written: first,
                    flushed: second,
                    applied,
                    reply: body.get_u8() != 0,
                }
            }
        })
    }

    /// Appends the whole CopyData message.
    pub fn put(&self, out: &mut BytesMut) {
        let time = |micros: i64| micros.saturating_sub(EPOCH_MICROS).cast_unsigned();
        let xid = |xid: Option<u64>| xid.unwrap_or(0).rotate_left(32);
        let mut put = |tag: u8, numbers: &[u64], rest: &[u8]| {
            put_message(out, b'd', |out| {
                out.put_u8(tag);
                numbers.iter().for_each(|number| out.put_u64(*number));
                out.put_slice(rest);
            });
        };
        match *self {
            Streamed::Wal { start, sent_micros, ref bytes } => {
                put(
                    b'w',
                    &[start, start.saturating_add(bytes.len() as u64), time(sent_micros)],
                    bytes,
                );
            }
            Streamed::Keepalive { end, reply } => {
                put(b'k', &[end, time(now_micros())], &[reply.into()])
            }
            Streamed::Status { written, flushed, applied, reply } => {
                put(b'r', &[written, flushed, applied, time(now_micros())], &[reply.into()]);
            }
            Streamed::Feedback(Feedback { xmin, catalog_xmin }) => {
                put(b'h', &[time(now_micros()), xid(xmin), xid(catalog_xmin)], &[]);
            }
        }
    }
}

/// The commands that a standby's WAL receiver sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    IdentifySystem,
    TimelineHistory(u32),
    /// `START_REPLICATION`, without a slot.
    StartReplication {
        /// The first WAL location to send.
        start: u64,
        timeline: u32,
    },
}

impl Command {
    /// Reads the body of a Query message. `None` for any other command.
    pub fn parse(body: &[u8]) -> Option<Command> {
        let text = str::from_utf8(body).ok()?.trim_end_matches(['\0', ';', ' ']);
        let words: Vec<&str> =
            text.split_ascii_whitespace().filter(|word| *word != "PHYSICAL").take(5).collect();
        Some(match words[..] {
            ["IDENTIFY_SYSTEM"] => Command::IdentifySystem,
            ["TIMELINE_HISTORY", timeline] => Command::TimelineHistory(timeline.parse().ok()?),
            ["START_REPLICATION", start, "TIMELINE", timeline] => Command::StartReplication {
                start: parse_lsn(start)?,
                timeline: timeline.parse().ok()?,
            },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streaming_messages_round_trip_and_truncated_ones_are_errors() {
        let messages = [
            Streamed::Wal {
                start: 1 << 40,
                sent_micros: 1_700_000_000_000_000,
                bytes: Bytes::new(),
            },
            Streamed::Keepalive { end: 9, reply: true },
            Streamed::Status { written: 24, flushed: 16, applied: 8, reply: false },
            Streamed::Feedback(Feedback { xmin: Some(3 << 32 | 750), catalog_xmin: None }),
        ];
        for message in messages {
            let mut buffer = BytesMut::new();
            message.put(&mut buffer);
            assert_eq!(
                take_message(&mut BytesMut::from(&buffer[..buffer.len() - 1])).unwrap(),
                None
            );
            let (_, body) = take_message(&mut buffer).unwrap().unwrap();
            assert!(Streamed::decode(body.slice(..body.len() - 1)).is_err());
            assert_eq!(Streamed::decode(body).unwrap(), message);
        }
        assert!(take_message(&mut BytesMut::from(&b"HTTP/1.1 400"[..])).is_err());
    }

    #[test]
    fn only_a_receivers_commands_are_understood() {
        let start = Command::StartReplication { start: 1 << 32 | 0x300_0000, timeline: 2 };
        assert_eq!(Command::parse(b"START_REPLICATION 1/03000000 TIMELINE 2\0"), Some(start));
        assert_eq!(Command::parse(b"TIMELINE_HISTORY 12\0"), Some(Command::TimelineHistory(12)));
        assert_eq!(Command::parse(b"START_REPLICATION SLOT \"s\" 0/0 TIMELINE 1\0"), None);
        assert_eq!(Command::parse(b"SELECT 1\0"), None);
    }
}
