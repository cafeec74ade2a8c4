//! `plimsoll log cut`: the timestamp to restore several clusters to, at which no XA transaction is half committed (I27).

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use plimsoll_mysql_backend::restore::{LogDirectory, Point, Target};
use plimsoll_mysql_backend::xa_branches::{Branches, Event, events};
use plimsoll_node::cut::Cut;
use wal::postgres::holds_wal;
use wal::{ClusterId, Timestamp};

use crate::explain::{Code, Coded};
use crate::terminal::output::note;

/// A cut that is earlier by more microseconds is named, but not returned.
const EARLIER_MAX: u64 = 10_000_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// One log directory for each cluster: a member's, a copy of one, or the result of `plimsoll log fetch`.
    #[arg(required = true)]
    dirs: Vec<PathBuf>,
    /// The latest acceptable point, such as timestamp:2026-11-21T12:00:00Z.
    #[arg(long, value_name = "timestamp:TIME")]
    until: Cut,
    /// Also count the last records of a crashed member's log, which the quorum may not have committed.
    #[arg(long)]
    assume_committed: bool,
    /// Also avoid instants at which an XA branch is prepared. Needed if the transaction manager
    /// commits one branch with ONE PHASE, or outside XA.
    #[arg(long)]
    one_phase: bool,
}

type Events = Box<dyn Iterator<Item = anyhow::Result<Event>>>;

pub(super) fn run(out: &mut impl Write, args: &Args) -> anyhow::Result<ExitCode> {
    let mut clusters = HashSet::new();
    let opened = args
        .dirs
        .iter()
        .map(|dir| open(dir, args, &mut clusters).with_context(|| dir.display().to_string()));
    let mut logs = opened.collect::<anyhow::Result<Vec<Events>>>()?;
    let (mut next, mut order) = (vec![None; logs.len()], BinaryHeap::new());
    let (mut branches, mut unread) = (Branches::default(), Vec::from_iter(0..logs.len()));
    // The first commit of the transactions that are half committed, and what was prepared before it.
    let mut obstacle: Option<(Timestamp, BTreeSet<String>)> = None;
    loop {
        for log in unread.drain(..) {
            next[log] = logs[log].next().transpose()?;
            order.extend(next[log].as_ref().map(|event: &Event| Reverse((event.timestamp, log))));
        }
        let Some(Reverse((timestamp, log))) = order.pop() else { break };
        let before =
            obstacle.take().unwrap_or_else(|| (timestamp, branches.prepared().cloned().collect()));
        next[log].take().into_iter().for_each(|event| branches.follow(log, event, args.one_phase));
        // With equal timestamps, a cut cannot lie between the two events.
        let is_tied = order.peek().is_some_and(|Reverse((other, _))| *other == timestamp);
        obstacle = (is_tied || !branches.half_committed().is_empty()).then_some(before);
        unread.push(log);
    }
    let (cut, prepared) = match obstacle {
        Some((first, prepared)) => {
            (Cut(Timestamp::from_bits(first.bits() - 1).unwrap_or(first)), prepared)
        }
        None => (args.until, branches.prepared().cloned().collect()),
    };
    let time = cut.time().map(|time| format!(" ({time})")).unwrap_or_default();
    if let Some(id) = branches.half_committed().first() {
        let text = format!(
            "the XA transaction {id} is not finished at that time; the last usable point is {cut}{time}"
        );
        if args.until.0.counter() - cut.0.counter() > EARLIER_MAX {
            return Err(Coded::new(
                Code::RESTORE_TARGET,
                format!("{text}. Pass that, or a later time"),
            )
            .into());
        }
        note(text);
    }
    for id in prepared {
        note(format!(
            "the XA transaction {id} is only prepared there, and is left out. If one of its branches commits in one phase, use --one-phase"
        ));
    }
    writeln!(out, "{cut}")?;
    Ok(ExitCode::SUCCESS)
}

/// Checks that the log reaches the point, and returns its XA events up to there.
fn open(dir: &Path, args: &Args, clusters: &mut HashSet<ClusterId>) -> anyhow::Result<Events> {
    let reader = super::open_copy(dir, false)?;
    if !clusters.insert(reader.cluster()) {
        let text = "this is a second log of one cluster; pass one log for each";
        return Err(Coded::new(Code::RESTORE_TARGET, text).into());
    }
    let target = Target { point: Point::Timestamp(args.until), inclusive: true };
    let last = LogDirectory::new(reader.clone(), args.assume_committed).last_record(&target)?;
    let Some(first) = reader.first_lsn().filter(|_| !holds_wal(&reader)) else {
        return Ok(Box::new(std::iter::empty()));
    };
    Ok(Box::new(
        events(&reader, first, last)?.filter_map(Result::transpose).map(|event| Ok(event?)),
    ))
}
