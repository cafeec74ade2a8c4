//! Parses `--wait` and `--pause`.

/// Whole seconds, or a duration as in the configuration file, rounded up to seconds.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    let rounded = |wait: std::time::Duration| wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    let seconds =
        text.parse().ok().or_else(|| plimsoll_node::config::duration(text).ok().map(rounded));
    // Capped, because the deadline is added to an `Instant`.
    let seconds = seconds.map(|seconds| seconds.min(u32::MAX.into()));
    seconds.ok_or_else(|| "expected seconds or a duration, such as 90 or 5m".to_owned())
}

/// Whole milliseconds, or a duration as in the configuration file.
pub(crate) fn milliseconds(text: &str) -> Result<u64, String> {
    let millis = |pause: std::time::Duration| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
    text.parse().or_else(|_| plimsoll_node::config::duration(text).map(millis))
}

#[cfg(test)]
mod tests {
    use super::{milliseconds, seconds};

    #[test]
    fn a_wait_is_seconds_or_a_duration() {
        assert_eq!(["0", "90", "5m", "1500ms"].map(seconds), [Ok(0), Ok(90), Ok(300), Ok(2)]);
        assert!(seconds("soon").is_err());
    }

    #[test]
    fn a_pause_is_milliseconds_or_a_duration() {
        assert_eq!(["20", "1.5s"].map(milliseconds), [Ok(20), Ok(1500)]);
    }
}
