//! The router's input: clients' logins and commands, and servers' responses.

use bytes::{Bytes, BytesMut};
use plimsoll_mysql::protocol::server::compressed::Compression;

use crate::protocol::server::answer::{Answer, Expected, Seen};
use crate::protocol::server::ok::{OkPacket, Wants};
use crate::protocol::server::{attributes, handshake};
use crate::router::mysql::login;
use crate::router::mysql::prepared::parameters;
use crate::router::mysql::prepared::statements::{ConnectionNumber, Statements};

/// A client's packets without their headers: a login, a change of user, a query with attributes, or the execution of a
/// prepared statement.
pub fn command(bytes: &[u8]) {
    let _ = handshake::read_login(bytes);
    for compression in [Compression::Zlib, Compression::Zstd] {
        drop(compression.decode(&mut bytes.into()));
    }
    let _ = login::read_change(bytes);
    if let Ok((attributes, sql)) = attributes::split(bytes) {
        let taken: usize = attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
        assert!(taken + sql.len() <= bytes.len());
    }
    let Some((&count, payload)) = bytes.split_first() else { return };
    for attributes in [false, true] {
        let (mut all, here) = (Statements::default(), ConnectionNumber(1));
        all.add(Bytes::new(), u16::from(count), (here, 7));
        let mut payload = payload.to_vec();
        if let Some(id) = payload.get_mut(1..5) {
            id.copy_from_slice(&[1, 0, 0, 0]);
        }
        all.note_bulk(1, &payload);
        let bulk = all.get(1, "fuzzing").expect("it was added").bulk_with_types(&payload);
        assert!(bulk.len() >= payload.len());
        let Ok(execution) = all.execution(&payload, attributes) else { continue };
        let statement = all.get(1, "fuzzing").expect("it was added");
        let sent = statement.execute(&payload, &execution, 7);
        assert!(sent.len() >= payload.len() && sent[1..5] == [7, 0, 0, 0]);
        if let Ok(values) = parameters::read(&sent, count.into(), attributes) {
            assert_eq!(values.len(), usize::from(count));
        }
    }
}

/// A server's response: a sequence of packets, each preceded by a length byte.
pub fn answer(bytes: &[u8]) {
    use Expected::{Columns, One, Prepared, Results, Rows};
    for expected in [One, Results, Prepared, Columns, Rows] {
        for deprecates_eof in [false, true] {
            packets(bytes, Answer::new(expected, deprecates_eof));
        }
    }
}

fn packets(bytes: &[u8], mut answer: Answer) {
    let mut rest = bytes;
    while let Some((&len, behind)) = rest.split_first() {
        if answer.is_over() {
            return;
        }
        let (packet, behind) = behind.split_at(usize::from(len).min(behind.len()));
        rest = behind;
        let first = packet.first().copied().unwrap_or_default();
        if !answer.wants(packet.len(), first) {
            continue;
        }
        match answer.look(packet) {
            Ok(Seen::Ok(ok)) => written_again(&ok),
            Ok(_) => {}
            Err(_) => return,
        }
    }
}

/// Checks that the packet survives a round trip for a client with all capabilities.
fn written_again(ok: &OkPacket<'_>) {
    let (mut packet, mut again) = (BytesMut::new(), BytesMut::new());
    ok.write(&mut packet, Wants::ALL, &[]);
    let read = OkPacket::read(&packet).expect("it was written by us");
    assert!(read.changes().eq(ok.changes()));
    read.write(&mut again, Wants::ALL, &[]);
    assert_eq!(packet, again);
}
