//! Which values of a foreign key's column the server takes for equal, as far as that is certain without it. Pure.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::schema::{Column, Kind};

/// The default is for values that are equal only if their JSON is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// Only printable ASCII can be compared, without regard to case.
    pub ignores_case: bool,
    /// Trailing spaces do not count.
    pub pads: bool,
    /// The column is a CHAR, whose values have none.
    pub trims: bool,
}

impl Comparison {
    /// `None` for a collation that may take different ASCII letters for equal, or is not known.
    pub(super) fn of(column: &Column) -> Option<Comparison> {
        match column.kind {
            Kind::Text { fixed, .. } => Some(Comparison {
                trims: fixed,
                ..Comparison::named(column.collation.as_deref()?)?
            }),
            _ => Some(Comparison::default()),
        }
    }

    /// That of a VARCHAR in this collation.
    pub fn named(collation: &str) -> Option<Comparison> {
        let (charset, rules) = collation.split_once('_')?;
        ["utf8mb4", "utf8mb3", "latin1", "ascii"].contains(&charset).then_some(())?;
        let (ignores_case, pads) = match rules {
            "bin" => (false, true),
            "nopad_bin" | "0900_bin" => (false, false),
            "swedish_ci" if charset == "latin1" => (true, true),
            "general_ci" | "unicode_ci" | "unicode_520_ci" | "uca1400_ai_ci" => (true, true),
            "0900_ai_ci" | "0900_as_ci" => (true, false),
            _ => return None,
        };
        Some(Comparison { ignores_case, pads, trims: false })
    }

    /// The bytes that all equal values share, from a value's JSON. `None` if only the server can compare it.
    pub fn weight(self, json: &[u8]) -> Option<Cow<'_, [u8]>> {
        if !self.ignores_case && !self.pads {
            return Some(json.into());
        }
        let mut text: String = serde_json::from_slice(json).ok()?;
        if self.pads {
            text.truncate(text.trim_end_matches(' ').len());
        }
        if self.ignores_case {
            text.bytes().all(|byte| matches!(byte, b' '..=b'~')).then_some(())?;
            text.make_ascii_lowercase();
        }
        Some(text.into_bytes().into())
    }

    /// What the column holds when a cascade gives it this value.
    pub fn stored(self, json: &[u8]) -> Cow<'_, [u8]> {
        match json.strip_suffix(b" \"").filter(|_| self.trims) {
            Some(start) => {
                let length = start.iter().rposition(|byte| *byte != b' ').map_or(0, |at| at + 1);
                [&start[..length], b"\""].concat().into()
            }
            None => json.into(),
        }
    }
}
