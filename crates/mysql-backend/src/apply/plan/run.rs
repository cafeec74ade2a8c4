//! The statements of a run: transactions that one session applies while others apply the runs before it.
//!
//! Runs are planned on several threads. Only their dependencies are found in log order, and handed from each to the next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use plimsoll_mysql::binlog::Checksum;

use super::compact::{Related, Tables, stages};
use super::dependencies::Dependencies;
use super::join::join;
use super::packet::{PacketLimit, Part, binlog_statement};
use super::schedule::Item;
use super::work::Work;

/// The most that a run holds, as sent. A larger transaction is applied by the main session.
pub const BYTES_MAX: usize = 1 << 20;

/// What planning needs of the server. `related` has every table of the run.
pub struct Known {
    pub tables: Arc<Tables>,
    pub related: Arc<Related>,
    pub checksum: Checksum,
    pub limit: PacketLimit,
}

/// A run's place among the others.
pub struct Turn {
    pub run: u64,
    pub committed: u64,
    /// See [`Dependencies::stalled`].
    pub follows_stall: bool,
    /// If the run before has ended without sending, it has failed, and so will this one.
    pub before: Receiver<Dependencies>,
    pub after: Sender<Dependencies>,
}

impl Turn {
    fn wait(&self) -> Dependencies {
        let mut dependencies = self.before.recv().unwrap_or_default();
        dependencies.begin(self.run, self.committed);
        if self.follows_stall {
            dependencies.stalled();
        }
        dependencies
    }
}

/// In order, each earlier run that some changes wait for, and their `BINLOG` statement. Blocks until its turn.
pub fn statements(items: &[Item<Work>], known: &Known, turn: &Turn) -> Option<Vec<(u64, Vec<u8>)>> {
    let parts = items.iter().filter_map(|item| item.work.apply()).flat_map(|it| &it.changes.parts);
    let groups = parts.flat_map(|part| match part {
        Part::Rows(groups) => &groups[..],
        Part::Statement(_) | Part::Logged(_) => &[],
    });
    let joined = join(groups, !known.checksum.is_empty(), known.limit.raw());
    if joined.is_empty() {
        drop(turn.after.send(turn.wait()));
    }
    let (mut raw, mut held) = (BTreeMap::<u64, Vec<u8>>::new(), None);
    for (number, group) in (1..).zip(&joined) {
        let staged = stages(group, (&known.tables, &known.related), known.checksum, |add| {
            add(held.get_or_insert_with(|| turn.wait()));
            if let Some(dependencies) = held.take_if(|_| number == joined.len()) {
                drop(turn.after.send(dependencies));
            }
        });
        for (waits_for, events) in staged? {
            let stage = raw.entry(waits_for).or_default();
            events.iter().for_each(|event| stage.extend_from_slice(event));
        }
    }
    let fits = raw.values().all(|events| events.len() <= known.limit.raw());
    fits.then(|| raw.iter().map(|(run, events)| (*run, binlog_statement(events))).collect())
}
