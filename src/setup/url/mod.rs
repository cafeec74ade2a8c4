//! The URLs of database servers. [`Parts`] is the syntax of all; `mysql` and `libpq` give the parts their meanings.
//!
//! No error quotes a URL, which may hold a password.

mod libpq;
mod mysql;
mod postgres;

use percent_encoding::percent_decode_str;
use plimsoll_node::config::Secret;
use url::{Host, Url};

pub(crate) use self::mysql::{Endpoint, ExternalUrl, ServerUrl};
pub(crate) use self::postgres::{AdminUrl, HostOrSocket, PostgresUrl};

/// Far more than a login with a token as its password takes.
const BYTES_MAX: usize = 16 << 10;
/// Stands for an absent host. libpq allows a user or a port without one, and the URL standard does not.
const NO_HOST: &str = "no-host.invalid";

/// A URL's decoded parts. An empty part is absent.
struct Parts {
    scheme: String,
    user: Option<String>,
    password: Option<Secret>,
    /// An IPv6 host has no brackets.
    host: Option<String>,
    port: Option<u16>,
    database: Option<String>,
    parameters: Vec<(String, String)>,
}

impl Parts {
    /// `form` says how to write it.
    fn parse(text: &str, form: &str) -> Result<Parts, String> {
        let invalid = |why: &str| format!("invalid URL ({why}); {form}");
        if text.len() > BYTES_MAX {
            return Err(format!("the URL is longer than {BYTES_MAX} bytes"));
        }
        let url = Url::parse(&standard(text).map_err(invalid)?);
        let url = url.map_err(|error| invalid(&error.to_string()))?;
        let present = |part: &str| (!part.is_empty()).then(|| decode(part)).transpose();
        let host = match url.host() {
            None | Some(Host::Domain(NO_HOST)) => None,
            Some(Host::Domain(name)) => present(name)?,
            Some(Host::Ipv4(address)) => Some(address.to_string()),
            Some(Host::Ipv6(address)) => Some(address.to_string()),
        };
        if url.port() == Some(0) {
            return Err("the URL's port must be 1 to 65535".to_owned());
        }
        // Not `query_pairs`, which takes a `+` for a space.
        let parameter = |one: &str| match one.split_once('=') {
            Some(("password", value)) => Ok(("password".to_owned(), decode_any(value)?)),
            Some((name, value)) => Ok((decode(name)?, decode(value)?)),
            None => Err(invalid("a parameter has no value")),
        };
        let query = url.query().unwrap_or_default().split('&').filter(|one| !one.is_empty());
        Ok(Parts {
            scheme: url.scheme().to_owned(),
            user: present(url.username())?,
            password: url.password().map(decode_any).transpose()?.map(Secret::new),
            host,
            port: url.port(),
            database: present(url.path().strip_prefix('/').unwrap_or_default())?,
            parameters: query.map(parameter).collect::<Result<_, String>>()?,
        })
    }
}

/// Rewrites what the stock clients take and the URL standard does not: no host, any `#`, and a `?` in a password.
fn standard(text: &str) -> Result<String, &'static str> {
    let text = text.trim().replace('#', "%23");
    let (scheme, rest) = text.split_once("://").ok_or("it must start with a scheme and ://")?;
    if !scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err("it must start with a scheme and ://");
    }
    let (login, place) = rest.split_at(login_length(rest));
    let before_query = place.split('?').next().unwrap_or_default();
    let (address, path) = before_query.split_once('/').unwrap_or((before_query, ""));
    if path.contains('@') && (login.contains(':') || address.contains(':')) {
        // The rest of a password would be shown as a host or database.
        return Err("write a / in a password as %2F, and an @ in a database as %40");
    }
    if address.contains(',') {
        return Err("it can name only one host");
    }
    let host = if address.is_empty() || address.starts_with(':') { NO_HOST } else { "" };
    Ok(format!("{scheme}://{}{host}{place}", login.replace('?', "%3F")))
}

/// The length of `USER:PASSWORD@` at the start of `rest`. As in libpq, it may contain a `?`, but no `/`.
fn login_length(rest: &str) -> usize {
    let Some(first) = rest.find(['@', '/']).filter(|at| rest[*at..].starts_with('@')) else {
        return 0;
    };
    if rest[..first].split_once('?').is_some_and(|(before, _)| !before.contains(':')) {
        // That `@` is in a parameter.
        return 0;
    }
    let end = rest[first..].find(['/', '?']).map_or(rest.len(), |more| first + more);
    rest[..end].rfind('@').map_or(0, |at| at + 1)
}

fn decode(text: &str) -> Result<String, String> {
    match decode_any(text)? {
        text if text.contains(char::is_control) => {
            Err("the URL encodes a control character".to_owned())
        }
        text => Ok(text),
    }
}

fn decode_any(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| "the URL encodes bytes that are not UTF-8")?.into_owned())
}

/// A command-line argument with `***` in place of all that may be a URL's password.
pub(crate) fn without_password(argument: &str) -> String {
    let Some((scheme, rest)) = argument.split_once("://") else { return argument.to_owned() };
    let mut rest = rest.to_owned();
    if let Some(at) = rest.to_ascii_lowercase().find("password=") {
        rest.replace_range(at.., "password=***");
    }
    if let Some((colon, at)) = rest.find(':').zip(rest.rfind('@')).filter(|(one, two)| one < two) {
        rest.replace_range(colon + 1..at, "***");
    }
    format!("{scheme}://{rest}")
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The oracle is tokio-postgres's parser of libpq's URLs.
        #[test]
        fn the_parts_are_those_of_another_parser(
            user in "[a-zé@:/ ]{1,6}",
            password in "[ -~é]{1,12}",
            bare in "[a-z?#:+&=!$]{1,8}",
            is_encoded: bool,
            host in "db1|10\\.0\\.0\\.1|\\[::1\\]",
            port in 1..=u16::MAX,
            database in "[a-z+# ]{1,6}",
        ) {
            let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
            let password = if is_encoded { encoded(&password) } else { bare };
            let (user, database) = (encoded(&user), database.replace(' ', "%20"));
            let text = format!("postgres://{user}:{password}@{host}:{port}/{database}");
            let theirs: tokio_postgres::Config = text.parse().unwrap();
            let ours = Parts::parse(&text, "").unwrap();
            prop_assert_eq!(ours.user.as_deref(), theirs.get_user());
            let revealed = ours.password.as_ref().map(|it| it.reveal().as_bytes());
            prop_assert_eq!(revealed, theirs.get_password());
            prop_assert_eq!(&[tokio_postgres::config::Host::Tcp(ours.host.unwrap())], theirs.get_hosts());
            prop_assert_eq!(ours.port, Some(port));
            prop_assert_eq!(ours.database.as_deref(), theirs.get_dbname());
        }

        #[test]
        fn no_piece_of_a_password_is_shown(before in "[1/?#@:a=&]{0,4}", after in "[1/?#@:a=&]{0,4}") {
            for scheme in ["mysql", "postgres"] {
                let text = format!("{scheme}://u:{before}hunter2{after}@db:1/app");
                let shown = format!(
                    "{:?} {:?} {}",
                    ExternalUrl::parse(&text),
                    PostgresUrl::parse(&text),
                    without_password(&text)
                );
                prop_assert!(!shown.contains("hunter2"), "{}: {}", text, shown);
            }
        }
    }
}
