//! The token that a client carries from a write to a read: cluster, epoch and a committed timestamp.
//!
//! Its text is 28 characters of `[A-Za-z0-9._~-]`, laid out as in `schemas/token.md`. A reader validates it before
//! waiting for the timestamp. Any single changed, swapped or missing character is detected.
//!
//! A cluster never discards acknowledged writes by itself, so its tokens stay valid for its lifetime. After a forced
//! promotion ([`GivenUp`]), tokens that may refer to discarded writes are refused. A recreated cluster has a new id,
//! even under the same name or on the same servers, and refuses its predecessor's tokens.
//!
//! A token is neither secret nor authenticated. The checks catch mistakes, not forgery: a forged token only makes its
//! own reader wait.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use wal::{ClusterId, Epoch, Lsn, Timestamp};

use crate::explain::Code;

/// Everything acknowledged up to a timestamp, in one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Token {
    /// The text holds a 32-bit hash of this id.
    pub cluster: ClusterId,
    /// The epoch in which the token was issued.
    pub epoch: Epoch,
    /// A reader must have applied up to here.
    pub timestamp: Timestamp,
}

/// The tokens that a PostgreSQL replica honors for single tables, where one can be behind the others.
#[derive(Debug, Default)]
pub struct AppliedTables {
    /// The current tables have the log up to this record.
    pub applied: Option<(Lsn, Timestamp)>,
    /// For each replicated table, as `database.table`, whether it is current.
    pub current: BTreeMap<String, bool>,
    /// The source has no other replicated tables.
    pub is_complete: bool,
}

/// Writes that may be lost because an operator forced a promotion without a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GivenUp {
    /// They were made in this epoch or before.
    pub epoch: Epoch,
    /// The new source has everything up to here. `None` if unknown.
    pub after: Option<Timestamp>,
}

/// A text that is not a token of this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Invalid characters, length or checksum.
    #[error(
        "the token is malformed; pass exactly what /v1/token or SHOW PLIMSOLL TIMESTAMP returned"
    )]
    Damaged,
    /// Well-formed, but from another cluster.
    #[error(
        "the token is from epoch {epoch} of another cluster, or of this one before it was \
         recreated; its writes may be missing here. Check for them and get a new token"
    )]
    ForeignCluster { epoch: Epoch },
    /// Refers to writes that a forced promotion may have discarded.
    #[error(
        "the token refers to writes of epoch {epoch} that a forced promotion discarded; they may \
         be missing here. Check for them and get a new token"
    )]
    GivenUp { epoch: Epoch },
    /// A format version that this build does not know.
    #[error(
        "the token has an unknown version; it is not a token, or it comes from a newer plimsoll and \
         this one needs an upgrade"
    )]
    UnknownVersion,
}

impl Error {
    pub fn code(&self) -> Code {
        match self {
            Error::Damaged | Error::UnknownVersion => Code::TOKEN,
            Error::ForeignCluster { .. } | Error::GivenUp { .. } => Code::TOKEN_OF_OTHERS,
        }
    }
}

/// The first letter of the text. A new format gets another letter.
const VERSION: u8 = b'a';
/// Cluster hash, epoch, timestamp; then the CRC32.
const BODY: usize = 4 + 4 + 8;

impl Token {
    pub fn parse(text: &str, cluster: ClusterId) -> Result<Token, Error> {
        let Fields { cluster: hash, epoch, timestamp } = Fields::parse(text)?;
        if hash != hash_of(cluster) {
            return Err(Error::ForeignCluster { epoch });
        }
        Ok(Token { cluster, epoch, timestamp })
    }
}

/// A token of any cluster.
pub struct Fields {
    /// The hash of its id.
    pub cluster: [u8; 4],
    pub epoch: Epoch,
    pub timestamp: Timestamp,
}

impl Fields {
    pub fn parse(text: &str) -> Result<Fields, Error> {
        let (version, letters) = text.as_bytes().split_first().ok_or(Error::Damaged)?;
        if !version.is_ascii_alphanumeric() {
            return Err(Error::Damaged);
        }
        if *version != VERSION {
            return Err(Error::UnknownVersion);
        }
        // Refuses non-canonical base64.
        let mut bytes = [0; BODY + 4 + 4];
        let len = URL_SAFE_NO_PAD.decode_slice(letters, &mut bytes).map_err(|_| Error::Damaged)?;
        let bytes: &[u8; BODY + 4] = bytes[..len].try_into().map_err(|_| Error::Damaged)?;
        let (body, crc) = bytes.split_last_chunk::<4>().ok_or(Error::Damaged)?;
        if checksum(body) != u32::from_be_bytes(*crc) {
            return Err(Error::Damaged);
        }
        let (hash, rest) = body.split_first_chunk::<4>().ok_or(Error::Damaged)?;
        let (epoch, timestamp) = rest.split_first_chunk::<4>().ok_or(Error::Damaged)?;
        let epoch = Epoch::new(u32::from_be_bytes(*epoch)).ok_or(Error::Damaged)?;
        let timestamp = timestamp.try_into().map_err(|_| Error::Damaged)?;
        let timestamp = Timestamp::from_bits(u64::from_be_bytes(timestamp));
        Ok(Fields { cluster: *hash, epoch, timestamp: timestamp.ok_or(Error::Damaged)? })
    }
}

impl Token {
    /// Fails with [`Error::GivenUp`] if the token may refer to writes that a forced promotion discarded.
    pub fn kept(self, given_up: &[GivenUp]) -> Result<Token, Error> {
        let names = |gone: &&GivenUp| {
            self.epoch <= gone.epoch && gone.after.is_none_or(|after| self.timestamp > after)
        };
        match given_up.iter().find(names) {
            Some(_) => Err(Error::GivenUp { epoch: self.epoch }),
            None => Ok(self),
        }
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut body = [0; BODY];
        body[..4].copy_from_slice(&hash_of(self.cluster));
        body[4..8].copy_from_slice(&self.epoch.get().to_be_bytes());
        body[8..].copy_from_slice(&self.timestamp.bits().to_be_bytes());
        let bytes = [&body[..], &checksum(&body).to_be_bytes()].concat();
        write!(f, "{}{}", char::from(VERSION), URL_SAFE_NO_PAD.encode(bytes))
    }
}

pub(crate) fn hash_of(cluster: ClusterId) -> [u8; 4] {
    crc32fast::hash(cluster.bytes()).to_be_bytes()
}

/// Covers the version too, so a body is invalid under another version letter.
fn checksum(body: &[u8]) -> u32 {
    crc32fast::hash(&[&[VERSION], body].concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);

    #[test]
    fn only_what_may_be_lost_is_refused() {
        let of = |epoch, counter| Token {
            epoch: Epoch::new(epoch).unwrap(),
            timestamp: Timestamp::new(counter, 0).unwrap(),
            ..token()
        };
        let gone = GivenUp { epoch: Epoch::new(4).unwrap(), after: Timestamp::new(100, 0) };
        for (token, kept) in
            [(of(4, 100), true), (of(4, 101), false), (of(3, 101), false), (of(5, 101), true)]
        {
            assert_eq!(token.kept(&[gone]).is_ok(), kept, "{token:?}");
            assert!(token.kept(&[]).is_ok());
        }
        assert!(of(1, 1).kept(&[GivenUp { after: None, ..gone }]).is_err());
    }

    fn token() -> Token {
        let timestamp = Timestamp::new(1_234_567, 2).unwrap();
        Token { cluster: CLUSTER, epoch: Epoch::new(3).unwrap(), timestamp }
    }

    fn any_token() -> impl Strategy<Value = Token> {
        (any::<[u8; 16]>(), 1..=u32::MAX, 1..=u64::MAX).prop_map(|(cluster, epoch, bits)| Token {
            cluster: ClusterId::from_bytes(cluster),
            epoch: Epoch::new(epoch).unwrap(),
            timestamp: Timestamp::from_bits(bits).unwrap(),
        })
    }

    /// Tokens live in clients' cookies and databases: the text of version `a` never changes.
    #[test]
    fn the_text_is_what_it_always_was() {
        assert_eq!(token().to_string(), "aYBlseQAAAAMAAAAAEtaHAn3hhcw");
    }

    #[test]
    fn each_kind_of_invalid_token_has_its_own_error() {
        let text = token().to_string();
        let other = ClusterId::from_bytes([8; 16]);
        assert_eq!(Token::parse(&text, CLUSTER), Ok(token()));
        assert_eq!(Token::parse(&text, other), Err(Error::ForeignCluster { epoch: token().epoch }));
        let newer = text.replacen('a', "b", 1);
        assert_eq!(Token::parse(&newer, CLUSTER), Err(Error::UnknownVersion));
        let spaced = format!("{text}\n");
        for damaged in ["", "a", &text[..27], &text[1..], &format!("{text}A"), &spaced, "a\u{e9}"] {
            let parsed = Token::parse(damaged, CLUSTER);
            assert!(matches!(parsed, Err(Error::Damaged | Error::UnknownVersion)), "{damaged:?}");
        }
    }

    proptest! {
        #[test]
        fn text_and_token_agree(token in any_token()) {
            let text = token.to_string();
            prop_assert_eq!(text.len(), 28);
            prop_assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
            prop_assert_eq!(Token::parse(&text, token.cluster), Ok(token));
        }

        #[test]
        fn any_changed_missing_or_doubled_letter_is_refused(
            token in any_token(), at in 0usize..28, to in "[ -~]"
        ) {
            let text = token.to_string();
            let (left, right) = text.split_at(at);
            let changed = format!("{left}{to}{}", &right[1..]);
            if changed != text {
                prop_assert!(Token::parse(&changed, token.cluster).is_err());
            }
            for other in [format!("{left}{}", &right[1..]), format!("{left}{to}{right}")] {
                prop_assert!(Token::parse(&other, token.cluster).is_err(), "{}", other);
            }
        }

        #[test]
        fn no_text_panics(text in ".{0,60}") {
            prop_assert!(Token::parse(&text, CLUSTER).is_err());
        }
    }
}
