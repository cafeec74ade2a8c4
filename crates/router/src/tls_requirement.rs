//! Applies a server's TLS requirements to a client without TLS. [pure]
//!
//! A server judges the router's connection, which `router.server_tls` may encrypt whatever the client uses. The router
//! therefore reads the requirements on that connection. A refused login without TLS would count toward locking the
//! account, so one is tried only if they cannot be read, and TLS is optional.

/// Every account may run these. A proxy user's own account cannot be shown.
pub const QUERIES: [&str; 2] = [
    "SELECT CAST(@@require_secure_transport + 0 AS BINARY) FROM DUAL WHERE COALESCE(@@proxy_user, '') = '' LIMIT 1",
    "SHOW CREATE USER CURRENT_USER()",
];

/// Why a client needs TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TlsRequired {
    #[error("the server has require_secure_transport=ON")]
    ByServer,
    #[error("the account requires TLS")]
    ByAccount,
    #[error("the router cannot read whether the account requires TLS")]
    Unknown,
}

/// Whether a client without TLS may use the account. Takes the value of each of the [`QUERIES`].
pub fn check(setting: Option<&[u8]>, account: Option<&[u8]>) -> Result<(), TlsRequired> {
    let account = String::from_utf8_lossy(account.unwrap_or_default());
    // Quotes are ignored, because a password hash may have any bytes. That can only refuse too much.
    let requires = |option: &&str| account.contains(&format!(" REQUIRE {option}"));
    match setting {
        Some(b"1") => Err(TlsRequired::ByServer),
        _ if ["SSL", "X509", "CIPHER", "ISSUER", "SUBJECT"].iter().any(requires) => {
            Err(TlsRequired::ByAccount)
        }
        Some(b"0") if account.starts_with("CREATE USER ") => Ok(()),
        _ => Err(TlsRequired::Unknown),
    }
}
