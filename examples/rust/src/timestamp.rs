//! The tokens of one HTTP request. schemas/token.md has their format.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::COOKIE;
use http::{HeaderMap, HeaderName, HeaderValue};

/// The request and response header.
pub const HEADER: HeaderName = HeaderName::from_static("plimsoll-timestamp");
pub(crate) const COOKIE_PREFIX: &str = "plimsoll_timestamp=";
/// Stands for a malformed or missing token. It sorts last and routers refuse it, so the next read
/// is a strong one.
pub(crate) const UNKNOWN: &str = "a___________________________";

/// A token's timestamp, for ordering, and its validated text.
type Token = (u64, String);

/// `None` for an empty text.
fn parse(text: &str) -> Option<Token> {
    let text = text.trim();
    let timestamp = || {
        let encoded = text.strip_prefix('a').filter(|rest| rest.len() == 27)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        Some(u64::from_be_bytes(bytes.get(8..16)?.try_into().ok()?))
    };
    match timestamp() {
        Some(timestamp) => Some((timestamp, text.to_owned())),
        None => (!text.is_empty()).then(|| (u64::MAX, UNKNOWN.to_owned())),
    }
}

fn joined(headers: &HeaderMap, name: &HeaderName) -> String {
    let values: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
    String::from_utf8_lossy(&values.join(&b',')).into_owned()
}

/// Tracks the newest token that a request has received or created. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Timestamp(Arc<Mutex<BTreeSet<Token>>>);

impl Timestamp {
    pub(crate) fn of_request(headers: &HeaderMap) -> Timestamp {
        let (header, cookies) = (joined(headers, &HEADER), joined(headers, &COOKIE));
        let cookies =
            cookies.split([';', ',']).filter_map(|one| one.trim().strip_prefix(COOKIE_PREFIX));
        let timestamp = Timestamp::default();
        timestamp.add(header.split(',').chain(cookies));
        timestamp
    }

    /// 28 characters that are safe in SQL comments and headers.
    pub fn newest(&self) -> Option<String> {
        self.tokens().last().map(|(_, text)| text.clone())
    }

    /// Puts the newest token into the headers of a request to another service.
    pub fn send(&self, headers: &mut HeaderMap) {
        if let Some(Ok(token)) = self.newest().map(HeaderValue::try_from) {
            headers.insert(HEADER, token);
        }
    }

    /// Keeps the token in the headers of another service's response.
    pub fn receive(&self, headers: &HeaderMap) {
        self.add(joined(headers, &HEADER).split(','));
    }

    pub(crate) fn add<'a>(&self, untrusted: impl IntoIterator<Item = &'a str>) {
        self.tokens().extend(untrusted.into_iter().filter_map(parse).max());
    }

    /// Replaces a token with that of a strong read.
    pub(crate) fn replace(&self, unusable: &str, fresh: &str) {
        let mut tokens = self.tokens();
        tokens.retain(|(_, text)| text != unusable);
        tokens.extend(parse(fresh));
    }

    fn tokens(&self) -> MutexGuard<'_, BTreeSet<Token>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
