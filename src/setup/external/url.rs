//! The URL of an external source: `mysql://USER@HOST:PORT/DATABASE?ssl-mode=MODE&ssl-ca=FILE`. [pure]

use std::path::PathBuf;

use plimsoll_node::config::TlsMode;

use crate::setup::mysql::url::{ServerUrl, decode, without_password};

const FORM: &str = "write mysql://USER@HOST:PORT/DATABASE, and percent-encode special characters";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExternalUrl {
    pub server: ServerUrl,
    pub database: Option<String>,
    pub tls: TlsMode,
}

impl ExternalUrl {
    /// An error never quotes `text`, which may hold a password.
    pub fn parse(text: &str) -> Result<ExternalUrl, String> {
        let mut url = without_password(text, FORM)?;
        let database = url.path().strip_prefix('/').filter(|name| !name.is_empty());
        let database = database.map(decode).transpose()?;
        if database.as_ref().is_some_and(|name| name.contains(['/', '.', ',', '*'])) {
            return Err("the URL's database name cannot have one of / . , * (leave it out, and select tables instead)".into());
        }
        let (mut mode, mut ca, mut others) = (None, None, Vec::new());
        for parameter in url.query().unwrap_or_default().split('&').filter(|one| !one.is_empty()) {
            match parameter.split_once('=') {
                Some(("ssl-mode", name)) if mode.is_none() => mode = Some(name.to_uppercase()),
                Some(("ssl-ca", path)) if ca.is_none() && !path.is_empty() => {
                    ca = Some(PathBuf::from(decode(path)?));
                }
                Some(("socket" | "unix_socket" | "password", _)) => others.push(parameter),
                _ => {
                    return Err(
                        "the URL's only parameters are one ssl-mode, ssl-ca and socket".into()
                    );
                }
            }
        }
        let (tls, query) = (tls(mode.as_deref(), ca)?, others.join("&"));
        if database.is_some() {
            url.set_path("");
        }
        url.set_query(Some(&query));
        Ok(ExternalUrl { server: ServerUrl::parse(url.as_str())?, database, tls })
    }

    /// The pattern for all tables of the URL's database.
    pub fn tables(&self) -> Option<String> {
        self.database.as_ref().map(|name| format!("{name}.*"))
    }
}

/// As in the `mysql` client, `ssl-ca` alone means `VERIFY_CA`.
fn tls(mode: Option<&str>, ca: Option<PathBuf>) -> Result<TlsMode, String> {
    match (mode, ca) {
        (None | Some("DISABLED"), None) => Ok(TlsMode::Disabled),
        (None | Some("VERIFY_CA"), Some(ca)) => Ok(TlsMode::VerifyCa { ca }),
        (Some("VERIFY_IDENTITY"), Some(ca)) => Ok(TlsMode::VerifyFull { ca }),
        _ => Err("TLS needs a check of the server's certificate: write ?ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE, or \
                  VERIFY_CA to accept any host name"
            .to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::mysql::url::Endpoint;

    #[test]
    fn every_part_is_read() {
        let text =
            "mysql://a%40b@db.example:3307/my%20shop?ssl-ca=/a+b.pem&ssl-mode=verify_identity";
        let endpoint = Endpoint::Tcp("db.example".into(), 3307);
        let expected = ExternalUrl {
            server: ServerUrl { user: "a@b".into(), endpoint },
            database: Some("my shop".into()),
            tls: TlsMode::VerifyFull { ca: "/a+b.pem".into() },
        };
        assert_eq!(ExternalUrl::parse(text), Ok(expected));
        let url = ExternalUrl::parse("mariadb://r@localhost/?socket=/run/my%20.sock").unwrap();
        assert_eq!(
            (url.server.endpoint, url.database),
            (Endpoint::Socket("/run/my .sock".into()), None)
        );
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (text, expected) in [
            ("mysql://r:hunter2@db/shop", "--password-file"),
            ("mysql://r@db/shop?password=hunter2", "--password-file"),
            ("mysql://r@db/shop?ssl-mode=REQUIRED", "ssl-ca=FILE"),
            ("mysql://r@db/shop?ssl-mode=DISABLED&ssl-ca=a", "ssl-ca=FILE"),
            ("mysql://r@db/shop?pwd=hunter2", "only parameters"),
            ("mysql://r@db/a*", "select tables"),
            ("postgres://r@db/shop", "not PostgreSQL"),
        ] {
            let error = ExternalUrl::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
