//! A feed's start in the source's own terms, as a GTID set or `FILE:POS`, and its record in a cluster's log.

use std::fmt;

use plimsoll_mysql::binlog::{GtidSet, GtidState};
use plimsoll_node::config::StartAt;
use plimsoll_node::explain::{Code, Coded};
use wal::{BinlogPosition, Body, Find, Gtid, LogReader, Lsn, Transaction};

use super::definitions::has_new_server;
use crate::gtids::lookup::{executed_at, transaction};

/// The feed has the transactions after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BinlogStart {
    Position(BinlogPosition),
    /// All transactions that the source had executed.
    Gtids(GtidSet),
}

/// A record after which the feed begins, or why there is none.
type Found = Result<Result<Lsn, String>, wal::Error>;

impl fmt::Display for BinlogStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BinlogStart::Position(position) => position.fmt(f),
            BinlogStart::Gtids(gtids) => gtids.fmt(f),
        }
    }
}

impl BinlogStart {
    /// `None` for any other text, such as a token.
    pub fn parse(text: &str) -> Option<BinlogStart> {
        match StartAt::parse(text.trim()).ok()? {
            StartAt::Position(position) => Some(BinlogStart::Position(position)),
            StartAt::Gtid(gtids) => gtids.parse().ok().map(BinlogStart::Gtids),
            StartAt::Current | StartAt::Earliest => None,
        }
    }

    /// `why` continues a sentence about this start.
    pub fn refusal(&self, why: &str) -> Coded {
        Coded::new(Code::FEED_START, format!("the position {:.300} {why}", self.to_string()))
    }

    /// The record after which a feed begins, which may not be committed yet. Blocks its thread.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn find(&self, log: &LogReader) -> Result<Result<Lsn, Coded>, wal::Error> {
        let found = match self {
            BinlogStart::Position(position) => by_position(log, position),
            BinlogStart::Gtids(gtids) => by_gtids(log, gtids),
        };
        Ok(found?.map_err(|why| self.refusal(&why)))
    }
}

/// Why a position within this transaction is refused.
pub fn inside(Transaction { start, end, .. }: &Transaction) -> String {
    format!("is inside a transaction: pass {start} to get that one too, or {end} to start after it")
}

/// A server's GTIDs, in the form of `given`. Those of the other flavor give an empty set.
pub fn in_form_of(given: &GtidSet, state: &GtidState) -> GtidSet {
    match given {
        GtidSet::Mysql(_) => GtidSet::Mysql(state.mysql().clone()),
        GtidSet::Mariadb(_) => GtidSet::Mariadb(state.domains()),
    }
}

const MISSING: &str =
    "is not in this member's log: it is older than the log, in the future, or from another server";

fn by_position(log: &LogReader, position: &BinlogPosition) -> Found {
    let covering = |offset| -> Result<_, wal::Error> {
        let found =
            log.find(&Find::Position(BinlogPosition::new(position.file.clone(), offset)))?;
        Ok(found.map(|lsn| log.record_at(lsn)).transpose()?.flatten())
    };
    let lsn = match covering(position.offset)? {
        Some(record) => match transaction(&record).filter(|one| one.end != *position) {
            Some(one) => return Ok(Err(inside(one))),
            None => Some(record.lsn),
        },
        // Other events may lie between two transactions.
        None => covering(position.offset.saturating_add(1))?
            .filter(|next| matches!(&next.body, Body::Transaction(one) if one.start == *position))
            .and_then(|next| next.lsn.previous()),
    };
    let Some(lsn) = lsn else { return Ok(Err(format!("{MISSING}, or no transaction ends there"))) };
    for end in log.epochs().into_iter().filter(|end| end.lsn >= lsn) {
        if log.record_at(end.lsn.next())?.is_some_and(|start| has_new_server(&start.body)) {
            let why = "is not in the binlog of the present source, but of an earlier one: pass a GTID set";
            return Ok(Err(why.to_owned()));
        }
    }
    Ok(Ok(lsn))
}

fn by_gtids(log: &LogReader, given: &GtidSet) -> Found {
    let newest: Vec<Gtid> = match given {
        GtidSet::Mariadb(list) => list.iter().collect(),
        GtidSet::Mysql(set) => Vec::from_iter(set.iter().filter_map(|(uuid, tag, intervals)| {
            let number = intervals.last()?.end - 1;
            Some(Gtid::Mysql { uuid: *uuid, tag: tag.to_owned(), number })
        })),
    };
    let mut last = None;
    for gtid in newest {
        last = last.max(log.find(&Find::Gtid(gtid))?);
    }
    let Some(last) = last else { return Ok(Err(MISSING.to_owned())) };
    Ok(match executed_at(log, last)?.map(|set| in_form_of(given, &set.gtids)) {
        Some(executed) if executed == *given => Ok(last),
        Some(executed) => Err(format!(
            "is no GTID set that the source has had: after the last of its transactions that the log has, the set \
             was {executed}"
        )),
        None => Err("is older than the first GTID set in the log: pass a FILE:POS".to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_has_one_spelling_and_is_no_token_or_timestamp() {
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let other = "00000000-71ca-11e1-9e33-c80aa9429562";
        let spelled = |text: &str| BinlogStart::parse(text).map(|start| start.to_string());
        assert_eq!(spelled("my-bin.000042:1234").unwrap(), "my-bin.000042:1234");
        assert_eq!(spelled("1-2-3, 0-1-100\n").unwrap(), "0-1-100,1-2-3");
        let shown = spelled(&format!("{}:1-3:4-9,\n{other}:1", uuid.to_uppercase()));
        assert_eq!(shown, spelled(&format!("{other}:1,{uuid}:1-9")));
        assert!(shown.is_some());
        let token = "aYBls-1-2AAAAAAAAAAAAAAAAAAA";
        for text in
            ["", "earliest", "current", token, "timestamp:1.0", "timestamp:2026-11-21T12:00:00.5Z"]
        {
            assert_eq!(spelled(text), None, "{text}");
        }
    }
}
