//! The symmetric signatures of Standard Webhooks.

use std::path::Path;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use plimsoll_node::text_file;
use ring::hmac;

use crate::explain::{Code, Coded};

const VARIABLE: &str = "PLIMSOLL_WEBHOOK_SECRET";
/// The least that the standard allows.
const SECRET_MIN: usize = 24;

pub(super) struct Signer(hmac::Key);

impl Signer {
    /// With the secret in `file`, or else in the environment.
    pub fn find(file: Option<&Path>) -> anyhow::Result<Option<Signer>> {
        let (place, text) = match (file, std::env::var_os(VARIABLE)) {
            (Some(file), _) => {
                let place = file.display().to_string();
                let text = text_file::read(file).with_context(|| format!("cannot read {place}"))?;
                (place, text)
            }
            (None, Some(text)) => (format!("${VARIABLE}"), text.to_string_lossy().into_owned()),
            (None, None) => return Ok(None),
        };
        let why = format!(
            "{place} must have whsec_ and at least {SECRET_MIN} bytes in base64, as from `echo whsec_$(openssl rand -base64 32)`"
        );
        Ok(Some(Signer::new(&text).ok_or_else(|| Coded::new(Code::CONFIG_VALUE, why))?))
    }

    fn new(text: &str) -> Option<Signer> {
        let text = text.trim_start_matches('\u{feff}').trim().strip_prefix("whsec_")?;
        let secret = STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
        (secret.len() >= SECRET_MIN).then(|| Signer(hmac::Key::new(hmac::HMAC_SHA256, &secret)))
    }

    /// The header `webhook-signature`.
    pub fn sign(&self, id: &str, timestamp: &str, body: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(format!("{id}.{timestamp}.").as_bytes());
        context.update(body);
        format!("v1,{}", STANDARD.encode(context.sign()))
    }
}
