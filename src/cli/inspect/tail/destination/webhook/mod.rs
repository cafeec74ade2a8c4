//! A webhook as a destination: JSON arrays in POST requests, one at a time.

mod request;
mod sender;
mod signature;

use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use ureq::http::Uri;
use url::Url;

use self::request::Client;
use self::sender::Webhook;
use self::signature::Signer;
use super::ledger::Ledger;
use crate::setup::sha256;
use crate::terminal::failure::Usage;
use crate::terminal::output::note;

/// Any part of its URL but the origin may be a secret.
pub(super) struct Endpoint {
    origin: String,
    /// Without the login.
    uri: Uri,
    authorization: Option<String>,
    signer: Option<Signer>,
}

impl Endpoint {
    pub fn new(url: &str, secret_file: Option<&Path>) -> anyhow::Result<Endpoint> {
        let invalid = || {
            Usage(
                "--to is not a valid URL; percent-encode the special characters of a password"
                    .to_owned(),
            )
        };
        let mut url = Url::parse(url).map_err(|_| invalid())?;
        let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let authorization = (login != ":").then(|| {
            format!("Basic {}", STANDARD.encode(percent_decode_str(&login).collect::<Vec<u8>>()))
        });
        url.set_password(None).and_then(|()| url.set_username("")).map_err(|()| invalid())?;
        // A `#` in a password would make its start the host and port.
        if url.fragment().is_some() {
            return Err(invalid().into());
        }
        let (origin, uri) =
            (url.origin().ascii_serialization(), url.as_str().parse().map_err(|_| invalid())?);
        Ok(Endpoint { origin, uri, authorization, signer: Signer::find(secret_file)? })
    }

    pub fn name(&self) -> String {
        self.origin.clone()
    }

    /// It differs with the path and the query, and does not show them.
    pub fn identity(&self) -> String {
        let checksum = hex::encode(&sha256(self.uri.to_string().as_bytes())[..4]);
        format!("{}/… (checksum {checksum})", self.origin)
    }

    pub fn open(self, ledger: Arc<Ledger>) -> anyhow::Result<Webhook> {
        if self.signer.is_none() {
            note(
                "plimsoll tail: note: requests are not signed; to sign them, pass --webhook-secret-file",
            );
        }
        Ok(Webhook::start(
            Client::new(self.uri, self.authorization, self.signer)?,
            self.origin,
            ledger,
        )?)
    }
}
