//! Bytes of the timestamp messages [pure]. Layout: `schemas/wire.md`.

use wal::{Incarnation, Timestamp};

pub(super) const WELCOME: u8 = 1;
pub(super) const TICK: u8 = 2;
pub(super) const TICKED: u8 = 3;
pub(super) const REFUSED: u8 = 4;

/// Longest message of this part, kind included.
pub(super) const BYTES_MAX: usize = 64;

/// Who a server is: its first word on every connection, which is good for that configuration only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Welcome {
    /// The newest configuration that it knows of.
    pub configuration: u64,
    /// Its id there; `None` if it serves nobody.
    pub id: Option<u8>,
    /// The life of its state.
    pub instance: Incarnation,
}

/// A client asks for a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick {
    /// Chosen by the client, comes back with the answer.
    pub request: u64,
    pub above: Option<Timestamp>,
    pub count: u32,
}

/// Why a server gives none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[repr(u8)]
pub enum Refusal {
    /// The disk refused.
    #[error("cannot write its timestamp limit to disk; see its agent's log")]
    NotDurable = 1,
    /// All 2^56 counters are used.
    #[error("has used up its counter")]
    Exhausted = 2,
    /// Raised beyond reason.
    #[error("was asked for a timestamp higher than any server can have issued")]
    TooFar = 3,
    /// Zero or too many.
    #[error("was asked for no timestamps, or too many at once")]
    BadCount = 4,
    /// It has made way for another set of servers.
    #[error("no longer serves this configuration of timestamp servers")]
    OtherConfiguration = 5,
}

impl Refusal {
    fn from_byte(byte: u8) -> Option<Refusal> {
        [
            Refusal::NotDurable,
            Refusal::Exhausted,
            Refusal::TooFar,
            Refusal::BadCount,
            Refusal::OtherConfiguration,
        ]
        .into_iter()
        .find(|refusal| *refusal as u8 == byte)
    }
}

/// A server's answer to one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answer {
    pub request: u64,
    /// Last value of the run.
    pub result: Result<Timestamp, Refusal>,
    /// With a run: the server's wall clock, in Unix microseconds.
    pub clock: Option<i64>,
}

impl Welcome {
    pub fn encode(&self) -> [u8; 26] {
        let mut bytes = [0; 26];
        bytes[..8].copy_from_slice(&self.configuration.to_le_bytes());
        bytes[8] = u8::from(self.id.is_some());
        bytes[9] = self.id.unwrap_or(0);
        bytes[10..].copy_from_slice(self.instance.bytes());
        bytes
    }

    pub fn decode(kind: u8, body: &[u8]) -> Option<Welcome> {
        let (configuration, rest) = body.split_first_chunk()?;
        let ([serves, id], instance) = rest.split_first_chunk()?;
        let id = match serves {
            0 if *id == 0 => None,
            1 => Some(*id),
            _ => return None,
        };
        let configuration = u64::from_le_bytes(*configuration);
        let instance = Incarnation::from_bytes(instance.try_into().ok()?);
        (kind == WELCOME).then_some(Welcome { configuration, id, instance })
    }
}

impl Tick {
    pub fn encode(&self) -> [u8; 20] {
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&self.request.to_le_bytes());
        let above = self.above.map_or(0, Timestamp::bits);
        bytes[8..16].copy_from_slice(&above.to_le_bytes());
        bytes[16..].copy_from_slice(&self.count.to_le_bytes());
        bytes
    }

    pub fn decode(kind: u8, body: &[u8]) -> Option<Tick> {
        let (request, rest) = body.split_first_chunk()?;
        let (above, count) = rest.split_first_chunk()?;
        let above = Timestamp::from_bits(u64::from_le_bytes(*above));
        let count = u32::from_le_bytes(count.try_into().ok()?);
        (kind == TICK).then_some(Tick { request: u64::from_le_bytes(*request), above, count })
    }
}

impl Answer {
    /// Kind and body: the value that it was asked for, or one byte that says why not.
    pub fn encode(&self) -> (u8, [u8; 24], usize) {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&self.request.to_le_bytes());
        match self.result {
            Ok(last) => {
                bytes[8..16].copy_from_slice(&last.bits().to_le_bytes());
                bytes[16..].copy_from_slice(&self.clock.unwrap_or(0).to_le_bytes());
                (TICKED, bytes, 24)
            }
            Err(refusal) => {
                bytes[8] = refusal as u8;
                (REFUSED, bytes, 9)
            }
        }
    }

    pub fn decode(kind: u8, body: &[u8]) -> Option<Answer> {
        let (request, rest) = body.split_first_chunk()?;
        let request = u64::from_le_bytes(*request);
        let (result, clock) = match (kind, rest) {
            (TICKED, _) => {
                let (last, clock) = rest.split_first_chunk()?;
                let clock = Some(i64::from_le_bytes(clock.try_into().ok()?));
                (Ok(Timestamp::from_bits(u64::from_le_bytes(*last))?), clock)
            }
            (REFUSED, [byte]) => (Err(Refusal::from_byte(*byte)?), None),
            _ => return None,
        };
        Some(Answer { request, result, clock })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_written_is_read(request: u64, bits: u64, count: u32, id: Option<u8>, clock: i64) {
            let above = Timestamp::from_bits(bits);
            let tick = Tick { request, above, count };
            prop_assert_eq!(Tick::decode(TICK, &tick.encode()), Some(tick));
            for result in above.map(Ok).into_iter().chain([Err(Refusal::OtherConfiguration)]) {
                let answer = Answer { request, result, clock: result.is_ok().then_some(clock) };
                let (kind, body, len) = answer.encode();
                prop_assert_eq!(Answer::decode(kind, &body[..len]), Some(answer));
            }
            let instance = Incarnation::from_bytes([9; 16]);
            let welcome = Welcome { configuration: request, id, instance };
            prop_assert_eq!(Welcome::decode(WELCOME, &welcome.encode()), Some(welcome));
        }

        #[test]
        fn no_bytes_panic(kind in 0u8..6, body in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = (Tick::decode(kind, &body), Answer::decode(kind, &body));
            let _ = Welcome::decode(kind, &body);
        }
    }
}
