//! Network input: a server's packets other than binlog events, and messages from the cluster's processes.

use std::fmt::Debug;
use std::future::Future;
use std::io::Cursor;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::protocol::login::{Greeting, switch};
use crate::protocol::packets::{PacketBuffer, refused};
use crate::tail::stream::dumped;
use crate::timestamp::message as timestamp;
use crate::wire::hello::Hello;
use crate::wire::{Message, Receiver};
use crate::{agent, freshness, log, report, ship, verify};

/// The largest packet taken here.
const PACKET_MAX: usize = 1 << 16;

/// A server's packets on a replication connection, split as they are received.
pub fn packet(bytes: &[u8]) {
    let Some((&cut, bytes)) = bytes.split_first() else { return };
    let mut buffer = PacketBuffer::new(PACKET_MAX);
    let mut taken = 0;
    for piece in bytes.chunks(usize::from(cut).max(1)) {
        buffer.room().extend_from_slice(piece);
        loop {
            match buffer.next() {
                Ok(Some(packet)) => {
                    taken += packet.len();
                    read_packet(&packet);
                }
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
    assert!(taken <= bytes.len());
}

fn read_packet(packet: &[u8]) {
    let _ = refused(packet, "fuzzing").map(|error| (error.code(), error.to_string()));
    let _ = Greeting::decode(packet);
    let _ = switch(packet);
    for semi_sync in [false, true] {
        if let Ok((event, _)) = dumped(packet, semi_sync) {
            assert!(event.len() < packet.len());
        }
    }
}

/// Input from a process of the cluster: a hello, then messages.
pub fn message(bytes: &[u8]) {
    let _ = Hello::decode(bytes).map(|hello| {
        assert_eq!(Hello::decode(&hello.encode()).as_ref(), Some(&hello));
    });
    let reader = Box::new(Cursor::new(bytes.to_vec()));
    let mut receiver = Receiver::new(reader, "fuzzing".to_owned());
    while let Some(Ok(Some(message))) = at_once(receiver.next()) {
        read_message(&message);
    }
    // Once more as if its length was right.
    if let Some((kind, body)) = bytes.get(4..).and_then(<[u8]>::split_first) {
        read_message(&Message { kind: *kind, body: Bytes::copy_from_slice(body) });
    }
}

/// A future that waits for nothing.
fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(ready) => Some(ready),
        Poll::Pending => None,
    }
}

fn read_message(message: &Message) {
    use plimsoll_mysql_backend::seed;
    use ship::message::kind;

    let Message { kind: which, body } = message;
    match *which {
        kind::PROMISE | kind::ATTACH => json::<ship::message::Ask>(message),
        kind::PROMISED | kind::ATTACHED => json::<ship::message::MemberLog>(message),
        kind::REFUSED => json::<log::Refusal>(message),
        kind::FETCH => json::<ship::message::Fetch>(message),
        kind::INQUIRY => json::<agent::Inquiry>(message),
        kind::ANSWER => {
            json::<agent::Inventory>(message);
            json::<agent::Readiness>(message);
            let _ = message.json::<plimsoll_mysql::access::Accounts>();
        }
        kind::SEED => {
            json::<seed::message::Ask>(message);
            json::<seed::message::Want>(message);
        }
        kind::SEED_NOTE => json::<seed::message::Note>(message),
        kind::SEED_ROWS => seed::fuzz(body),
        kind::FRAME => super::frame(body),
        kind::APPEND => append(body),
        kind::REPORT => {
            if let Ok(report) = ship::message::Report::decode(body.clone()) {
                assert_eq!(report.encode(), body[..]);
            }
        }
        report::REQUEST => json::<report::Request>(message),
        report::ANSWER => json::<report::Answer>(message),
        report::VIEW => json::<report::ViewMessage>(message),
        report::REPORT => {
            use plimsoll_replication::report::Report;
            if let Ok(report) = Report::decode(body) {
                assert_eq!(
                    Report::decode(report.encode().to_string().as_bytes()).ok(),
                    Some(report)
                );
            }
        }
        report::ROUTER_PORTS => json::<report::RouterPorts>(message),
        report::REDIRECT => json::<report::Redirect>(message),
        report::RELAY => json::<report::Relay>(message),
        96.. => router_message(message),
        _ => {
            if let Some(welcome) = timestamp::Welcome::decode(*which, body) {
                assert_eq!(welcome.encode(), body[..]);
            }
            if let Some(tick) = timestamp::Tick::decode(*which, body) {
                assert_eq!(tick.encode(), body[..]);
            }
            if let Some(answer) = timestamp::Answer::decode(*which, body) {
                let (kind, bytes, len) = answer.encode();
                assert_eq!((kind, &bytes[..len]), (*which, &body[..]));
            }
            // Over HTTP, and so without a kind.
            let _ = message.json::<verify::Request>();
            let _ = message.json::<verify::Refusal>();
            let _ = message.json::<plimsoll_node::rotation::Request>();
            json::<agent::Verified>(message);
        }
    }
}

fn router_message(message: &Message) {
    use freshness::message::{self as router, kind};

    let body = &message.body;
    match message.kind {
        kind::SERVER => json::<router::Announcement>(message),
        kind::VOTE => json::<plimsoll_replication::quorum::read_index::Vote>(message),
        kind::FRESHNESS => {
            if let Some(freshness) = router::ServerFreshness::decode(body.clone()) {
                assert_eq!(freshness.encode(), body[..]);
            }
        }
        kind::NAMED => {
            if let Some(names) = router::decode_names(body.clone()) {
                let again = router::decode_names(router::encode_names(&names).into());
                assert_eq!(again, Some(names));
            }
        }
        kind::CLOSED | kind::FOUND => {
            if let Some((number, timestamp)) = router::decode_answer(body) {
                assert_eq!(router::encode_answer(number, timestamp), body[..]);
            }
        }
        kind::FIND => {
            if let Some((number, gtid)) = router::decode_find(body) {
                let again = router::decode_find(&router::encode_find(number, &gtid));
                assert_eq!(again, Some((number, gtid)));
            }
        }
        _ => drop(router::decode_number(body)),
    }
}

fn append(body: &Bytes) {
    let Ok((head, frames)) = ship::message::decode_append(body.clone()) else { return };
    let frames_len: usize = frames.iter().map(|frame| frame.bytes().len()).sum();
    assert_eq!(ship::message::AppendHead::LEN + frames_len, body.len());
    assert_eq!(head.encode(), body[..ship::message::AppendHead::LEN]);
    for frame in frames {
        let _ = frame.records();
    }
}

/// Checks that a parsed value survives a round trip.
fn json<T: DeserializeOwned + Serialize + PartialEq + Debug>(message: &Message) {
    if let Ok(value) = message.json::<T>() {
        let body = Bytes::from(serde_json::to_vec(&value).expect("it came from JSON"));
        let again = Message { kind: message.kind, body }.json::<T>();
        assert_eq!(again.expect("it was written as JSON"), value);
    }
}
