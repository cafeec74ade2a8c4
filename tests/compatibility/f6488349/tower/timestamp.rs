//! The tokens of one HTTP request. schemas/token.md has their format.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::options::Options;
use super::tokens::{Tokens, UNKNOWN};

/// The request and response header.
pub const HEADER: HeaderName = HeaderName::from_static("plimsoll-timestamp");
const CONSISTENCY: HeaderName = HeaderName::from_static("plimsoll-consistency");
/// A browser's reads are strong for so long after a request that may have written.
const RECENT_SECONDS: u32 = 5;
/// The cookie of a browser that may have written and has no token. Its reads are strong, and `newest` stays empty.
const NO_TOKEN: &str = "none";

fn joined(headers: &HeaderMap, name: &HeaderName) -> String {
    let values: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
    String::from_utf8_lossy(&values.join(&b',')).into_owned()
}

/// Tracks each cluster's newest token that a request has received or created. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Timestamp(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    tokens: Tokens,
    received: Option<String>,
    /// The tokens cover all of the client's writes, so reads need not be strong.
    complete: bool,
    /// By its method.
    may_write: bool,
    wrote: bool,
    /// Connections that have written, and have no token for that yet.
    pending: usize,
}

impl State {
    fn newest(&self) -> Option<String> {
        self.tokens.text()
    }
}

impl Timestamp {
    pub(crate) fn of_request(method: &Method, headers: &HeaderMap, options: &Options) -> Timestamp {
        let (header, cookies) = (joined(headers, &HEADER), joined(headers, &COOKIE));
        let mut own = cookies
            .split([';', ','])
            .filter_map(|one| one.trim().strip_prefix(&options.cookie_name));
        let values = own.clone().filter_map(|rest| rest.strip_prefix('='));
        let wrote = own.any(|rest| rest.starts_with("_recent="))
            || values.clone().any(|value| value == NO_TOKEN);
        let texts = std::iter::once(&*header).chain(values.filter(|value| *value != NO_TOKEN));
        let mut tokens = Tokens::default();
        tokens.add(&Vec::from_iter(texts).join(","));
        let may_write = !options.safe_methods.contains(method);
        Timestamp(Arc::new(Mutex::new(State {
            received: tokens.text(),
            tokens,
            complete: !(may_write || wrote || joined(headers, &CONSISTENCY) == "strong"),
            may_write,
            ..State::default()
        })))
    }

    /// A token, or a list with one for each cluster. It is safe in SQL comments and headers.
    pub fn newest(&self) -> Option<String> {
        self.state().newest()
    }

    /// Puts the newest token into the headers of a request to another service.
    pub fn send(&self, headers: &mut HeaderMap) {
        if let Some(Ok(token)) = self.newest().map(HeaderValue::try_from) {
            headers.insert(HEADER, token);
        }
        if self.is_strong() {
            headers.insert(CONSISTENCY, HeaderValue::from_static("strong"));
        }
    }

    /// Keeps the token in the headers of another service's response.
    pub fn receive(&self, headers: &HeaderMap) {
        let mut state = self.state();
        let before = state.newest();
        state.tokens.add(&joined(headers, &HEADER));
        state.wrote |= state.newest() != before;
    }

    pub(crate) fn respond(&self, headers: &mut HeaderMap, options: &Options) {
        let mut state = self.state();
        state.complete = false;
        let in_doubt = state.pending > 0 || state.may_write && !state.wrote;
        let unknown = in_doubt.then(|| UNKNOWN.to_owned());
        if let Some(Ok(token)) = unknown.or(state.newest()).map(HeaderValue::try_from) {
            headers.insert(HEADER, token);
        }
        let Options { cookie_name: name, cookie_attributes: attributes, .. } = options;
        // Only if it changed, so that a slow read does not overwrite the cookie of a later write.
        let changed = state
            .newest()
            .or(in_doubt.then(|| NO_TOKEN.to_owned()))
            .filter(|token| state.received.as_ref() != Some(token));
        let cookies = [
            changed.map(|token| format!("{name}={token}; {attributes}")),
            (in_doubt || state.wrote)
                .then(|| format!("{name}_recent=1; {attributes}; Max-Age={RECENT_SECONDS}")),
        ];
        for cookie in cookies.into_iter().flatten().flat_map(HeaderValue::try_from) {
            headers.append(SET_COOKIE, cookie);
        }
    }

    pub(crate) fn is_strong(&self) -> bool {
        let state = self.state();
        !state.complete || state.pending > 0
    }

    pub(crate) fn begin_write(&self) {
        self.state().pending += 1;
    }

    pub(crate) fn later_than(&self, token: &str) -> Option<String> {
        self.state().tokens.later_than(token)
    }

    /// `token` also covers all that `old` could stand for.
    pub(crate) fn end_write(&self, old: &str, token: &str) {
        let mut state = self.state();
        state.pending -= 1;
        state.wrote = true;
        state.tokens.replace(old, token);
    }

    /// Replaces a token with one that covers all that it could stand for.
    pub(crate) fn replace(&self, old: &str, fresh: &str) {
        let mut state = self.state();
        state.tokens.replace(old, fresh);
        state.complete &= fresh != UNKNOWN;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
