//! Small results that the router gives by itself. [pure]

use bytes::{BufMut, BytesMut};
use mysql_common::constants::{CapabilityFlags, MariadbCapabilities};
use plimsoll_mysql::protocol::login::Manner;
use plimsoll_mysql::protocol::packets::{put_lenenc, put_text};

use super::ok::Status;

const UTF8MB4: u16 = 45;
const LENGTH: u32 = 1024;
const VAR_STRING: u8 = 253;

/// Packets of a result of texts, in order.
pub fn table(
    columns: &[&str],
    rows: &[Vec<String>],
    status: Status,
    manner: &Manner,
) -> Vec<BytesMut> {
    let deprecates_eof = manner.capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF);
    let extended = MariadbCapabilities::MARIADB_CLIENT_EXTENDED_METADATA;
    let extended = manner.mariadb_capabilities.contains(extended);
    let mut packets = Vec::new();
    let mut packet = |fill: &mut dyn FnMut(&mut BytesMut)| {
        let mut packet = BytesMut::new();
        fill(&mut packet);
        packets.push(packet);
    };
    packet(&mut |to| put_lenenc(to, columns.len() as u64));
    for name in columns {
        packet(&mut |to| {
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
            // Flags, decimals, and two bytes that mean nothing.
            to.put_bytes(0, 5);
        });
    }
    if !deprecates_eof {
        packet(&mut |to| eof(to, status));
    }
    for row in rows {
        packet(&mut |to| row.iter().for_each(|text| put_text(to, text.as_bytes())));
    }
    packet(&mut |to| if deprecates_eof { ok(to, 0xfe, status) } else { eof(to, status) });
    packets
}

fn eof(to: &mut BytesMut, status: Status) {
    to.put_slice(&[0xfe, 0, 0]);
    to.put_u16_le(status.0);
}

/// An OK packet that says nothing but how the session stands.
pub fn ok(to: &mut BytesMut, header: u8, status: Status) {
    to.put_slice(&[header, 0, 0]);
    to.put_u16_le(status.0);
    to.put_u16_le(0);
}
