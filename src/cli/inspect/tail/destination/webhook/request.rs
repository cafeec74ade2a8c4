//! One attempt to deliver a batch, and what its answer means.

use std::io::Read;
use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use plimsoll_node::certificate;
use ureq::http::{StatusCode, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::signature::Signer;
use crate::cluster::causes;
use crate::wall_clock::Time;

const CONNECT: Duration = Duration::from_secs(10);
/// Without a byte in either direction.
const STALLED: Duration = Duration::from_secs(60);
/// A longer `Retry-After` is more likely a mistake.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The connection is used again only if the answer was read to its end.
const ANSWER_BYTES: u64 = 64 << 10;
const REASON_CHARACTERS: usize = 200;

pub(super) enum Answer {
    Confirmed,
    /// Why, and the least pause before the next attempt.
    Retry(String, Duration),
    Refused(StatusCode, String),
}

pub(super) struct Client {
    agent: ureq::Agent,
    uri: Uri,
    authorization: Option<String>,
    signer: Option<Signer>,
}

impl Client {
    /// Trusts the host's CAs, or without any those of browsers.
    pub fn new(
        uri: Uri,
        authorization: Option<String>,
        signer: Option<Signer>,
    ) -> anyhow::Result<Client> {
        let file = certificate::system_roots();
        let mut roots = RootCerts::WebPki;
        if uri.scheme_str() == Some("https")
            && (file.exists() || std::env::var_os("SSL_CERT_FILE").is_some())
        {
            let all: Vec<_> = certificate::chain(&file)?
                .iter()
                .map(|der| Certificate::from_der(der).to_owned())
                .collect();
            roots = RootCerts::new_with_certs(&all);
        }
        let tls = TlsConfig::builder()
            .root_certs(roots)
            .unversioned_rustls_crypto_provider(plimsoll_node::crypto::provider())
            .build();
        let config = ureq::Agent::config_builder()
            .tls_config(tls)
            .user_agent(concat!("plimsoll/", env!("CARGO_PKG_VERSION")))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_redirects_will_error(false)
            .timeout_connect(Some(CONNECT))
            .timeout_per_read(Some(STALLED))
            .timeout_per_write(Some(STALLED));
        Ok(Client {
            agent: plimsoll_node::dns::http_agent(config.build()),
            uri,
            authorization,
            signer,
        })
    }

    pub fn post(&self, id: &str, body: &[u8]) -> Answer {
        let timestamp = now().as_second().to_string();
        let mut request = self.agent.post(&self.uri).content_type("application/json");
        request = request.header("webhook-id", id).header("webhook-timestamp", &timestamp);
        if let Some(signer) = &self.signer {
            request = request.header("webhook-signature", signer.sign(id, &timestamp, body));
        }
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let mut answer = match request.send(body) {
            Ok(answer) => answer,
            Err(ureq::Error::BadUri(_)) => {
                return Answer::Retry("the URL is not valid".to_owned(), Duration::ZERO);
            }
            Err(error) => return Answer::Retry(causes(&error), Duration::ZERO),
        };
        let mut text = Vec::new();
        // The status alone decides.
        let _ = answer.body_mut().as_reader().take(ANSWER_BYTES).read_to_end(&mut text);
        let (status, mut why) = (answer.status(), format!("HTTP status {}", answer.status()));
        match status.as_u16() {
            200..300 => return Answer::Confirmed,
            408 | 429 | 500.. => {
                let header =
                    answer.headers().get("retry-after").and_then(|value| value.to_str().ok());
                let pause = header.and_then(|text| retry_after(text, now()));
                return Answer::Retry(why, pause.unwrap_or_default());
            }
            // The text of other answers tends to repeat the URL.
            400 | 409 | 422 if !text.is_empty() => {
                let text: String =
                    String::from_utf8_lossy(&text).trim().chars().take(REASON_CHARACTERS).collect();
                let path = self
                    .uri
                    .path()
                    .split('/')
                    .chain(self.uri.query().into_iter().flat_map(|it| it.split(['&', '='])));
                let hidden = path
                    .filter(|part| part.len() >= 8)
                    .fold(text, |text, part| text.replace(part, "<hidden>"));
                why += &format!(", {hidden:?}");
            }
            _ => {}
        }
        Answer::Refused(status, why)
    }
}

fn now() -> Timestamp {
    Timestamp::from_microsecond(Time::now().micros()).unwrap_or_default()
}

/// The header has seconds or a date.
fn retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    let pause = match text.trim().parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            DateTimeParser::new().parse_timestamp(text).ok()?.duration_since(now).try_into().ok()?
        }
    };
    Some(pause.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_retry_after() {
        let now = "1994-11-06T08:49:00Z".parse().unwrap();
        for (text, seconds) in [
            ("120", Some(120)),
            ("99999999", Some(3600)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", Some(37)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", None),
            ("-1", None),
            ("", None),
        ] {
            assert_eq!(retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
