//! Checks a client's proof against a password that is known.

use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use ring::{digest, hmac};

use super::handshake::{ASK_IN_FULL, AuthExchange, Failure, NATIVE, nonce};

const PROVEN: u8 = 3;

impl AuthExchange<'_> {
    /// Whether `proof` is that of `password`. Under TLS, a wrong one is followed by a request for the password.
    pub async fn holds(&mut self, proof: &[u8], password: Option<&[u8]>) -> Result<bool, Failure> {
        // Compare with a dummy password, or the timing would reveal which users exist.
        let against = password.unwrap_or(b"nobody");
        if self.plugin == NATIVE {
            let expected = scramble_native(&self.nonce, against);
            let holds = self.same(proof, expected.as_ref().map(<[u8; 20]>::as_slice));
            return Ok(holds && password.is_some());
        }
        // For an unknown user, a random password makes the check fail.
        if self.holds_sha2(proof, password.unwrap_or(&nonce())) {
            return Ok(true);
        }
        if proof.is_empty() {
            return Ok(false);
        }
        if !self.pipe.is_secure() {
            // sqlx expects an OK next, and would not read one after `PROVEN`.
            let holds = self.same(proof, Some(&nonce_first(&self.nonce, against)));
            return Ok(holds && password.is_some());
        }
        let clear = self.ask(&[1, ASK_IN_FULL]).await?;
        let clear = clear.strip_suffix(&[0]).unwrap_or(&clear);
        Ok(self.same(clear, Some(against)) && password.is_some())
    }

    /// The fast path of `caching_sha2_password`. On success it notifies the client.
    pub fn holds_sha2(&mut self, proof: &[u8], password: &[u8]) -> bool {
        let expected = scramble_sha256(&self.nonce, password);
        let holds = self.same(proof, expected.as_ref().map(<[u8; 32]>::as_slice));
        if holds && !proof.is_empty() {
            self.sequence = self.sequence.wrapping_add(1);
            self.pipe.put_packet(self.sequence, &[1, PROVEN]);
        }
        holds
    }

    /// Compares HMACs, in constant time whatever the lengths are. The proof of an empty password is empty.
    fn same(&self, proof: &[u8], expected: Option<&[u8]>) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.nonce);
        let tag = hmac::sign(&key, expected.unwrap_or_default());
        hmac::verify(&key, proof, tag.as_ref()).is_ok()
    }
}

/// The proof of `caching_sha2_password` as sqlx 0.8 computes it: it hashes the nonce before the password's hash, not
/// after it. A server does not accept that, and asks for the password under its RSA key. Accepting it is safe, because
/// this proof also requires the password.
fn nonce_first(nonce: &[u8], password: &[u8]) -> Vec<u8> {
    let hash = |parts: &[&[u8]]| digest::digest(&digest::SHA256, &parts.concat());
    let once = hash(&[password]);
    let twice = hash(&[once.as_ref()]);
    let mask = hash(&[nonce, twice.as_ref()]);
    once.as_ref().iter().zip(mask.as_ref()).map(|(once, mask)| once ^ mask).collect()
}
