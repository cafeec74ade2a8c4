//! Parses a request's headers and body. Pure.

use axum::http::{HeaderMap, HeaderName};
use mysql_async::Value;
use plimsoll_mysql::server::Flavor;
use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::de::{self, DeserializeOwned, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::json;
use serde_json::value::RawValue;

use super::Error;
use super::value::parameter;
use crate::level::ReadOptions;
use crate::statement::{Facts, is_refused_whole, stays_in_transaction};

/// A token that the answer must not be older than; in an answer, one that covers it.
pub const TIMESTAMP: HeaderName = HeaderName::from_static("plimsoll-timestamp");
/// A [`Level`](crate::level::Level).
pub const CONSISTENCY: HeaderName = HeaderName::from_static("plimsoll-consistency");
/// How long to wait for a server that is fresh enough.
pub const MAX_WAIT: HeaderName = HeaderName::from_static("plimsoll-max-wait");
/// The transaction that the statement belongs to.
pub const TRANSACTION: HeaderName = HeaderName::from_static("plimsoll-transaction");
/// Identifies a write, so that it can be retried.
pub const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// In an answer: the server that gave it.
pub const SERVED_BY: HeaderName = HeaderName::from_static("plimsoll-served-by");

/// The length of `plimsoll.requests.id`.
const KEY_MAX: usize = 128;
/// The servers' limit for a prepared statement.
const PARAMS_MAX: usize = 65_535;

/// A statement.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    /// One statement, with a `?` for each parameter.
    sql: String,
    /// The parameters' values.
    #[serde(default, deserialize_with = "read_params")]
    #[schemars(with = "Vec<super::schema::Parameter>")]
    params: Vec<Box<RawValue>>,
}

/// Keeps them as text, and stops at the limit: as a tree, JSON can take a hundred times its size.
fn read_params<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Box<RawValue>>, D::Error> {
    struct Params;

    impl<'de> Visitor<'de> for Params {
        type Value = Vec<Box<RawValue>>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut params = Vec::new();
            while let Some(param) = items.next_element()? {
                if params.len() == PARAMS_MAX {
                    return Err(de::Error::custom(format!(
                        "a statement takes at most {PARAMS_MAX} params"
                    )));
                }
                params.push(param);
            }
            Ok(params)
        }
    }

    deserializer.deserialize_seq(Params)
}

/// A parameter without what is nested in it, which [`parameter`] would refuse.
fn shallow(param: &RawValue) -> Result<serde_json::Value, &'static str> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Binary {
        base64: String,
    }

    let text = param.get();
    match text.as_bytes().first() {
        Some(b'[') => Ok(json!([])),
        Some(b'{') => Ok(serde_json::from_str(text)
            .map_or(json!({}), |Binary { base64 }| json!({"base64": base64}))),
        _ => serde_json::from_str(text).map_err(|_| "is out of range, or not valid Unicode"),
    }
}

/// A statement with its parameters and options.
pub struct QueryRequest {
    /// With a `?` for each parameter.
    pub sql: String,
    /// The driver reports a wrong number of them.
    pub params: Vec<Value>,
    /// From the headers.
    pub options: ReadOptions,
    pub transaction: Option<String>,
    pub key: Option<Key>,
}

/// An `Idempotency-Key`, and a digest of what it was sent with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The header's text.
    pub id: String,
    /// SHA-256.
    pub digest: Vec<u8>,
}

impl QueryRequest {
    /// Parses a request.
    pub fn read(headers: &HeaderMap, body: &[u8]) -> Result<QueryRequest, Error> {
        let Query { sql, params } = read_body(body)?;
        let params = params.into_iter().enumerate().map(|(index, value)| {
            shallow(&value)
                .and_then(parameter)
                .map_err(|why| Error::Request(format!("params[{index}] {why}")))
        });
        let params = params.collect::<Result<_, _>>()?;
        let transaction = header(headers, &TRANSACTION)?.map(str::to_owned);
        Ok(QueryRequest {
            sql,
            params,
            options: read_options(headers)?,
            transaction,
            key: key(headers, body)?,
        })
    }
}

/// Servers' settings do not change how SQL is read here: `Pools` sets them.
impl QueryRequest {
    /// See [`stays_in_transaction`].
    pub(crate) fn stays_in_transaction(&self) -> bool {
        stays_in_transaction(self.sql.as_bytes(), &Facts::new(Flavor::Mysql))
    }

    /// See [`is_refused_whole`].
    pub(crate) fn is_refused_whole(&self) -> bool {
        is_refused_whole(self.sql.as_bytes(), &Facts::new(Flavor::Mysql))
    }
}

/// Parses a JSON body.
pub fn read_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    let form = "send {\"sql\": \"SELECT ?\", \"params\": [1]}";
    serde_json::from_slice(body)
        .map_err(|error| Error::Request(format!("invalid request body: {error}; {form}")))
}

/// The read options in the headers.
pub fn read_options(headers: &HeaderMap) -> Result<ReadOptions, Error> {
    let mut options = ReadOptions::default();
    let names = [(&CONSISTENCY, "consistency"), (&TIMESTAMP, "after"), (&MAX_WAIT, "max_wait")];
    for (name, word) in names {
        // An empty token is none.
        let given = |value: &&str| word != "after" || !value.is_empty();
        if let Some(value) = header(headers, name)?.filter(given) {
            options.add(word, value)?;
        }
    }
    Ok(options)
}

/// The request's key. Its digest covers the body.
pub fn key(headers: &HeaderMap, body: &[u8]) -> Result<Option<Key>, Error> {
    let Some(id) = header(headers, &KEY)? else { return Ok(None) };
    if id.is_empty() || id.len() > KEY_MAX {
        return Err(Error::Request(format!("{KEY} must have 1 to {KEY_MAX} characters")));
    }
    Ok(Some(Key { id: id.to_owned(), digest: digest(&SHA256, body).as_ref().to_vec() }))
}

/// The one value of a header.
fn header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, Error> {
    let mut all = headers.get_all(name).iter();
    let Some(value) = all.next() else { return Ok(None) };
    match value.to_str() {
        Ok(value) if all.next().is_none() => Ok(Some(value)),
        Ok(_) => Err(Error::Request(format!("{name} is given twice; send it once"))),
        Err(_) => Err(Error::Request(format!("{name} must be printable ASCII"))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::http::HeaderValue;

    use super::*;
    use crate::level::Level;

    #[test]
    fn a_request_is_read_whole() {
        let mut headers = HeaderMap::new();
        headers.insert(TIMESTAMP, HeaderValue::from_static("aYB"));
        headers.insert(CONSISTENCY, HeaderValue::from_static("bounded=5s"));
        headers.insert(KEY, HeaderValue::from_static("order-7"));
        let request =
            QueryRequest::read(&headers, br#"{"sql": "SELECT ?", "params": [null, "a"]}"#).unwrap();
        let params = [Value::NULL, Value::Bytes(b"a".to_vec())];
        assert_eq!((request.sql.as_str(), &request.params[..]), ("SELECT ?", &params[..]));
        assert_eq!(request.options.level, Some(Level::Bounded(Duration::from_secs(5))));
        assert_eq!(request.options.after.as_deref(), Some("aYB"));
        assert_eq!(request.key.unwrap().digest.len(), 32);
    }

    #[test]
    fn what_is_wrong_is_named() {
        let none = HeaderMap::new();
        let refused =
            |headers: &HeaderMap, body: &str| match QueryRequest::read(headers, body.as_bytes()) {
                Err(error) => error.to_string(),
                Ok(_) => panic!("{body}"),
            };
        for (body, named) in [
            ("", "invalid request body"),
            (r#"{"params": []}"#, "`sql`"),
            (r#"{"sql": "SELECT 1", "parameters": []}"#, "`parameters`"),
            (r#"{"sql": "SELECT ?", "params": [1, [2]]}"#, "params[1]"),
            (r#"{"sql": "SELECT ?", "params": [ {"base64": [1]}]}"#, "params[0] is an object"),
            (
                &format!(r#"{{"sql": "", "params": [{}1]}}"#, "1,".repeat(PARAMS_MAX)),
                "at most 65535",
            ),
        ] {
            assert!(refused(&none, body).contains(named), "{body}");
        }
        let mut twice = HeaderMap::new();
        twice.append(KEY, HeaderValue::from_static("a"));
        twice.append(KEY, HeaderValue::from_static("b"));
        assert!(refused(&twice, r#"{"sql": "SELECT 1"}"#).contains("twice"));
    }
}
