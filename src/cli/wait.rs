//! Parses `--wait`.

/// Whole seconds, or a duration as in the configuration file, rounded up to seconds.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    let rounded = |wait: std::time::Duration| wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    let seconds = text.parse().ok().or_else(|| crate::config::duration(text).ok().map(rounded));
    // Capped, because the deadline is added to an `Instant`.
    let seconds = seconds.map(|seconds| seconds.min(u32::MAX.into()));
    seconds.ok_or_else(|| "expected seconds or a duration, such as 90 or 5m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::seconds;

    #[test]
    fn a_wait_is_seconds_or_a_duration() {
        assert_eq!(["0", "90", "5m", "1500ms"].map(seconds), [Ok(0), Ok(90), Ok(300), Ok(2)]);
        assert!(seconds("soon").is_err());
    }
}
