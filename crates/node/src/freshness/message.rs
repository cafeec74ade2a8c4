//! Messages between an agent and a router: `schemas/wire.md`, section "Router messages".
//!
//! Frequent messages have a fixed little-endian layout. Others, such as [`Server`], are JSON. All are small.

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use wal::{Epoch, Gtid, Timestamp};

/// The largest message of either side.
pub const LIMIT: usize = 64 << 10;

/// The most GTIDs in one message. A GTID has up to 90 characters, so they fit in [`LIMIT`].
pub const NAMES_MAX: usize = 512;

/// The longest GTID: uuid, tag and number of MySQL.
const GTID_BYTES_MAX: usize = 96;

const _: () = assert!(NAMES_MAX * (8 + 1 + GTID_BYTES_MAX) < LIMIT);

/// Message kinds. The wire protocol reserves 96 to 127 for these.
pub mod kind {
    /// JSON [`super::Server`]: first on every connection of a router.
    pub const SERVER: u8 = 96;
    /// [`super::ServerFreshness`]: sent unsolicited, and in reply to [`ASK`].
    pub const FRESHNESS: u8 = 97;
    /// [`super::encode_names`]: transactions that the quorum has.
    pub const NAMED: u8 = 98;
    /// A request number: asks for the server's current freshness.
    pub const ASK: u8 = 99;
    /// A request number: asks for a closed timestamp that is taken after this request.
    pub const CLOSE: u8 = 100;
    /// The reply to [`CLOSE`]: its number and a timestamp.
    pub const CLOSED: u8 = 101;
    /// A request number and a GTID as text: asks for that transaction's timestamp.
    pub const FIND: u8 = 102;
    /// The reply to [`FIND`]: its number and a timestamp.
    pub const FOUND: u8 = 103;
    /// A timestamp: asks the agent to check whether the server has made everything up to it visible.
    pub const SHOW: u8 = 104;
    /// A request number: asks whether the quorum has all that the server has committed. Answered by [`FOUND`].
    pub const CONFIRM: u8 = 105;
    /// The number of a pause: the router admits no new writes, and waits for those in progress.
    pub const PAUSING: u8 = 106;
    /// The number of a pause: the router has no write in progress.
    pub const PAUSED: u8 = 107;
    /// A request number: asks to whom the member's log is promised, and for its read index.
    pub const POLL: u8 = 108;
    /// JSON: the reply to [`POLL`].
    pub const VOTE: u8 = 109;
}

/// The body of [`kind::SERVER`]. Sent again whenever it changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    #[serde(flatten)]
    pub description: Description,
    /// The number of the switchover for which routers hold back writes, or 0.
    pub pause: u64,
    /// The agent answers [`kind::POLL`], as every agent since 0.3.0 does.
    #[serde(default)]
    pub votes: bool,
    /// [`super::Visibility::views_version`]. `None` from an agent of 0.3.0, which does not list its views.
    #[serde(default)]
    pub views: Option<u64>,
}

/// A member's server, and how it commits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    #[serde(flatten)]
    pub server: Server,
    pub commits: CommitMode,
    /// Present while the agent's binlog port is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog: Option<BinlogPort>,
}

/// An agent's binlog server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogPort {
    pub host: String,
    pub port: u16,
    /// The SHA-256 of its TLS certificate.
    pub certificate: [u8; 32],
}

/// How a member's server commits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommitMode {
    /// By the operator's choice, COMMITs wait for no quorum.
    pub observing: bool,
    /// The log lacks its quorum or its timestamps.
    pub stalled: bool,
}

/// Where the agent reaches its server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Name or address, as the agent knows it.
    pub host: String,
    pub port: u16,
}

/// The role of a member's server, and which transactions are visible there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerFreshness {
    /// The number of the [`kind::ASK`] that this answers, or 0 if unsolicited.
    pub answers: u64,
    /// The server takes writes, or is about to.
    pub source: bool,
    /// The server responds, and may be used.
    pub serving: bool,
    /// The epoch that a source was granted, or the highest that a replica has promised.
    pub epoch: Option<Epoch>,
    /// The generation of the server's data. Within one generation the data only grows. 0 if unknown.
    pub life: u64,
    /// Everything committed up to here is visible.
    pub up_to: Option<Timestamp>,
    /// Nothing later is visible.
    pub ceiling: Option<Timestamp>,
}

impl ServerFreshness {
    /// The encoded length.
    pub const LEN: usize = 8 + 1 + 4 + 8 + 8 + 8;

    /// As sent: answers u64, flags u8 (1 source, 2 serving), epoch u32, life u64, up to u64, ceiling
    /// u64 (0: none).
    pub fn encode(&self) -> [u8; ServerFreshness::LEN] {
        let mut bytes = [0; ServerFreshness::LEN];
        let mut out = &mut bytes[..];
        out.put_u64_le(self.answers);
        out.put_u8(u8::from(self.source) | u8::from(self.serving) << 1);
        out.put_u32_le(self.epoch.map_or(0, Epoch::get));
        out.put_u64_le(self.life);
        out.put_u64_le(self.up_to.map_or(0, Timestamp::bits));
        out.put_u64_le(self.ceiling.map_or(0, Timestamp::bits));
        bytes
    }

    /// `None` if `body` is malformed.
    pub fn decode(mut body: Bytes) -> Option<ServerFreshness> {
        if body.len() != ServerFreshness::LEN {
            return None;
        }
        let (answers, flags) = (body.get_u64_le(), body.get_u8());
        (flags < 4).then(|| ServerFreshness {
            answers,
            source: flags & 1 != 0,
            serving: flags & 2 != 0,
            epoch: Epoch::new(body.get_u32_le()),
            life: body.get_u64_le(),
            up_to: Timestamp::from_bits(body.get_u64_le()),
            ceiling: Timestamp::from_bits(body.get_u64_le()),
        })
    }
}

/// Encodes each transaction as its timestamp u64, a length u8 and the GTID as text.
pub fn encode_names(names: &[(Timestamp, Gtid)]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(names.len() * 56);
    for (timestamp, gtid) in names {
        let text = gtid.to_string();
        // No server has a longer GTID. A router can still request one that is left out.
        let Some(len) = u8::try_from(text.len()).ok().filter(|_| text.len() <= GTID_BYTES_MAX)
        else {
            continue;
        };
        bytes.put_u64_le(timestamp.bits());
        bytes.put_u8(len);
        bytes.put_slice(text.as_bytes());
    }
    bytes
}

/// The inverse of [`encode_names`]. `None` if `body` is malformed.
pub fn decode_names(mut body: Bytes) -> Option<Vec<(Timestamp, Gtid)>> {
    let mut names = Vec::new();
    while body.has_remaining() {
        let timestamp = Timestamp::from_bits(body.try_get_u64_le().ok()?)?;
        let len = usize::from(body.try_get_u8().ok()?);
        if len > body.len() {
            return None;
        }
        names.push((timestamp, gtid(&body.split_to(len))?));
    }
    Some(names)
}

/// Encodes a reply: the request number and a timestamp, which is 0 for `None`.
pub fn encode_answer(number: u64, timestamp: Option<Timestamp>) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    bytes[8..].copy_from_slice(&timestamp.map_or(0, Timestamp::bits).to_le_bytes());
    bytes
}

/// The inverse of [`encode_answer`]. `None` if `body` is malformed.
pub fn decode_answer(body: &[u8]) -> Option<(u64, Option<Timestamp>)> {
    let (number, timestamp) = body.split_first_chunk::<8>()?;
    let timestamp = u64::from_le_bytes(timestamp.try_into().ok()?);
    Some((u64::from_le_bytes(*number), Timestamp::from_bits(timestamp)))
}

/// A body of one number: a request number, or the timestamp of [`kind::SHOW`].
pub fn decode_number(body: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(body.try_into().ok()?))
}

/// A number and a GTID.
pub fn encode_find(number: u64, gtid: &Gtid) -> Vec<u8> {
    [&number.to_le_bytes()[..], gtid.to_string().as_bytes()].concat()
}

/// The inverse of [`encode_find`]. `None` if `body` is malformed.
pub fn decode_find(body: &[u8]) -> Option<(u64, Gtid)> {
    let (number, text) = body.split_first_chunk::<8>()?;
    Some((u64::from_le_bytes(*number), gtid(text)?))
}

fn gtid(text: &[u8]) -> Option<Gtid> {
    std::str::from_utf8(text).ok().filter(|text| text.len() <= GTID_BYTES_MAX)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_gtid() -> impl Strategy<Value = Gtid> {
        let mysql = (any::<[u8; 16]>(), "[a-z_]{0,32}", 1..u64::MAX);
        let mariadb = any::<(u32, u32, u64)>();
        prop_oneof![
            mysql.prop_map(|(uuid, tag, number)| Gtid::Mysql { uuid, tag, number }),
            mariadb.prop_map(|(domain, server, sequence)| Gtid::Mariadb {
                domain,
                server,
                sequence
            }),
        ]
    }

    fn any_timestamp() -> impl Strategy<Value = Timestamp> {
        (1..=u64::MAX).prop_map(|bits| Timestamp::from_bits(bits).unwrap())
    }

    proptest! {
        #[test]
        fn messages_round_trip(
            names in proptest::collection::vec((any_timestamp(), any_gtid()), 0..20),
            numbers in any::<[u64; 4]>(),
            epoch in any::<u32>(),
            flags in any::<[bool; 2]>(),
        ) {
            let bytes = encode_names(&names);
            prop_assert_eq!(decode_names(bytes.into()), Some(names.clone()));
            let [answers, life, up_to, ceiling] = numbers;
            let freshness = ServerFreshness {
                answers,
                source: flags[0],
                serving: flags[1],
                epoch: Epoch::new(epoch),
                life,
                up_to: Timestamp::from_bits(up_to),
                ceiling: Timestamp::from_bits(ceiling),
            };
            let bytes = Bytes::copy_from_slice(&freshness.encode());
            prop_assert_eq!(ServerFreshness::decode(bytes), Some(freshness));
            let answer = encode_answer(answers, freshness.up_to);
            prop_assert_eq!(decode_answer(&answer), Some((answers, freshness.up_to)));
            for (_, gtid) in names {
                let find = encode_find(life, &gtid);
                prop_assert_eq!(decode_find(&find), Some((life, gtid)));
            }
        }

        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = (decode_answer(&bytes), decode_find(&bytes), decode_number(&bytes));
            let _ = decode_names(Bytes::from(bytes.clone()));
            let _ = ServerFreshness::decode(Bytes::from(bytes));
        }
    }
}
