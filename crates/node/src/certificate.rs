//! Loads PEM certificates and keys for rustls, which does the verification. Reads their [`Expiry`] for status, metrics
//! and the log.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use crate::explain::{Code, Coded};

/// How long before a certificate expires the warnings start.
pub(crate) const WARN_BEFORE: Duration = Duration::from_secs(14 * 86_400);

/// A PEM file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: no usable PEM data ({problem}); the file must be readable and contain {wanted}", file.display())]
pub struct Error {
    pub file: PathBuf,
    /// The parser's or the operating system's message.
    pub problem: String,
    /// The expected content.
    pub wanted: &'static str,
}

/// When the certificates of one file expire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The file's configuration key, such as `cluster.tls.cert`.
    pub key: &'static str,
    pub file: PathBuf,
    /// The earliest expiry in the file, as Unix time.
    pub not_after: u64,
}

/// A TLS certificate file and when it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateStatus {
    /// Its configuration key, such as `cluster.tls.cert`.
    pub key: String,
    /// The file.
    pub file: String,
    /// When its first certificate expires, as Unix time.
    pub not_after: u64,
    /// Seconds until then; negative after expiry.
    pub seconds_left: i64,
    /// Whole days until it expires.
    pub days_left: i64,
}

impl Error {
    pub fn code(&self) -> Code {
        Code::TLS_FILES
    }
}

impl Expiry {
    pub fn status(&self, now: SystemTime) -> CertificateStatus {
        let seconds_left = self.seconds_left(now);
        CertificateStatus {
            key: self.key.to_owned(),
            file: self.file.display().to_string(),
            not_after: self.not_after,
            seconds_left,
            days_left: seconds_left.div_euclid(86_400),
        }
    }

    /// Negative after expiry.
    pub fn seconds_left(&self, now: SystemTime) -> i64 {
        let now = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let signed = |seconds: u64| i64::try_from(seconds).unwrap_or(i64::MAX);
        signed(self.not_after) - signed(now)
    }

    /// A warning if the certificate has expired, or expires within [`WARN_BEFORE`].
    pub fn warning(&self, now: SystemTime) -> Option<Coded> {
        self.words(now).map(|text| Coded::new(Code::CERTIFICATE_ENDS, text))
    }

    fn words(&self, now: SystemTime) -> Option<String> {
        let left = self.seconds_left(now);
        let (key, file) = (self.key, self.file.display());
        if left <= 0 {
            return Some(format!(
                "{key}: the certificate in {file} has expired: renew it, then send SIGHUP"
            ));
        }
        let warn = i64::try_from(WARN_BEFORE.as_secs()).unwrap_or(i64::MAX);
        let days = left / 86_400;
        (left < warn)
            .then(|| format!("{key}: {file} expires in {days} days: renew it, then send SIGHUP"))
    }
}

/// All certificates of a file, at least one.
pub fn chain(file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let wanted = "certificates";
    let pem = read_pem(file).map_err(|error| bad(file, &error, wanted))?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match all.map_err(|error| bad(file, &error, wanted)) {
        Ok(none) if none.is_empty() => Err(bad(file, &"no certificate in it", wanted)),
        other => other,
    }
}

pub fn key(file: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let wanted = "a private key";
    let pem = read_pem(file).map_err(|error| bad(file, &error, wanted))?;
    PrivateKeyDer::from_pem_slice(&pem).map_err(|error| bad(file, &error, wanted))
}

/// The bytes of a PEM file, without a byte order mark: that would hide the first section.
pub fn read_pem(file: &Path) -> std::io::Result<Vec<u8>> {
    let bytes = crate::text_file::read_bytes(file)?;
    Ok(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes).to_vec())
}

/// The CAs in a file. There are several during a CA rotation.
pub fn authorities(file: &Path) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in chain(file)? {
        roots.add(certificate).map_err(|error| bad(file, &error, "a CA certificate"))?;
    }
    Ok(roots)
}

/// The earliest expiry among the certificates of `file`.
pub fn expiry(key: &'static str, file: &Path) -> Result<Expiry, Error> {
    let mut first = u64::MAX;
    for certificate in chain(file)? {
        let certificate = Certificate::from_der(&certificate)
            .map_err(|error| bad(file, &error, "X.509 certificates"))?;
        let not_after = certificate.tbs_certificate().validity().not_after;
        first = first.min(not_after.to_unix_duration().as_secs());
    }
    Ok(Expiry { key, file: file.to_owned(), not_after: first })
}

fn bad(file: &Path, problem: &dyn std::fmt::Display, wanted: &'static str) -> Error {
    Error { file: file.to_owned(), problem: problem.to_string(), wanted }
}

/// Where Debian, Red Hat, SUSE and Alpine keep the system's CAs.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The PEM file of the CAs that this host trusts. As for OpenSSL, `SSL_CERT_FILE` names another.
pub fn system_roots() -> PathBuf {
    let usual = || SYSTEM_ROOTS.into_iter().find(|file| Path::new(file).exists());
    let named = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty());
    named.map_or_else(|| usual().unwrap_or(SYSTEM_ROOTS[0]).into(), PathBuf::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_is_read_and_warned_of_in_time() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/wire/testdata");
        let expiry = expiry("cluster.tls.cert", &folder.join("member.pem")).unwrap();
        let end = UNIX_EPOCH + Duration::from_secs(expiry.not_after);
        assert!(expiry.not_after > 4_700_000_000, "good until the 2120s: {}", expiry.not_after);
        assert_eq!(expiry.warning(end - WARN_BEFORE), None);
        let soon = expiry.warning(end - Duration::from_secs(3 * 86_400 + 1)).unwrap();
        assert!(soon.text.contains("in 3 days") && soon.text.contains("member.pem"), "{soon}");
        assert!(expiry.warning(end).unwrap().text.contains("has expired"));
        assert_eq!(expiry.seconds_left(end + Duration::from_secs(2)), -2);
    }

    #[test]
    fn a_file_without_a_certificate_is_named_in_the_error() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/wire/testdata");
        for file in ["member.key", "nowhere.pem"] {
            let error = expiry("http.tls.cert", &folder.join(file)).unwrap_err().to_string();
            assert!(error.contains(file), "{error}");
        }
    }
}
