//! Checks a password against an account's stored hash. [pure]

use std::sync::PoisonError;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use curve25519_dalek::EdwardsPoint;
use ring::digest::{Context, SHA256, SHA512, digest};

use super::{Account, AccountList};
use crate::protocol::login::sha1;
use crate::protocol::server::handshake::Credential;

const NATIVE: &str = "mysql_native_password";
const ED25519: &str = "ed25519";
const SALTED: [&str; 2] = ["caching_sha2_password", "sha256_password"];
/// The servers' limit. The cost of a salted hash grows with the square of the length.
const PASSWORD_MAX: usize = 256;

/// A login with this plugin can be repeated only with the password itself.
fn takes_password(plugin: &str) -> bool {
    plugin == ED25519 || SALTED.contains(&plugin)
}

impl Account {
    /// Each plugin and hash that admits to it.
    pub(super) fn methods(&self) -> impl Iterator<Item = (&str, &String)> {
        let first = self.hashes.iter().map(|hash| (self.plugin.as_str(), hash));
        first.chain(self.other_methods.iter().map(|(plugin, hash)| (plugin.as_str(), hash)))
    }

    pub(super) fn has_native(&self) -> bool {
        self.methods().any(|(plugin, _)| plugin == NATIVE)
    }

    pub(super) fn has_other_password(&self) -> bool {
        self.methods().any(|(plugin, _)| takes_password(plugin))
    }

    /// A login can be repeated only with the password itself.
    pub(super) fn needs_password(&self) -> bool {
        self.has_other_password() && !self.has_native()
    }

    pub(super) fn has_known_plugin(&self) -> bool {
        self.has_native() || self.has_other_password()
    }

    pub(super) fn native_hashes(&self) -> impl Iterator<Item = [u8; 20]> {
        let hashes = self.methods().filter(|(plugin, _)| *plugin == NATIVE);
        hashes.filter_map(|(_, hash)| native_hash(&hex::decode(hash).ok()?))
    }
}

impl AccountList {
    pub(super) fn has_password(&self, account: &Account, credential: &Credential) -> bool {
        let mut matched = self.matched.lock().unwrap_or_else(PoisonError::into_inner);
        let mut known =
            account.methods().filter(|(plugin, _)| *plugin == NATIVE || takes_password(plugin));
        known.any(|(plugin, hash)| {
            let pair = (hash.clone(), credential.clone());
            if matched.contains(&pair) {
                return true;
            }
            let is_right =
                hex::decode(hash).is_ok_and(|hash| is_hash_of(plugin, &hash, credential));
            matched.extend(is_right.then_some(pair));
            is_right
        })
    }
}

fn native_hash(stored: &[u8]) -> Option<[u8; 20]> {
    hex::decode(stored.strip_prefix(b"*")?).ok()?.try_into().ok()
}

fn is_hash_of(plugin: &str, stored: &[u8], credential: &Credential) -> bool {
    let password = match credential {
        Credential::Sha1(once) => {
            return plugin == NATIVE && native_hash(stored) == Some(sha1(&once.0));
        }
        Credential::Password(password) => password.reveal().as_bytes(),
    };
    match plugin {
        ED25519 => {
            let scalar =
                digest(&SHA512, password).as_ref().first_chunk().copied().unwrap_or_default();
            stored
                == STANDARD_NO_PAD
                    .encode(EdwardsPoint::mul_base_clamped(scalar).compress().as_bytes())
                    .as_bytes()
        }
        _ if stored.is_empty() || password.is_empty() => stored == password,
        NATIVE => native_hash(stored) == Some(sha1(&sha1(password))),
        _ => Salted::parse(stored)
            .is_some_and(|hash| password.len() <= PASSWORD_MAX && hash.is_of(password)),
    }
}

/// SHA-crypt with SHA-256. MySQL's salt has 20 bytes, which the libraries for it would cut to 16.
pub(super) struct Salted<'a> {
    rounds: u32,
    salt: &'a [u8],
    encoded: &'a [u8],
}

impl<'a> Salted<'a> {
    /// `$A$`, thousands of rounds, `$`, salt and hash; or `$5$`, salt, `$` and hash.
    pub fn parse(stored: &'a [u8]) -> Option<Salted<'a>> {
        let (rounds, rest) = match stored {
            [b'$', b'A', b'$', a, b, c, b'$', rest @ ..] => (
                1000 * u32::from_str_radix(std::str::from_utf8(&[*a, *b, *c]).ok()?, 16).ok()?,
                rest,
            ),
            _ => (5000, stored.strip_prefix(b"$5$")?),
        };
        let (salt, encoded) = rest.split_at_checked(20)?;
        Some(Salted { rounds, salt, encoded: encoded.strip_prefix(b"$").unwrap_or(encoded) })
    }

    fn is_of(&self, password: &[u8]) -> bool {
        let stretched = |bytes: &[u8], length: usize| {
            bytes.iter().copied().cycle().take(length).collect::<Vec<u8>>()
        };
        let alternate = sha256(&[password, self.salt, password]);
        let mut first = [password, self.salt, &stretched(&alternate, password.len())].concat();
        for bit in 0..usize::BITS - password.len().leading_zeros() {
            first.extend(if password.len() >> bit & 1 == 1 { &alternate[..] } else { password });
        }
        let mut hash = sha256(&[&first]);
        let key = stretched(&sha256(&[&password.repeat(password.len())]), password.len());
        let salt =
            stretched(&sha256(&[&self.salt.repeat(16 + usize::from(hash[0]))]), self.salt.len());
        for round in 0..self.rounds {
            let (before, after) =
                if round % 2 == 1 { (&key[..], &hash[..]) } else { (&hash[..], &key[..]) };
            let salt = if round % 3 == 0 { &[] } else { &salt[..] };
            hash = sha256(&[before, salt, if round % 7 == 0 { &[] } else { &key }, after]);
        }
        encode(&hash) == self.encoded
    }
}

fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().first_chunk().copied().unwrap_or_default()
}

/// crypt's own base 64, of the bytes in a shuffled order.
fn encode(hash: &[u8; 32]) -> Vec<u8> {
    const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let groups = (0..10).map(|group| [0, 10, 20].map(|step| hash[(21 * group + step) % 30]));
    let words =
        groups.chain([[0, hash[31], hash[30]]]).map(|[a, b, c]| u32::from_be_bytes([0, a, b, c]));
    words
        .flat_map(|word| [0, 6, 12, 18].map(|shift| DIGITS[(word >> shift & 63) as usize]))
        .take(43)
        .collect()
}
