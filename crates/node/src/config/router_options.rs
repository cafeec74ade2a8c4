//! Keys of `[router]` that are not fields of [`super::RouterConfig`], because a new field would break
//! programs that construct it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use super::load::{Fault, at};
use super::raw::RawRouter;
use super::{HttpAccess, address, duration, http};

/// The keys, with `None` for their defaults.
#[derive(Debug, Clone, Default)]
pub struct RouterOptions {
    /// The default consistency level, as clients write it.
    pub consistency: Option<String>,
    /// The default level of single users, by their name at the router.
    pub user_consistency: BTreeMap<String, String>,
    /// The name at the router of the user that SQL over HTTP runs as.
    pub query_user: Option<String>,
    /// `host:port` for health, status and metrics, and its authentication.
    pub http: Option<(String, HttpAccess)>,
    /// Whether a router without `tls` offers a self-signed certificate. It does by default.
    pub self_signed_tls: Option<bool>,
    /// Whether read-only transactions run on replicas. They do by default.
    pub transactions_on_replicas: Option<bool>,
}

/// A consistency level that can be a default. `token` cannot: every read without a token would fail.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline)]
pub(super) struct DefaultLevel(String);

impl TryFrom<String> for DefaultLevel {
    type Error = String;

    fn try_from(text: String) -> Result<DefaultLevel, String> {
        if let Some(age) = text.strip_prefix("bounded=") {
            duration(age)?;
        } else if !["session", "strong", "eventual"].contains(&text.as_str()) {
            return Err(format!(
                "{text:?} is not a default consistency level; write \"session\", \"strong\", \
                 \"bounded=500ms\" or \"eventual\""
            ));
        }
        Ok(DefaultLevel(text))
    }
}

pub(super) fn validate(
    raw: &RawRouter,
    access: Option<HttpAccess>,
) -> Result<RouterOptions, Fault> {
    let listener = |address: &String| {
        at("router.http", address::check(address))?;
        Ok((address.clone(), http::required(access, "router.http", address)?))
    };
    let user_levels = raw
        .users
        .iter()
        .filter_map(|user| Some((user.name.clone(), user.consistency.as_ref()?.0.clone())));
    let first_user = || raw.users.first().map(|user| user.name.clone());
    Ok(RouterOptions {
        consistency: raw.consistency.as_ref().map(|level| level.0.clone()),
        user_consistency: user_levels.collect(),
        query_user: raw.query.as_ref().and_then(|query| query.user.clone().or_else(first_user)),
        http: raw.http.as_ref().map(listener).transpose()?,
        self_signed_tls: raw.self_signed_tls,
        transactions_on_replicas: raw.transactions_on_replicas,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::RouterOptions;
    use crate::config::Config;

    fn parse(keys: &str, user_keys: &str) -> Result<RouterOptions, String> {
        let text = format!(
            "[cluster]\nname = 'c'\nsecret_env = 'S'\n[http]\ntoken_env = 'S'\n\
             [router]\nlisten = 'h:1'\ncoordinators = ['h:2']\n{keys}\n\
             users = [{{ name = 'a', password_env = 'S'{user_keys} }}]"
        );
        let env = |_: &str| Some("0123456789abcdef".to_owned());
        let parsed = Config::parse_with_options(&text, Path::new("p.toml"), &env);
        parsed.map(|(_, options)| options).map_err(|error| error.to_string())
    }

    #[test]
    fn levels_and_the_http_port_are_read() {
        let keys = "consistency = 'strong'\nhttp = 'h:3'";
        let options = parse(keys, ", consistency = 'bounded=2s'").unwrap();
        assert_eq!(options.consistency.as_deref(), Some("strong"));
        assert_eq!(options.user_consistency["a"], "bounded=2s");
        assert_eq!(options.http.unwrap().0, "h:3");
    }

    #[test]
    fn bad_values_are_refused_with_the_fix() {
        for (keys, user_keys, expected) in [
            ("consistency = 'token'", "", "write \"session\""),
            ("", ", consistency = 'bounded=soon'", "invalid duration"),
            ("http = 'h'", "", "write host:port"),
            ("http = 'h:1'", "", "is also router.listen"),
        ] {
            let error = parse(keys, user_keys).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
