//! Decides when the agent may begin a repair without an operator (I29).

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use wal::Disk;

use super::ReplicaParts;

/// The cause and the Unix time of each recent repair.
const FILE: &str = "repairs.json";
/// The seconds before the first, second and last repair for one cause.
const PAUSES: [u64; 3] = [0, 30, 300];
const FORGOTTEN_AFTER: u64 = 24 * 3600;

type History = Vec<(String, u64)>;

/// Counts a repair of the server for `cause`, or says why none may begin now. Returns whether it is the last attempt.
pub(crate) fn begin(parts: &ReplicaParts, cause: &str) -> Result<bool, String> {
    let controls = parts.link.controls();
    if !parts.link.is_registered() {
        return Err("no coordinator answers".to_owned());
    } else if controls.observe {
        return Err("the cluster is in observe mode".to_owned());
    } else if controls.paused {
        return Err("failover is paused".to_owned());
    }
    let is_last = record(&parts.config.data_dir, cause).map_err(|why| {
        match parts.seed_requests.last_error() {
            Some(error) => format!("{why} ({})", error.text),
            None => why,
        }
    })?;
    tracing::info!(cause, "repairing the server");
    Ok(is_last)
}

/// As [`begin`], whatever the cluster's mode is.
pub(crate) fn record(data_dir: &Path, cause: &str) -> Result<bool, String> {
    let file = data_dir.join(FILE);
    let mut history: History =
        serde_json::from_slice(&std::fs::read(&file).unwrap_or_default()).unwrap_or_default();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    count(&mut history, cause, now)?;
    let json = serde_json::to_vec(&history).map_err(|error| error.to_string())?;
    Disk::system()
        .replace(&file, &json)
        .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    Ok(history.iter().filter(|(one, _)| one == cause).count() == PAUSES.len())
}

/// The text of an alarm, with the reason why it is not being resolved.
pub(crate) fn explained(alarm: &str, why_not: &str) -> String {
    format!("{}. No automatic repair: {why_not}", alarm.trim_end_matches('.'))
}

fn count(history: &mut History, cause: &str, now: u64) -> Result<(), String> {
    // The clock may have been set back.
    history.retain(|(_, at)| now.abs_diff(*at) < FORGOTTEN_AFTER);
    let ages: Vec<u64> =
        history.iter().filter(|(one, _)| one == cause).map(|(_, at)| now.abs_diff(*at)).collect();
    let pause = PAUSES.get(ages.len()).ok_or("three attempts within 24 hours have not helped")?;
    if ages.iter().any(|age| age < pause) {
        return Err(format!("the next attempt begins {pause} s after the last"));
    }
    history.push((cause.to_owned(), now));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cause_gets_three_spaced_attempts_a_day_and_holds_up_no_other() {
        let mut history = History::new();
        let begun: Vec<u64> = (0..=FORGOTTEN_AFTER)
            .step_by(10)
            .filter(|now| count(&mut history, "a", *now).is_ok())
            .collect();
        assert_eq!(begun, [0, 30, 330, FORGOTTEN_AFTER]);
        assert_eq!(count(&mut history, "b", FORGOTTEN_AFTER), Ok(()));
    }
}
