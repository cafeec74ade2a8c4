//! Defaults and checks of the keys that every table with a connection to a database server has.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

use super::error::Problem;
use super::files::Files;
use super::{ClientCertificate, TlsMode};

/// TLS for connections to a server.
#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RawTlsMode {
    /// As "preferred" for a server on another host, and as "disabled" on this host.
    #[default]
    Auto,
    /// Plain TCP.
    Disabled,
    /// TLS if the server offers it; accepts any certificate.
    Preferred,
    /// TLS; accepts any certificate.
    Required,
    /// TLS; verifies the certificate chain.
    VerifyCa,
    /// TLS; verifies the certificate chain and the host name.
    VerifyFull,
}

pub(super) fn host() -> String {
    "127.0.0.1".to_owned()
}

pub(super) fn user() -> String {
    "plimsoll".to_owned()
}

pub(super) fn yes() -> bool {
    true
}

pub(super) fn tls_mode(
    mode: RawTlsMode,
    ca: Option<PathBuf>,
    files: &Files,
) -> Result<TlsMode, Problem> {
    match (mode, ca.map(|ca| files.path(ca))) {
        (RawTlsMode::VerifyCa, Some(ca)) => Ok(TlsMode::VerifyCa { ca }),
        (RawTlsMode::VerifyCa, None) => Err(Problem::MissingCa("verify-ca")),
        (RawTlsMode::VerifyFull, ca) => {
            Ok(TlsMode::VerifyFull { ca: ca.unwrap_or_else(crate::certificate::system_roots) })
        }
        (_, Some(_)) => Err(Problem::UnusedCa),
        (RawTlsMode::Auto, None) => Ok(TlsMode::Auto),
        (RawTlsMode::Disabled, None) => Ok(TlsMode::Disabled),
        (RawTlsMode::Preferred, None) => Ok(TlsMode::Preferred),
        (RawTlsMode::Required, None) => Ok(TlsMode::Required),
    }
}

pub(super) fn client_certificate(
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    files: &Files,
) -> Result<Option<ClientCertificate>, Problem> {
    match (cert, key) {
        (None, None) => Ok(None),
        (Some(cert), key) => {
            let key = files.path(key.unwrap_or_else(|| cert.clone()));
            Ok(Some(ClientCertificate { cert: files.path(cert), key }))
        }
        (None, Some(_)) => Err(Problem::MissingCertificate),
    }
}

pub(super) fn port(port: u16) -> Result<(), Problem> {
    let (least, most) = ("1".to_owned(), u16::MAX.to_string());
    if port == 0 { Err(Problem::Range { value: port.to_string(), least, most }) } else { Ok(()) }
}

pub(super) fn non_empty(text: String, fix: &'static str) -> Result<String, Problem> {
    if text.is_empty() { Err(Problem::Empty(fix)) } else { Ok(text) }
}
