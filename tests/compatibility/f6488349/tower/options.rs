//! The middleware's settings.

use http::header::InvalidHeaderValue;
use http::{HeaderValue, Method};

/// The middleware with other settings: `router.layer(Options::default().cookie(name, attributes)?)`.
#[derive(Debug, Clone)]
pub struct Options {
    pub(crate) cookie_name: String,
    pub(crate) cookie_attributes: String,
    pub(crate) safe_methods: Vec<Method>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            cookie_name: "plimsoll_timestamp".to_owned(),
            cookie_attributes: "Path=/; HttpOnly; SameSite=Lax".to_owned(),
            safe_methods: vec![Method::GET, Method::HEAD, Method::OPTIONS],
        }
    }
}

impl Options {
    /// The cookie's name, and its attributes, such as `Domain=example.com; Path=/; Secure`.
    ///
    /// # Errors
    /// One of them has a control character.
    pub fn cookie(self, name: &str, attributes: &str) -> Result<Options, InvalidHeaderValue> {
        HeaderValue::try_from([name, attributes].concat())?;
        Ok(Options {
            cookie_name: name.to_owned(),
            cookie_attributes: attributes.to_owned(),
            ..self
        })
    }

    /// The methods whose requests write only through [`Connection`](super::Connection), if at all.
    #[must_use]
    pub fn safe_methods(self, methods: impl IntoIterator<Item = Method>) -> Options {
        Options { safe_methods: methods.into_iter().collect(), ..self }
    }
}
