//! Consistency levels and read options, as clients write them. Pure.
//!
//! The syntax is the same everywhere: in an SQL comment (`/* plimsoll: consistency=bounded=500ms after=TOKEN
//! max_wait=200ms */`), `SET plimsoll_consistency = 'strong'`, a query attribute or a header. An unknown option is an
//! error, because ignoring it could give a stale result.
//!
//! `fleet` knows what each server has applied, and validates tokens.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use plimsoll_node::config::{DefaultLevel, duration, duration_text};
use plimsoll_node::explain::Code;

/// What a read must not miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Level {
    /// Everything committed anywhere before the read began: linearizable.
    Strong,
    /// Every write that this router has acknowledged, what this session has seen, and what its tokens name.
    #[default]
    Session,
    /// What the given tokens name, and nothing else: the session's own writes do not count.
    Token,
    /// Everything committed longer ago than this.
    Bounded(Duration),
    /// Nothing: any state that was once committed will do.
    Eventual,
}

impl FromStr for Level {
    type Err = BadReadOptions;

    fn from_str(text: &str) -> Result<Level, BadReadOptions> {
        let bounded = |age: &str| match duration(age) {
            Ok(age) => Ok(Level::Bounded(age)),
            Err(why) => Err(BadReadOptions::Duration { name: "consistency", why }),
        };
        match text {
            "strong" => Ok(Level::Strong),
            "session" => Ok(Level::Session),
            "token" => Ok(Level::Token),
            "eventual" => Ok(Level::Eventual),
            _ => match text.strip_prefix("bounded=") {
                Some(age) => bounded(age),
                None => Err(BadReadOptions::Level(text.to_owned())),
            },
        }
    }
}

/// The text parses back to the same level.
impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::Strong => f.write_str("strong"),
            Level::Session => f.write_str("session"),
            Level::Token => f.write_str("token"),
            Level::Bounded(age) => write!(f, "bounded={}", duration_text(*age)),
            Level::Eventual => f.write_str("eventual"),
        }
    }
}

impl Level {
    /// A configured default.
    pub(crate) fn of(default: DefaultLevel) -> Level {
        match default {
            DefaultLevel::Session => Level::Session,
            DefaultLevel::Strong => Level::Strong,
            DefaultLevel::Bounded(age) => Level::Bounded(age),
            DefaultLevel::Eventual => Level::Eventual,
        }
    }
}

/// The options of one statement, session or request. Unset options are inherited from the session, and then from the
/// router.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadOptions {
    pub level: Option<Level>,
    /// A token's text as the client gave it. `Fleet::check` validates it.
    pub after: Option<String>,
    /// Untrusted text from an application's client, which must cause no error. Never beside `after`.
    pub request_token: Option<String>,
    /// How long a read may wait for a server that is fresh enough.
    pub max_wait: Option<Duration>,
}

impl ReadOptions {
    /// Parses `consistency=bounded=500ms after=TOKEN max_wait=200ms`: any of them, in any order, separated by white
    /// space. An unknown or repeated option is an error.
    pub fn parse(text: &str) -> Result<ReadOptions, BadReadOptions> {
        let mut options = ReadOptions::default();
        for word in text.split_ascii_whitespace() {
            let (name, value) =
                word.split_once('=').ok_or_else(|| BadReadOptions::Name(word.to_owned()))?;
            options.add(name, value)?;
        }
        if options == ReadOptions::default() { Err(BadReadOptions::Empty) } else { Ok(options) }
    }

    /// Fills unset options from `wider`, such as a statement's from its session's.
    pub fn or(self, wider: ReadOptions) -> ReadOptions {
        let (mut level, after) = (self.level.or(wider.level), self.after.or(wider.after));
        let mut request_token = self.request_token.or(wider.request_token);
        if request_token.take_if(|_| after.is_some()).is_some() {
            // A strong read covers both tokens.
            level = Some(Level::Strong);
        }
        ReadOptions { level, after, request_token, max_wait: self.max_wait.or(wider.max_wait) }
    }

    /// As [`ReadOptions::add`], for a session.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), BadReadOptions> {
        self.add(name, value)?;
        if self.request_token.is_some() { Err(BadReadOptions::NotForSession) } else { Ok(()) }
    }

    /// Sets one option: `consistency`, `after`, `request_token` or `max_wait`. Setting it twice is an error.
    pub fn add(&mut self, name: &str, value: &str) -> Result<(), BadReadOptions> {
        let again = match name {
            "consistency" => self.level.replace(value.parse()?).is_some(),
            "after" if value.is_empty() => return Err(BadReadOptions::NoToken),
            "after" | "request_token" if self.after.is_some() || self.request_token.is_some() => {
                true
            }
            "after" => self.after.replace(value.to_owned()).is_some(),
            "request_token" => self.request_token.replace(value.to_owned()).is_some(),
            "max_wait" => {
                let bad = |why| BadReadOptions::Duration { name: "max_wait", why };
                self.max_wait.replace(duration(value).map_err(bad)?).is_some()
            }
            _ => return Err(BadReadOptions::Name(name.to_owned())),
        };
        if again { Err(BadReadOptions::Twice(name.to_owned())) } else { Ok(()) }
    }
}

/// Invalid read options. The statement does not run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadReadOptions {
    #[error(
        "{0:?} is not a consistency level; use strong, session, token, bounded=500ms or eventual"
    )]
    Level(String),
    #[error("request_token applies to one statement; send it in a hint, or SET plimsoll_timestamp")]
    NotForSession,
    #[error("{name}: {why}")]
    Duration {
        /// The option's name.
        name: &'static str,
        /// The text, and what it should look like.
        why: String,
    },
    /// An unknown option.
    #[error(
        "{0:?} is not a valid option; use consistency=…, after=…, request_token=… or max_wait=…, without spaces around ="
    )]
    Name(String),
    /// An option is given twice.
    #[error("{0} is given twice; give it once")]
    Twice(String),
    /// `after=` without a token.
    #[error("after= is not a valid token; use the 28-character token that the write returned")]
    NoToken,
    /// `SET plimsoll_consistency = CONCAT(…)`.
    #[error("{0} takes one string or word, as in SET plimsoll_consistency = 'strong'")]
    Value(String),
    /// Together with other statements or settings.
    #[error(
        "send SET plimsoll_…, SHOW PLIMSOLL … and KILL alone, without other settings or statements"
    )]
    NotAlone,
    /// An unknown `SHOW PLIMSOLL` statement.
    #[error("SHOW PLIMSOLL shows STATUS, TIMESTAMP and GLOBAL TIMESTAMP, nothing else")]
    Show,
    /// `KILL USER`, `KILL QUERY ID`, or a value that is computed.
    #[error("KILL takes a connection id: a number, or an expression without stored functions")]
    Kill,
    /// A hint without options.
    #[error("the hint is empty; put consistency=…, after=… or max_wait=… after plimsoll:")]
    Empty,
}

impl BadReadOptions {
    pub fn code(&self) -> Code {
        Code::CONSISTENCY_OPTION
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_level() -> impl Strategy<Value = Level> {
        prop_oneof![
            Just(Level::Strong),
            Just(Level::Session),
            Just(Level::Token),
            Just(Level::Eventual),
            (0..u64::MAX).prop_map(|micros| Level::Bounded(Duration::from_micros(micros))),
        ]
    }

    #[test]
    fn read_options_are_parsed() {
        let options =
            ReadOptions::parse("  consistency=bounded=500ms\n after=aYB max_wait=2s ").unwrap();
        let level = Some(Level::Bounded(Duration::from_millis(500)));
        let max_wait = Some(Duration::from_secs(2));
        assert_eq!(
            options,
            ReadOptions { level, after: Some("aYB".to_owned()), request_token: None, max_wait }
        );
        assert_eq!(options.level.unwrap().to_string(), "bounded=500ms");
    }

    #[test]
    fn invalid_read_options_are_refused() {
        for text in [
            "",
            "   ",
            "consistency",
            "consistency=",
            "consistency=Strong",
            "consistency=bounded",
            "consistency=bounded=",
            "consistency=bounded=5",
            "consistency=strong consistency=strong",
            "level=strong",
            "after=",
            "max_wait=soon",
            "consistency=strong, max_wait=1s",
            "consistency = strong",
        ] {
            let refused = ReadOptions::parse(text).expect_err(text);
            assert!(refused.to_string().len() > 10, "{text:?}: {refused}");
        }
    }

    #[test]
    fn a_session_takes_no_request_token() {
        let refused = ReadOptions::default().set("request_token", "aYB");
        assert_eq!(refused, Err(BadReadOptions::NotForSession));
    }

    proptest! {
        #[test]
        fn text_and_level_agree(level in any_level()) {
            prop_assert_eq!(level.to_string().parse(), Ok(level));
        }

        #[test]
        fn no_text_panics(text in ".{0,60}") {
            let _ = ReadOptions::parse(&text);
        }
    }
}
