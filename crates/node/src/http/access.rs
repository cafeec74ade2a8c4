//! HTTP authentication: tokens and certificates, which can be renewed while the port is open.

use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use ring::rand::SystemRandom;
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use schemars::JsonSchema;
use serde::Serialize;

use super::cross_site::Proof;
use super::error;
use super::own_certificate::OwnCertificates;
use crate::Error;
use crate::certificate::{self, Expiry};
use crate::config::{Encryption, HttpAccess, HttpTls, Origin, Secret};
use crate::explain::Code;
use crate::rotation::Jobs;

/// What the request's credentials allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// Every route.
    Full,
    /// Status and metrics only.
    ReadOnly,
}

/// The credentials that a request must currently present. Clones share their state.
#[derive(Clone)]
pub struct HttpAuth(Arc<RwLock<Arc<Keys>>>, pub(crate) Arc<OnceLock<Jobs>>);

/// The tokens and certificates read at startup or at one renewal.
pub struct Keys {
    tokens: Option<Tokens>,
    read_tokens: Tokens,
    origins: Arc<[Origin]>,
    tls: Option<Arc<ServerConfig>>,
    /// Only without `tls`.
    own_certificates: Option<Arc<OwnCertificates>>,
    requires_https: bool,
    expiries: Vec<Expiry>,
}

impl HttpAuth {
    /// Reads the credential files. The error names an unusable file, or a certificate and key that do not match.
    pub fn open(access: &HttpAccess) -> Result<HttpAuth, Error> {
        Ok(HttpAuth(Arc::new(RwLock::new(Arc::new(Keys::load(access)?))), Arc::default()))
    }

    /// Reads new tokens and certificates, for [`HttpAuth::put`].
    ///
    /// # Errors
    /// As [`HttpAuth::open`]; HTTPS cannot be switched on or off.
    pub(crate) fn reload(&self, access: &HttpAccess) -> Result<Keys, Error> {
        let keys = Keys::load(access)?;
        let switched = keys.tls.is_some() != self.keys().tls.is_some();
        if switched {
            Err(Error::fatal(
                Code::TLS_FILES,
                "[http] tls was added or removed: that needs a restart",
            ))
        } else {
            Ok(keys)
        }
    }

    /// Switches to these keys. Open connections are kept, but each new request is checked against the new tokens.
    pub fn put(&self, keys: Keys) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
    }

    /// The certificates' expiry times; empty without HTTPS.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.keys().expiries.clone()
    }

    pub(super) fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.keys().tls.clone()
    }

    pub(super) fn own_certificates(&self) -> Option<Arc<OwnCertificates>> {
        self.keys().own_certificates.clone()
    }

    pub(super) fn requires_https(&self) -> bool {
        self.keys().requires_https
    }

    pub(super) fn trusted_origins(&self) -> Arc<[Origin]> {
        self.keys().origins.clone()
    }

    /// What a request with these headers may do; `None`: nothing. The TLS handshake has already checked
    /// the client's certificate.
    pub(super) fn admits(&self, headers: &HeaderMap) -> Option<(Access, Proof)> {
        let keys = self.keys();
        let Some(tokens) = &keys.tokens else {
            let proof = if keys.tls.is_some() { Proof::Ambient } else { Proof::None };
            return Some((Access::Full, proof));
        };
        let (token, proof) = shown(headers)?;
        match (tokens.know(&token), keys.read_tokens.know(&token)) {
            (true, _) => Some((Access::Full, proof)),
            (false, true) => Some((Access::ReadOnly, proof)),
            (false, false) => None,
        }
    }

    fn keys(&self) -> Arc<Keys> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Keys {
    fn load(access: &HttpAccess) -> Result<Keys, Error> {
        let tokens =
            (!access.tokens.is_empty()).then(|| Tokens::new(&access.tokens)).transpose()?;
        let read_tokens = Tokens::new(&access.read_tokens)?;
        let origins = access.trusted_origins.as_slice().into();
        let own = access.own_https.as_ref().filter(|_| access.tls.is_none());
        let mut expiries = Vec::new();
        if let Some(tls) = &access.tls {
            expiries.push(certificate::expiry("http.tls.cert", &tls.cert)?);
            if let Some(ca) = &tls.client_ca {
                expiries.push(certificate::expiry("http.tls.client_ca", ca)?);
            }
        }
        Ok(Keys {
            tokens,
            read_tokens,
            origins,
            tls: access.tls.as_ref().map(server_config).transpose()?.map(Arc::new),
            own_certificates: own.map(|own| Arc::new(OwnCertificates::new(own.ca.clone()))),
            requires_https: own.is_some_and(|own| own.encryption == Encryption::Required),
            expiries,
        })
    }
}

fn server_config(tls: &HttpTls) -> Result<ServerConfig, Error> {
    let provider = crate::crypto::provider();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(error::tls)?;
    let builder = match &tls.client_ca {
        None => builder.with_no_client_auth(),
        Some(ca) => {
            let roots = Arc::new(certificate::authorities(ca)?);
            let clients = WebPkiClientVerifier::builder_with_provider(roots, provider)
                .build()
                .map_err(error::client_authority)?;
            builder.with_client_cert_verifier(clients)
        }
    };
    let (chain, key) = (certificate::chain(&tls.cert)?, certificate::key(&tls.key)?);
    let mut config = builder.with_single_cert(chain, key).map_err(error::tls)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// The accepted tokens, each as its HMAC under a key of this process: comparing two HMACs is in
/// constant time whatever the lengths are.
struct Tokens {
    key: hmac::Key,
    tags: Vec<hmac::Tag>,
}

impl Tokens {
    fn new(tokens: &[Secret]) -> Result<Tokens, Error> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        let key = key.map_err(|_| {
            Error::fatal(Code::SYSTEM, "cannot get random bytes from the operating system")
        })?;
        let tag = |token: &Secret| hmac::sign(&key, token.reveal().as_bytes());
        let tags = tokens.iter().map(tag).collect();
        Ok(Tokens { key, tags })
    }

    fn know(&self, token: &[u8]) -> bool {
        let holds = |tag: &hmac::Tag| hmac::verify(&self.key, token, tag.as_ref()).is_ok();
        // Compare every token, so that timing does not reveal which one matched.
        self.tags.iter().fold(false, |known, tag| known | holds(tag))
    }
}

/// The token as bearer (RFC 6750), or as password of any user (RFC 7617): gh-ost and load balancers can
/// be given a URL with a password, but no header.
fn shown(headers: &HeaderMap) -> Option<(Vec<u8>, Proof)> {
    let value = headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, rest) = value.split_at(value.iter().position(|byte| *byte == b' ')?);
    let rest = rest.trim_ascii();
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some((rest.to_vec(), Proof::Bearer));
    }
    let pair = scheme.eq_ignore_ascii_case(b"basic").then(|| STANDARD.decode(rest).ok())??;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some((pair.get(colon + 1..)?.to_vec(), Proof::Ambient))
}
