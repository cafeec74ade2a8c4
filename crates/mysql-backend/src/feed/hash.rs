//! The keyed hash of a value. Feeds and PostgreSQL replicas share it, so that their hashes can be joined. Pure.

use std::borrow::Cow;

use plimsoll_mysql::changes::Value;
use plimsoll_node::config::Secret;
use ring::{aead, hmac};

/// The key of HMAC-SHA-256.
#[derive(Debug, Clone)]
pub struct HashKey {
    key: hmac::Key,
    /// Its key is no hash of a value, so readers cannot get it.
    cipher: Box<aead::LessSafeKey>,
    id: String,
}

impl PartialEq for HashKey {
    fn eq(&self, other: &HashKey) -> bool {
        self.id == other.id
    }
}

impl Eq for HashKey {}

impl HashKey {
    /// The HTTP header that has it, in hexadecimal. A URL would show in messages and logs.
    pub const HEADER: &str = "plimsoll-hash-key";
    /// The SQL type of a hash.
    pub(super) const TYPE: &str = "char(64)";
    const BYTES_MIN: usize = 16;

    /// # Errors
    /// It is so short that trying all keys would find it.
    pub fn new(key: &[u8]) -> Result<HashKey, String> {
        if key.len() < HashKey::BYTES_MIN {
            return Err(format!(
                "the hash key has fewer than {} bytes. Make one with `openssl rand -hex 32`",
                HashKey::BYTES_MIN
            ));
        }
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"plimsoll seal"), key);
        let cipher = aead::UnboundKey::new(&aead::CHACHA20_POLY1305, derived.as_ref());
        let cipher = Box::new(aead::LessSafeKey::new(cipher.expect("a key of 32 bytes")));
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        let id = hex::encode(&hmac::sign(&key, b"plimsoll key id").as_ref()[..8]);
        Ok(HashKey { key, cipher, id })
    }

    /// The value of [`HashKey::HEADER`].
    pub fn header(key: &Secret) -> String {
        hex::encode(key.reveal())
    }

    /// # Errors
    /// It is not what [`HashKey::header`] gives.
    pub fn from_header(value: &[u8]) -> Result<HashKey, String> {
        let invalid = |_| format!("the header {} is not hexadecimal", HashKey::HEADER);
        HashKey::new(&hex::decode(value).map_err(invalid)?)
    }

    /// Tells it from other keys, and may be stored and shown.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Encrypts. The nonce is a hash of `bytes`, so equal ones give the same text.
    pub(super) fn seal(&self, mut bytes: Vec<u8>) -> Option<String> {
        let nonce = *hmac::sign(&self.key, &bytes).as_ref().first_chunk::<{ aead::NONCE_LEN }>()?;
        let once = aead::Nonce::assume_unique_for_key(nonce);
        self.cipher.seal_in_place_append_tag(once, aead::Aad::empty(), &mut bytes).ok()?;
        Some(hex::encode([&nonce[..], &bytes[..]].concat()))
    }

    /// `None` if another key has sealed it.
    pub(super) fn unseal(&self, text: &str) -> Option<Vec<u8>> {
        let mut bytes = hex::decode(text).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut::<{ aead::NONCE_LEN }>()?;
        let once = aead::Nonce::assume_unique_for_key(*nonce);
        Some(self.cipher.open_in_place(once, aead::Aad::empty(), rest).ok()?.to_vec())
    }

    /// NULL stays NULL. `None` for what stands for a value that is not known.
    pub fn hash(&self, value: &Value) -> Option<Value> {
        let text = |text: String| Cow::Owned(text.into_bytes());
        let bytes: Cow<'_, [u8]> = match value {
            Value::Null => return Some(Value::Null),
            Value::Text(text) => text.as_bytes().into(),
            Value::Bytes { bytes, .. } => bytes[..].into(),
            Value::Integer(number) => text(number.to_string()),
            // MariaDB logs -0, and selects it as 0.
            Value::Float(number) => text((number + 0.0).to_string()),
            Value::Double(number) => text((number + 0.0).to_string()),
            Value::Document(document) => text(document.to_string()),
            Value::Geometry { srid, wkb } => [&srid.to_le_bytes()[..], wkb].concat().into(),
            Value::Vector(numbers) => numbers.iter().flat_map(|it| it.to_le_bytes()).collect(),
            Value::Ambiguous { .. } | Value::UnknownLabel | Value::Differences(_) => return None,
        };
        Some(Value::text(hex::encode(hmac::sign(&self.key, &bytes))))
    }
}
