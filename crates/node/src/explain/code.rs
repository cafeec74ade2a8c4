//! A code: `PLM` and three digits.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Names one cause that a person can act on. Printed as `PLM501`. One that came over the wire from a
/// newer build may have no page here.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Code(pub(super) u16);

impl Code {
    pub(super) fn hundred(self) -> u16 {
        self.0 / 100
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PLM{:03}", self.0)
    }
}

impl fmt::Debug for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that names no code of this build.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadCode {
    /// Not `PLM` and three digits.
    #[error("{0:?} is not an error code; use PLM and three digits, such as PLM201")]
    Form(String),
    /// No page.
    #[error("{code} is unknown to this version ({near}); run `plimsoll explain` to list all codes")]
    Unknown {
        code: Code,
        /// A description of the codes in the same hundred.
        near: String,
    },
}

impl Code {
    /// Reads `PLM501`, `plm501` or `501`, whether this build knows it or not.
    pub(super) fn of_form(text: &str) -> Result<Code, BadCode> {
        let bad = || BadCode::Form(text.to_owned());
        let prefixed = text.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("PLM"));
        let digits = if prefixed { text.get(3..).unwrap_or_default() } else { text };
        if digits.len() != 3 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(bad());
        }
        digits.parse().map(Code).map_err(|_| bad())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Code, D::Error> {
        Code::of_form(&String::deserialize(from)?).map_err(serde::de::Error::custom)
    }
}

impl JsonSchema for Code {
    fn schema_name() -> Cow<'static, str> {
        "Code".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "An error code. `plimsoll explain CODE` prints its page.",
            "type": "string",
            "pattern": "^PLM[0-9]{3}$",
        })
    }
}
