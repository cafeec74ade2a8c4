//! Small results that are not a real server's. [pure]

use bytes::{BufMut, BytesMut};
use mysql_common::constants::{CapabilityFlags, MariadbCapabilities};

use super::ok::{Status, database_change};
use crate::protocol::login::LoginOptions;
use crate::protocol::packets::{put_lenenc, put_text};

const UTF8MB4: u16 = 45;
const LENGTH: u32 = 1024;
const VAR_STRING: u8 = 253;

/// How rows are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Text,
    /// That of prepared statements.
    Binary,
}

/// Packets of a result of texts, in order.
pub fn table(
    columns: &[&str],
    rows: &[Vec<String>],
    protocol: Protocol,
    status: Status,
    manner: &LoginOptions,
) -> Vec<BytesMut> {
    let mut packets = vec![packet(|to| put_lenenc(to, columns.len() as u64))];
    packets.extend(definitions(columns, status, manner));
    for row in rows {
        packets.push(packet(|to| {
            if protocol == Protocol::Binary {
                // The header, and a NULL bitmap whose first two bits are unused.
                to.put_bytes(0, 1 + (columns.len() + 2).div_ceil(8));
            }
            row.iter().for_each(|text| put_text(to, text.as_bytes()));
        }));
    }
    packets.push(packet(|to| {
        if deprecates_eof(manner) { ok(to, 0xfe, status) } else { eof(to, status) }
    }));
    packets
}

/// Packets of the answer to `COM_STMT_PREPARE`, for a statement whose parameters and columns are texts.
pub fn prepared(
    id: u32,
    parameters: u16,
    columns: &[&str],
    status: Status,
    manner: &LoginOptions,
) -> Vec<BytesMut> {
    let mut packets = vec![packet(|to| {
        to.put_u8(0);
        to.put_u32_le(id);
        to.put_u16_le(columns.len() as u16);
        to.put_u16_le(parameters);
        // A filler, and no warnings.
        to.put_bytes(0, 3);
    })];
    packets.extend(definitions(&vec!["?"; usize::from(parameters)], status, manner));
    packets.extend(definitions(columns, status, manner));
    packets
}

fn definitions(names: &[&str], status: Status, manner: &LoginOptions) -> Vec<BytesMut> {
    let extended = MariadbCapabilities::MARIADB_CLIENT_EXTENDED_METADATA;
    let extended = manner.mariadb_capabilities.contains(extended);
    let definition = |name: &&str| {
        packet(|to| {
            for text in ["def", "", "", "", name, ""] {
                put_text(to, text.as_bytes());
            }
            if extended {
                put_text(to, b"");
            }
            to.put_u8(0x0c);
            to.put_u16_le(UTF8MB4);
            to.put_u32_le(LENGTH);
            to.put_u8(VAR_STRING);
            // Flags, decimals, and two filler bytes.
            to.put_bytes(0, 5);
        })
    };
    let mut packets: Vec<BytesMut> = names.iter().map(definition).collect();
    if !names.is_empty() && !deprecates_eof(manner) {
        packets.push(packet(|to| eof(to, status)));
    }
    packets
}

fn deprecates_eof(manner: &LoginOptions) -> bool {
    manner.capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF)
}

fn packet(fill: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut packet = BytesMut::new();
    fill(&mut packet);
    packet
}

fn eof(to: &mut BytesMut, status: Status) {
    to.put_slice(&[0xfe, 0, 0]);
    to.put_u16_le(status.0);
}

/// The OK packet of a login. A client that tracks its session learns its default database from it.
pub fn logged_in(status: Status, message: &str, manner: &LoginOptions) -> BytesMut {
    let tracks = manner.capabilities.contains(CapabilityFlags::CLIENT_SESSION_TRACK);
    let database = manner.database.as_deref().filter(|_| tracks);
    packet(|to| {
        ok(to, 0, if database.is_some() { status.with_changes() } else { status });
        if !message.is_empty() || database.is_some() {
            put_text(to, message.as_bytes());
        }
        if let Some(name) = database {
            put_text(to, &database_change(name));
        }
    })
}

/// An OK packet with only the status flags.
pub fn ok(to: &mut BytesMut, header: u8, status: Status) {
    to.put_slice(&[header, 0, 0]);
    to.put_u16_le(status.0);
    to.put_u16_le(0);
}

pub fn error_packet(number: u16, text: &str) -> BytesMut {
    [&[0xff], &number.to_le_bytes()[..], text.as_bytes()].into_iter().flatten().collect()
}
