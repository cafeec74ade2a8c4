//! When to say that a destination is down or slow, and that this is over. Pure.

use std::time::{Duration, Instant};

use super::ledger::State;
use crate::explain::Code;

/// A message that is confirmed sooner is not late.
const LATE: Duration = Duration::from_secs(3);
/// Less than [`LATE`], so that a slow destination is not reported again and again.
const IN_TIME: Duration = Duration::from_secs(1);
const REPEAT_EVERY: Duration = Duration::from_secs(60);

pub(super) struct Waiting {
    destination: String,
    /// When the wait began, and when it was last shown.
    shown: Option<(Instant, Instant)>,
    has_shown_error: bool,
}

impl Waiting {
    pub fn new(destination: String) -> Waiting {
        Waiting { destination, shown: None, has_shown_error: false }
    }

    /// Whether the last line has said that it waits.
    pub fn lasts(&self) -> bool {
        self.shown.is_some()
    }

    /// The line to print now.
    pub fn report(&mut self, state: &State, now: Instant) -> Option<String> {
        let (name, code) = (&self.destination, Code::DESTINATION_WAIT);
        let late = |limit: Duration| state.oldest.filter(|oldest| now - *oldest >= limit);
        let began = match self.shown {
            Some((began, _)) if late(IN_TIME).is_none() => {
                self.shown = None;
                let seconds = (now - began).as_secs();
                return Some(format!("plimsoll tail: {name} keeps up again, after {seconds} s"));
            }
            Some((began, at)) => (now - at >= REPEAT_EVERY).then_some(began)?,
            // A wrong address or password shows before the first change.
            None if state.oldest.is_none() && !state.has_delivered && !self.has_shown_error => {
                let error = state.error.as_ref()?;
                self.has_shown_error = true;
                return Some(format!(
                    "plimsoll tail: warning: {name}: {error}; trying again ({code})"
                ));
            }
            None => late(LATE)?,
        };
        self.shown = Some((began, now));
        let why = state.error.as_deref().unwrap_or("it is slow to confirm");
        let seconds = (now - began).as_secs();
        Some(format!("plimsoll tail: warning: waiting for {name} for {seconds} s: {why} ({code})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_shown_each_minute_and_at_its_end() {
        let (start, mut waiting) = (Instant::now(), Waiting::new("it".to_owned()));
        let report = |second: u64| {
            let (oldest, error) = ((second < 130).then_some(start), Some("refused".to_owned()));
            let state = State { oldest, error, has_delivered: true, ..State::default() };
            Some((second, waiting.report(&state, start + Duration::from_secs(second))?))
        };
        let lines: Vec<_> = (0..300).filter_map(report).collect();
        assert_eq!(lines.iter().map(|line| line.0).collect::<Vec<_>>(), [3, 63, 123, 130]);
        assert!(lines[2].1.contains("for 123 s: refused") && lines[3].1.contains("after 130 s"));
    }
}
