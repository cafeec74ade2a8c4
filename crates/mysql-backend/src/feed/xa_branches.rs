//! XA transactions whose branches are in several clusters. A cut is usable only where none of them is half committed (I27).

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql::changes;
use plimsoll_node::cut::parse_timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{Body, LogReader, Lsn, Record, Timestamp, TransactionClass};

use super::{Error, dialect_at};

/// What a record does to a branch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "XaStep")]
pub enum Step {
    Prepare,
    Commit,
    Rollback,
}

/// One step of one XA branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "XaEvent")]
pub struct Event {
    /// As `COUNTER.ID`.
    #[serde(serialize_with = "as_text", deserialize_with = "from_text")]
    #[schemars(with = "String")]
    pub timestamp: Timestamp,
    /// As in the servers' statements: `x'6964',x'',1`.
    pub xid: String,
    /// What happened to it.
    pub step: Step,
}

fn as_text<S: serde::Serializer>(timestamp: &Timestamp, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(timestamp)
}

fn from_text<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Timestamp, D::Error> {
    let invalid = || serde::de::Error::custom("expected COUNTER.ID");
    parse_timestamp(&String::deserialize(from)?).ok_or_else(invalid)
}

impl Event {
    /// `None` if the record is not about an XA branch.
    pub fn of(reader: &LogReader, record: &Record) -> Result<Option<Event>, Error> {
        let (Body::Transaction(one) | Body::ChunkEnd(one)) = &record.body else { return Ok(None) };
        let step = match one.class {
            TransactionClass::XaPrepare => Step::Prepare,
            TransactionClass::XaCommit => Step::Commit,
            TransactionClass::XaRollback => Step::Rollback,
            _ => return Ok(None),
        };
        let xid = changes::xid(one, dialect_at(reader, record.lsn)?.checksum);
        let xid = xid.map_err(|source| Error::Changes { lsn: record.lsn, source })?;
        Ok(xid.map(|xid| Event { timestamp: record.timestamp, xid, step }))
    }
}

/// The events in the records from `from` to `through`, with `None` after each frame.
pub fn events(
    reader: &LogReader,
    from: Lsn,
    through: Lsn,
) -> Result<impl Iterator<Item = Result<Option<Event>, Error>> + use<>, Error> {
    let (reader, mut cursor) = (reader.clone(), reader.cursor(from)?);
    let frames = std::iter::from_fn(move || cursor.next_frame(through).transpose());
    Ok(frames.flat_map(move |frame| match frame.and_then(|frame| frame.records()) {
        Ok(records) => {
            let wanted = records.iter().filter(|record| (from..=through).contains(&record.lsn));
            let found = wanted.filter_map(|record| Event::of(&reader, record).transpose());
            found.map(|event| event.map(Some)).chain([Ok(None)]).collect()
        }
        Err(error) => vec![Err(error.into())],
    }))
}

/// The branches that are still prepared after the record `last`, oldest first. Reads the log from its start.
pub fn prepared_at(
    reader: &LogReader,
    last: Lsn,
    check: impl Fn() -> Result<(), Error>,
) -> Result<Vec<Event>, Error> {
    let Some(first) = reader.first_lsn().filter(|first| *first <= last) else {
        return Ok(Vec::new());
    };
    let mut open = BTreeMap::new();
    for event in events(reader, first, last)? {
        match event? {
            None => check()?,
            Some(event) if event.step == Step::Prepare => {
                drop(open.insert(event.xid.clone(), event))
            }
            Some(event) => drop(open.remove(&event.xid)),
        }
    }
    let mut open: Vec<Event> = open.into_values().collect();
    open.sort_by_key(|event| event.timestamp);
    Ok(open)
}

/// Follows the events of several clusters, in timestamp order.
#[derive(Debug, Default)]
pub struct Branches {
    /// By global id: the cluster and xid of each prepared branch.
    prepared: BTreeMap<String, BTreeSet<(usize, String)>>,
    half_committed: BTreeSet<String>,
}

/// The id without its branch qualifier.
fn global_id(xid: &str) -> String {
    let mut parts = xid.split(',');
    let (global, format) = (parts.next().unwrap_or_default(), parts.nth(1).unwrap_or_default());
    format!("{global} (format {format})")
}

impl Branches {
    /// `may_miss_commits`: another branch could commit unseen, as with ONE PHASE, so a prepared one counts as half committed.
    pub fn follow(
        &mut self,
        cluster: usize,
        Event { xid, step, .. }: Event,
        may_miss_commits: bool,
    ) {
        let id = global_id(&xid);
        let branches = self.prepared.entry(id.clone()).or_default();
        if step == Step::Prepare {
            branches.insert((cluster, xid));
            self.half_committed.extend(may_miss_commits.then_some(id));
            return;
        }
        branches.remove(&(cluster, xid));
        if branches.is_empty() {
            self.prepared.remove(&id);
            self.half_committed.remove(&id);
        } else if step == Step::Commit {
            self.half_committed.insert(id);
        }
    }

    /// The global ids that have a prepared branch, and have or may have a committed one.
    pub fn half_committed(&self) -> &BTreeSet<String> {
        &self.half_committed
    }

    /// The global ids that have a prepared branch.
    pub fn prepared(&self) -> impl Iterator<Item = &String> {
        self.prepared.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_half_committed_from_its_first_commit_to_its_last_end() {
        let mut branches = Branches::default();
        let script = [
            (0, "x'01',x'0a',1", Step::Prepare, 0),
            (1, "x'01',x'0b',1", Step::Prepare, 0),
            (1, "x'02',x'',1", Step::Prepare, 0),
            (0, "x'02',x'',1", Step::Prepare, 0),
            // Repeated by a new source.
            (0, "x'02',x'',1", Step::Prepare, 0),
            (0, "x'01',x'',7", Step::Prepare, 0),
            (0, "x'01',x'',7", Step::Commit, 0),
            (0, "x'01',x'0a',1", Step::Commit, 1),
            (1, "x'02',x'',1", Step::Rollback, 1),
            (1, "x'01',x'0b',1", Step::Commit, 0),
            (0, "x'02',x'',1", Step::Rollback, 0),
        ];
        for (at, (cluster, xid, step, expected)) in (1..).zip(script) {
            let timestamp = Timestamp::new(at, 0).unwrap();
            branches.follow(cluster, Event { timestamp, xid: xid.to_owned(), step }, false);
            assert_eq!(branches.half_committed().len(), expected, "after step {at}");
        }
        assert_eq!(branches.prepared().count(), 0);
    }
}
