//! Reads the log for the simulated server.

use plimsoll_node::Error;
use plimsoll_replication::log::LogHandle;
use wal::{Body, Lsn, Record};

use super::events::number;

/// What a log has, as far as it was read.
#[derive(Default)]
pub(super) struct Applied {
    pub last: Option<Record>,
    pub numbers: Vec<u64>,
    /// Of the last EpochStart.
    pub epoch: u32,
}

impl Applied {
    pub fn read(&mut self, log: &LogHandle, up_to: Lsn) -> Result<(), Error> {
        let next = Lsn::after(self.last.as_ref().map(|record| record.lsn));
        if next > up_to {
            return Ok(());
        }
        let mut cursor = log.reader().cursor(next)?;
        while let Some(frame) = cursor.next_frame(up_to)? {
            for record in frame.records()? {
                if record.lsn < next || record.lsn > up_to {
                    continue;
                }
                self.numbers.extend(number(&record));
                if matches!(record.body, Body::EpochStart(_)) {
                    self.epoch = frame.header().epoch.get();
                }
                self.last = Some(record);
            }
        }
        Ok(())
    }
}
