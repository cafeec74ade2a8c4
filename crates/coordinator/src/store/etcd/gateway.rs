//! A client of etcd's JSON gateway. Each request goes to the first node that answers.
//!
//! The gateway encodes bytes as base64 and 64-bit numbers as strings. Every request must be safe to repeat.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_node::config::{EtcdConfig, Secret};
use plimsoll_node::http::client_tls;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::super::Error;

/// After this timeout, the request goes to the next node.
const ANSWER: Duration = Duration::from_secs(1);
/// The state of 100 members is 60 KiB, and a third more as base64.
const ANSWER_MAX: u64 = 4 << 20;
/// Characters of an error text that are shown: a proxy may answer with a whole page.
const SHOWN_MAX: usize = 300;

#[derive(Debug)]
pub(super) struct Gateway {
    agent: ureq::Agent,
    endpoints: Vec<String>,
    login: Option<(String, Secret)>,
    /// The token from the last login.
    token: Mutex<Option<String>>,
    /// The node that answered last, which is tried first.
    last: AtomicUsize,
}

/// Why a request to a node failed.
#[derive(Debug, PartialEq, Eq)]
enum Refusal {
    /// Another node may succeed.
    Node(String),
    /// The token is no longer known.
    Token,
    /// Every node would refuse the request.
    Final(String),
}

#[derive(Deserialize)]
struct Authenticated {
    token: String,
}

impl Gateway {
    /// Fails if a PEM file is unusable.
    pub fn new(config: &EtcdConfig) -> Result<Gateway, plimsoll_node::Error> {
        let own = config.own.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path()));
        let agent = ureq::Agent::config_builder()
            .tls_config(client_tls(config.ca.as_deref(), own)?)
            .timeout_global(Some(ANSWER))
            .proxy(None)
            .http_status_as_error(false)
            .build();
        let (endpoints, login) = (config.endpoints.clone(), config.login.clone());
        let (token, last) = (Mutex::new(None), AtomicUsize::new(0));
        Ok(Gateway { agent: plimsoll_node::dns::http_agent(agent), endpoints, login, token, last })
    }

    /// `doing` describes the request in error messages.
    pub async fn ask<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Self>,
        doing: &'static str,
        path: &'static str,
        body: Value,
    ) -> Result<T, Error> {
        let gateway = self.clone();
        let asked = tokio::task::spawn_blocking(move || gateway.ask_all(path, &body)).await;
        let answer = asked.map_err(|_| Error::BrokenOff)?;
        let answer = answer.and_then(|answer| {
            serde_json::from_value(answer).map_err(|error| format!("invalid response: {error}"))
        });
        answer.map_err(|why| Error::Etcd { doing, why })
    }

    /// The first endpoint's metrics, in Prometheus's text format.
    pub async fn metrics(self: &Arc<Self>) -> Option<String> {
        let request = self.agent.get(format!("{}/metrics", self.endpoints.first()?));
        let read = move || {
            request.call().ok()?.body_mut().with_config().limit(ANSWER_MAX).read_to_string().ok()
        };
        tokio::task::spawn_blocking(read).await.ok()?
    }

    fn ask_all(&self, path: &str, body: &Value) -> Result<Value, String> {
        let first = self.last.load(Ordering::Relaxed);
        let mut why = "no endpoint is configured".to_owned();
        for turn in 0..self.endpoints.len() {
            let index = (first + turn) % self.endpoints.len();
            let endpoint = &self.endpoints[index];
            let mut answer = self.ask_with_token(endpoint, path, body);
            if matches!(answer, Err(Refusal::Token)) {
                // The token has expired, or the node that issued it has restarted.
                answer = self.ask_with_token(endpoint, path, body);
            }
            match answer {
                Ok(answer) => {
                    self.last.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(Refusal::Final(error)) => return Err(format!("{endpoint}: {error}")),
                Err(Refusal::Node(error)) => why = format!("{endpoint}: {error}"),
                Err(Refusal::Token) => {
                    why = format!("{endpoint}: the authentication token was rejected")
                }
            }
        }
        Err(why)
    }

    fn ask_with_token(&self, endpoint: &str, path: &str, body: &Value) -> Result<Value, Refusal> {
        let Some((user, password)) = &self.login else {
            return self.ask_one(endpoint, path, body, None);
        };
        let known = self.token.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let token = match known {
            Some(token) => token,
            None => {
                let login = json!({"name": user, "password": password.reveal()});
                let answer = self.ask_one(endpoint, "/auth/authenticate", &login, None)?;
                let answer = serde_json::from_value::<Authenticated>(answer);
                answer
                    .map_err(|_| Refusal::Final("the login response has no token".to_owned()))?
                    .token
            }
        };
        let answer = self.ask_one(endpoint, path, body, Some(&token));
        let keep = (!matches!(answer, Err(Refusal::Token))).then_some(token);
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = keep;
        answer
    }

    fn ask_one(
        &self,
        endpoint: &str,
        path: &str,
        body: &Value,
        token: Option<&str>,
    ) -> Result<Value, Refusal> {
        let mut request = self.agent.post(format!("{endpoint}/v3{path}"));
        if let Some(token) = token {
            request = request.header("authorization", token);
        }
        let node = |error: ureq::Error| Refusal::Node(error.to_string());
        let mut answer = request.send_json(body).map_err(node)?;
        let status = answer.status().as_u16();
        let text = answer.body_mut().with_config().limit(ANSWER_MAX).read_to_string();
        if status == 200 {
            let text = text.map_err(node)?;
            return serde_json::from_str(&text)
                .map_err(|_| Refusal::Node("the response is not JSON".to_owned()));
        }
        Err(refusal(status, &text.unwrap_or_default(), token.is_some()))
    }
}

/// Classifies an error response.
fn refusal(status: u16, body: &str, sent_token: bool) -> Refusal {
    let told = error_text(status, body);
    match status {
        401 if sent_token => Refusal::Token,
        // Users or roles have changed since the token was issued.
        _ if sent_token && told.contains("revision of auth store is old") => Refusal::Token,
        400 if told.contains("CommonName of client") => Refusal::Final(format!(
            "{told}. With authentication enabled, etcd's HTTP gateway refuses a client certificate that has \
             a Common Name (CN): issue coordinator.etcd.cert without a CN, and log in with \
             coordinator.etcd.user and password_file"
        )),
        500.. => Refusal::Node(told),
        _ => Refusal::Final(told),
    }
}

/// etcd 3.6 says `message`, earlier versions `error`, and streaming calls nest one in the other. Refusals
/// in front of the gateway are plain text.
fn error_text(status: u16, body: &str) -> String {
    // A line that is no JSON may follow the object.
    let json = serde_json::Deserializer::from_str(body).into_iter::<Value>().next();
    let json = json.and_then(Result::ok).unwrap_or_default();
    let fields = [&json["message"], &json["error"], &json["error"]["message"]];
    let told = fields.into_iter().filter_map(Value::as_str).find(|text| !text.is_empty());
    let shown = |text: &str| text.trim().chars().take(SHOWN_MAX).collect::<String>();
    told.map_or_else(|| format!("status {status}: {:?}", shown(body)), shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_every_etcd_version_are_read() {
        let stale = "etcdserver: revision of auth store is old";
        for body in [
            format!("{}\ntrailer", json!({"error": stale, "code": 3})),
            json!({"code": 3, "message": stale}).to_string(),
            json!({"error": {"code": 3, "message": stale}}).to_string(),
        ] {
            assert_eq!(refusal(400, &body, true), Refusal::Token, "{body}");
            assert_eq!(refusal(400, &body, false), Refusal::Final(stale.to_owned()));
            assert_eq!(refusal(503, &body, false), Refusal::Node(stale.to_owned()));
        }
    }

    #[test]
    fn plain_text_is_quoted_and_bounded() {
        assert_eq!(error_text(404, "404 page not found\n"), r#"status 404: "404 page not found""#);
        assert!(error_text(502, &"x".repeat(10_000)).len() < 2 * SHOWN_MAX);
    }

    #[test]
    fn a_certificate_with_a_common_name_is_explained() {
        let body = "CommonName of client sending a request against gateway will be ignored and not used as expected\n";
        let Refusal::Final(text) = refusal(400, body, false) else { panic!("every node says so") };
        assert!(text.contains("without a CN"), "{text}");
    }
}
