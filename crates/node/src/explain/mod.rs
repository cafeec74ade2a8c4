//! Stable error codes, each with a page. [pure]
//!
//! There is a [`Code`] for each cause that an operator can act on. Its page gives the cause, risk, resolution, and the
//! log lines that carry it. Every `Error` has a code; the command line, log, HTTP and status print it, and `plimsoll
//! explain CODE` prints the page. Invariants: a code never changes its meaning; every code has a page and every page a
//! code; every WARN or ERROR line is listed on a page (`tests.rs` checks the source for that).
//!
//! A supervisor acts on an error's class, never on its code.

mod code;
mod codes;
mod lookup;
mod mysql_only;
mod disk;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use code::Code;
pub use disk::of_log;
pub use mysql_only::MysqlOnly;

/// A message with its error code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[error("{text}")]
pub struct Coded {
    /// The PLM code; see `plimsoll explain`.
    pub code: Code,
    /// One sentence: what, where, what to do.
    pub text: String,
}

impl Coded {
    pub fn new(code: Code, text: impl Into<String>) -> Coded {
        Coded { code, text: text.into() }
    }

    /// Prefixes the text with `who: `.
    #[must_use]
    pub fn of(&self, who: impl fmt::Display) -> Coded {
        Coded { code: self.code, text: format!("{who}: {}", self.text) }
    }
}

/// All codes with their titles, in groups.
pub fn list() -> String {
    let mut text = String::new();
    for (hundred, what) in codes::RANGES {
        text.push_str(&format!("PLM{hundred}xx  {what}\n"));
        for (code, _) in codes::PAGES.iter().filter(|(code, _)| code.hundred() == hundred) {
            text.push_str(&format!("  {code}  {}\n", code.title()));
        }
    }
    text
}

#[cfg(test)]
mod tests;
