//! Looks a code up in the table of this build.

use std::str::FromStr;

use super::code::{BadCode, Code};
use super::codes::{PAGES, RANGES};

impl Code {
    /// What `plimsoll explain` prints; `None` if this build does not know the code.
    pub fn page(self) -> Option<&'static str> {
        PAGES.iter().find(|(code, _)| *code == self).map(|(_, page)| *page)
    }

    /// The page's heading without the code; empty if this build does not know it.
    pub fn title(self) -> &'static str {
        let heading = self.page().and_then(|page| page.lines().next()).unwrap_or_default();
        heading.split_once(": ").map_or("", |(_, title)| title)
    }

    /// Describes the codes in the same hundred.
    fn near(self) -> String {
        let range = RANGES.iter().min_by_key(|(hundred, _)| hundred.abs_diff(self.hundred()));
        let Some((hundred, what)) = range else { return String::new() };
        let mut known = PAGES.iter().map(|(code, _)| code).filter(|c| c.hundred() == *hundred);
        match (known.next(), known.next_back()) {
            (Some(first), Some(last)) => format!("{what}: {first} to {last}"),
            (Some(only), None) => format!("{what}: {only}"),
            (None, _) => (*what).to_owned(),
        }
    }
}

impl FromStr for Code {
    type Err = BadCode;

    /// Only codes that have a page.
    fn from_str(text: &str) -> Result<Code, BadCode> {
        let code = Code::of_form(text.trim())?;
        match code.page() {
            Some(_) => Ok(code),
            None => Err(BadCode::Unknown { code, near: code.near() }),
        }
    }
}
