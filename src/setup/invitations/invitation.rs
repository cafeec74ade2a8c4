//! The text of an invitation. [pure]
//!
//! `plm1_`, then in URL-safe base64: the certificate's SHA-256, the secret, the coordinator's `host:port`,
//! and a CRC32 of those three, which detects a copy that was cut short. It starts with `plm1p_` if the cluster's
//! source is PostgreSQL, because `join --server postgres://...` then means a standby.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use plimsoll_node::config::check_address;

const PREFIX: &str = "plm1_";
const POSTGRES_PREFIX: &str = "plm1p_";
/// Enough for the longest host name.
const BYTES_MAX: usize = 512;

/// Not `Debug`: it holds a secret.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Invitation {
    /// `coordinator.join`.
    pub address: String,
    /// SHA-256 of the certificate presented there.
    pub pin: [u8; 32],
    pub secret: [u8; 16],
    pub postgres_source: bool,
}

impl Invitation {
    pub fn encode(&self) -> String {
        let mut bytes = [&self.pin[..], &self.secret, self.address.as_bytes()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        let prefix = if self.postgres_source { POSTGRES_PREFIX } else { PREFIX };
        format!("{prefix}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Ignores other words in `text`, so a file may hold a whole line of `plimsoll invite`.
    pub fn parse(text: &str) -> Result<Invitation, &'static str> {
        let words = text.trim_start_matches('\u{feff}').split_whitespace();
        let mut found =
            words.filter(|word| word.starts_with(PREFIX) || word.starts_with(POSTGRES_PREFIX));
        match (found.next(), found.next()) {
            (None, _) => Err("this is not an invitation, which starts with plm1_"),
            (Some(_), Some(_)) => Err("there are several invitations; give this host only one"),
            (Some(word), None) => {
                decode(word).ok_or("the invitation is damaged or incomplete; copy it again")
            }
        }
    }
}

fn decode(word: &str) -> Option<Invitation> {
    let (postgres_source, (_, encoded)) =
        (word.starts_with(POSTGRES_PREFIX), word.split_once('_')?);
    let bytes = (encoded.len() <= BYTES_MAX).then(|| URL_SAFE_NO_PAD.decode(encoded))?.ok()?;
    let (content, crc) = bytes.split_last_chunk::<4>()?;
    let (pin, rest) = content.split_first_chunk()?;
    let (secret, address) = rest.split_first_chunk()?;
    let address = String::from_utf8(address.to_vec()).ok()?;
    let whole = crc32fast::hash(content).to_be_bytes() == *crc && check_address(&address).is_ok();
    whole.then_some(Invitation { address, pin: *pin, secret: *secret, postgres_source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_invitation_is_read() {
        let invitation = Invitation {
            address: "[::1]:7102".into(),
            pin: [1; 32],
            secret: [2; 16],
            postgres_source: false,
        };
        let other = Invitation { postgres_source: true, ..invitation.clone() };
        assert!(Invitation::parse(&other.encode()) == Ok(other));
        let text = invitation.encode();
        for saved in [format!("\u{feff}{text}\r\n"), format!("plimsoll join --invitation {text}\n")]
        {
            assert!(Invitation::parse(&saved) == Ok(invitation.clone()));
        }
        assert!((0..text.len()).all(|end| Invitation::parse(&text[..end]).is_err()));
        assert!(Invitation::parse(&format!("{text}\n{text}")).is_err());
    }
}
