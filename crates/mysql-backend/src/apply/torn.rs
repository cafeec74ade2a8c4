//! Recognizes the applier's errors that a power loss causes (I25).

use super::Error;
use crate::power_loss::PowerWatch;

/// MariaDB's errors for a table whose `.frm` file and InnoDB definition disagree: crashed, corrupted, not in the engine.
const TORN: [u16; 3] = [1194, 1877, 1932];

impl PowerWatch {
    /// Stops trusting the server if `error` shows that a power loss has left half of a DDL statement. MariaDB can do that
    /// also without a binlog (`server::data_directory`).
    pub fn distrust_if_torn(&self, error: &Error) -> bool {
        let Error::At { place, source } = error else { return false };
        let Error::Server(refusal) = &**source else { return false };
        let is_torn = place.tables.is_empty()
            && refusal.number().is_some_and(|number| TORN.contains(&number));
        if is_torn {
            self.torn_at(place.lsn);
        }
        is_torn
    }

    /// Whether an applier has exited with `error` because of [`crate::power_loss::Mark::PowerLost`].
    pub fn explains(&self, error: &Error) -> bool {
        matches!(error, Error::NoPosition { .. }) && self.lost_run().is_some()
    }
}
