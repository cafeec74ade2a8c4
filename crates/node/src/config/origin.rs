//! `[http] trusted_origins`: the sites whose pages may use the HTTP API without a bearer token.

use axum::http::Uri;
use schemars::JsonSchema;
use serde::Deserialize;

/// `http://HOST[:PORT]` or `https://HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline)]
pub struct Origin(String);

impl Origin {
    /// The origin of a URL as browsers write it: in lower case, without the scheme's default port.
    pub fn of(url: &str) -> Option<Origin> {
        let url: Uri = url.parse().ok()?;
        let (scheme, authority) = (url.scheme_str()?, url.authority()?.as_str());
        let default_port = match scheme {
            "http" => ":80",
            "https" => ":443",
            _ => return None,
        };
        let authority = authority.strip_suffix(default_port).unwrap_or(authority);
        Some(Origin(format!("{scheme}://{}", authority.to_ascii_lowercase())))
    }

    /// `HOST[:PORT]`
    pub fn authority(&self) -> &str {
        self.0.split_once("://").map_or("", |(_, authority)| authority)
    }
}

impl TryFrom<String> for Origin {
    type Error = String;

    fn try_from(text: String) -> Result<Origin, String> {
        let is_bare = |url: Uri| {
            let (Some(host), Some(authority)) = (url.host(), url.authority()) else { return false };
            let port_is_valid = authority.port_u16().is_some() || authority.as_str() == host;
            !host.is_empty() && port_is_valid && url.path() == "/"
        };
        let valid = !text.contains(['*', '@', '?', '#']) && text.parse().is_ok_and(is_bare);
        Origin::of(&text).filter(|_| valid).ok_or_else(|| {
            "trusted_origins takes origins such as \"https://app.example.com\" or \
             \"http://10.0.0.5:8080\", without a path, user name or wildcard"
                .to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_normalized_and_anything_else_is_refused() {
        let parse = |text: &str| Origin::try_from(text.to_owned()).map(|origin| origin.0);
        for (text, expected) in [
            ("HTTPS://App.Example:443/", "https://app.example"),
            ("http://app.example:443", "http://app.example:443"),
            ("http://[::1]:8080", "http://[::1]:8080"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected));
        }
        let refused = "|*|null|app|app:80|ftp://app|http://|http://:80|http://*.app|http://app/x|\
                       http://app?x|http://app#x|http://me@app|http://app:x|http://app:65536";
        for text in refused.split('|') {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
