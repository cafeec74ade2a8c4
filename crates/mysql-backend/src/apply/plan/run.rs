//! The packets of a run: transactions that one session applies while others apply the runs before it. Pure.

use std::collections::BTreeMap;

use plimsoll_mysql::binlog::Checksum;

use super::compact::{Related, Tables, stages};
use super::dependencies::Dependencies;
use super::join::join;
use super::packet::{PacketLimit, binlog_statement};
use crate::apply::row_event::Group;

/// The most that a run holds, as sent. A larger transaction is applied by the main session.
pub const BYTES_MAX: usize = 1 << 20;

/// For each earlier run that some changes wait for, their `BINLOG` statement. `related` must have every table.
pub fn statements<'a>(
    groups: impl Iterator<Item = &'a Group>,
    known: (&Tables, &Related),
    dependencies: &mut Dependencies,
    (checksum, limit): (Checksum, PacketLimit),
) -> Option<BTreeMap<u64, Vec<u8>>> {
    let mut raw = BTreeMap::<u64, Vec<u8>>::new();
    for group in join(groups, !checksum.is_empty(), limit.raw()) {
        for (waits_for, events) in stages(&group, known, checksum, dependencies)? {
            let stage = raw.entry(waits_for).or_default();
            events.iter().for_each(|event| stage.extend_from_slice(event));
        }
    }
    let fits = raw.values().all(|events| events.len() <= limit.raw());
    fits.then(|| raw.iter().map(|(run, events)| (*run, binlog_statement(events))).collect())
}
