//! Where a restore ends, and which transactions lie before that.

use std::fmt;
use std::str::FromStr;

use plimsoll_mysql::changes::statement::excerpt;
use plimsoll_mysql::changes::{Change, Changes, Dialect, credentials};
use plimsoll_node::Error;
use plimsoll_node::cut::Cut;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::token::{self, Token};
use plimsoll_node::token_list;
use plimsoll_node::wall_clock::Time;
use wal::{Body, ClusterId, Find, Gtid, LogReader, Lsn, Record, TransactionClass};

/// A point in the cluster's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Point {
    Time(Time),
    Gtid(Gtid),
    /// Checked against the log's cluster when it is used.
    Token(String),
    Lsn(Lsn),
    /// The same instant in every cluster.
    Timestamp(Cut),
    /// The last committed record.
    End,
}

impl FromStr for Point {
    type Err = String;

    fn from_str(text: &str) -> Result<Point, String> {
        let text = text.trim();
        if Cut::is_meant(text) {
            return text.parse().map(Point::Timestamp);
        }
        let lsn = text.strip_prefix("lsn:").and_then(|number| Lsn::new(number.parse().ok()?));
        let token = Token::parse(text, ClusterId::from_bytes([0; 16]));
        let is_token = matches!(token, Ok(_) | Err(token::Error::ForeignCluster { .. }));
        // 1-2-3 is a GTID, and not a day in the year 1.
        let time = text.parse::<Time>().ok().filter(|time| time.micros() >= 0);
        match (time, text.parse::<Gtid>()) {
            (Some(_), Ok(_)) => Err(format!(
                "{text} could be a date or a MariaDB GTID; write {text}T00:00:00Z, or lsn:NUMBER for \
                 a transaction"
            )),
            // A bare LSN would be a time in 1970.
            _ if text.parse::<u64>().is_ok_and(|number| number < 1_000_000_000) => {
                Err(format!("write lsn:{text} for an LSN"))
            }
            (Some(time), Err(_)) => Ok(Point::Time(time)),
            (None, Ok(gtid)) => Ok(Point::Gtid(gtid)),
            _ if is_token || token_list::is_list(text) => Ok(Point::Token(text.to_owned())),
            _ if text == "end" => Ok(Point::End),
            _ => lsn.map(Point::Lsn).ok_or_else(|| {
                "expected a time such as 2026-11-21T12:00:00Z, one GTID, a token, lsn:NUMBER, timestamp:TIME or end"
                    .to_owned()
            }),
        }
    }
}

/// Where a restore ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub point: Point,
    /// Whether transactions at the point itself are applied.
    pub inclusive: bool,
}

/// A transaction, for messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub lsn: Lsn,
    pub gtid: Option<Gtid>,
    time: Time,
    is_ddl: bool,
}

impl Entry {
    fn of(record: Record) -> Option<Entry> {
        let (Body::Transaction(one) | Body::ChunkEnd(one)) = record.body else { return None };
        let is_ddl = matches!(one.class, TransactionClass::Ddl | TransactionClass::CreateSelect);
        let time = Time::from_micros(one.commit_micros);
        Some(Entry { lsn: record.lsn, gtid: one.gtid, time, is_ddl })
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gtid = self.gtid.as_ref().map(|gtid| format!(", GTID {gtid}")).unwrap_or_default();
        write!(f, "LSN {}{gtid}, committed at {}", self.lsn, self.time)
    }
}

/// The transactions that a restore applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub transactions: u64,
    pub first: Option<Entry>,
    pub last: Option<Entry>,
    pub(super) first_ddl: Option<Lsn>,
    /// The first transaction that is left out, and the start of its statement if it is DDL.
    pub next: Option<(Entry, Option<String>)>,
    /// `next` is not known to be committed.
    pub next_in_doubt: bool,
}

impl Target {
    /// The number of the last record that may be applied, or 0. `None` if the log does not show the point.
    pub(super) fn bound(&self, reader: &LogReader) -> Result<Option<u64>, Error> {
        let find = |what| match reader.find(&what) {
            Err(wal::Error::Gone { .. }) => Ok(Some(Lsn::FIRST)),
            found => found,
        };
        let (found, applied) = match &self.point {
            Point::Time(time) => {
                (find(Find::WallClock(time.micros().saturating_add(self.inclusive.into())))?, false)
            }
            Point::Gtid(gtid) => (find(Find::Gtid(gtid.clone()))?, self.inclusive),
            Point::Lsn(lsn) => (find(Find::Lsn(*lsn))?.map(|_| *lsn), self.inclusive),
            Point::Token(text) => {
                let token = token_list::position(text, reader.cluster(), &[])?;
                let found = find(Find::Timestamp(token.timestamp))?;
                let record = found.map(|lsn| reader.record_at(lsn)).transpose()?.flatten();
                let exact = record.is_some_and(|record| record.timestamp == token.timestamp);
                (found, exact && self.inclusive)
            }
            Point::Timestamp(cut) => {
                let found = find(Find::Timestamp(cut.0))?;
                let at = |lsn: Option<Lsn>| -> Result<Option<Cut>, wal::Error> {
                    let kept = lsn.filter(|lsn| Some(*lsn) >= reader.first_lsn());
                    let record = kept.map(|lsn| reader.record_at(lsn)).transpose()?.flatten();
                    Ok(record.map(|record| Cut(record.timestamp)))
                };
                let before = at(found.and_then(Lsn::previous))?;
                if before.into_iter().chain([*cut]).any(|one| one.time().is_none()) {
                    return Err(refused(format!(
                        "{cut} is from before this cluster's timestamps followed the clock; pass a time without `timestamp:`"
                    )));
                }
                (found, self.inclusive && at(found)? == Some(*cut))
            }
            Point::End => (None, false),
        };
        Ok(found.map(|lsn| lsn.get() - u64::from(!applied)))
    }

    /// As [`Target::bound`], in a log that is committed up to `committed`.
    pub(super) fn committed_bound(
        &self,
        reader: &LogReader,
        committed: Lsn,
    ) -> Result<Option<u64>, Error> {
        let bound = match self.point {
            Point::End => Some(committed.get()),
            _ => self.bound(reader)?,
        };
        // An uncommitted record does not close its timestamp (I11).
        let needed = match self.point {
            Point::Timestamp(_) => {
                Target { inclusive: false, ..self.clone() }.bound(reader)?.map(|last| last + 1)
            }
            _ => bound,
        };
        match needed.filter(|needed| *needed > committed.get()) {
            Some(needed) => Err(refused(format!(
                "the target is at LSN {needed}, but this log is only known to be committed up to LSN \
                 {committed}. Use another member's log, or pass --assume-committed"
            ))),
            None => Ok(bound),
        }
    }

    /// Reads every record from `start` to the target, so that a corrupt one shows before anything is changed.
    pub(super) fn plan(
        &self,
        reader: &LogReader,
        committed: Lsn,
        start: Lsn,
    ) -> Result<Plan, Error> {
        let Some(bound) = self.committed_bound(reader, committed)? else {
            return Err(self.not_found(reader, start)?);
        };
        let after_bound = Lsn::after(Lsn::new(bound));
        let mut plan = Plan::default();
        let too_new = |has: String| {
            refused(format!(
                "the target is before the server's position: it already has {has}. Restore an \
                 older backup"
            ))
        };
        if after_bound <= start && reader.first_lsn() > Some(after_bound) {
            return Err(too_new(format!("everything up to LSN {start}")));
        }
        if let (Point::Time(time), Some(first)) = (&self.point, reader.first_lsn())
            && let Some(oldest) = entries(reader, first)?.next().transpose()?
            && oldest.lsn > start
            && oldest.time.micros() > time.micros()
        {
            return Err(refused(format!(
                "the target may be before the backup: the log's oldest transaction is at {oldest}"
            )));
        }
        for entry in entries(reader, after_bound.min(start.next()))? {
            let entry = entry?;
            if entry.lsn <= start {
                return Err(too_new(format!("the transaction at {entry}")));
            }
            if entry.lsn >= after_bound {
                let record = reader.record_at(entry.lsn)?;
                let text = record.and_then(|record| statement(reader, &record));
                plan.next_in_doubt = entry.lsn > committed;
                plan.next = Some((entry, text.as_deref().map(excerpt)));
                break;
            }
            plan.transactions += 1;
            plan.first_ddl = plan.first_ddl.or(entry.is_ddl.then_some(entry.lsn));
            plan.first.get_or_insert_with(|| entry.clone());
            plan.last = Some(entry);
        }
        Ok(plan)
    }

    fn not_found(&self, reader: &LogReader, start: Lsn) -> Result<Error, Error> {
        let last = entries(reader, start.next())?.try_fold(None, |_, entry| entry.map(Some))?;
        let end = match last {
            Some(last) => format!("the log's last transaction is at {last}"),
            None => format!("the log has no transaction after the server's position, LSN {start}"),
        };
        let what = match &self.point {
            Point::Gtid(gtid) => format!("{gtid} is not in the log, or is older than the backup"),
            Point::Timestamp(cut) => {
                format!("the log ends before {cut}, so it may lack transactions of that cut")
            }
            _ => "the target is beyond the end of the log".to_owned(),
        };
        Ok(refused(format!(
            "{what}: {end}. Pass --until end to replay all of it, or add a newer log with --log"
        )))
    }
}

pub(super) fn refused(text: String) -> Error {
    Coded::new(Code::RESTORE_TARGET, text).into()
}

/// The transactions from `from` to the end of the log.
fn entries(
    reader: &LogReader,
    from: Lsn,
) -> Result<impl Iterator<Item = Result<Entry, wal::Error>>, wal::Error> {
    let (mut cursor, end) = (reader.cursor(from)?, reader.written().map_or(from, |end| end.lsn));
    let frames = std::iter::from_fn(move || cursor.next_frame(end).transpose());
    Ok(frames.flat_map(move |frame| match frame.and_then(|frame| frame.records()) {
        Ok(records) => {
            let wanted = records.into_iter().filter(|record| record.lsn >= from);
            wanted.filter_map(Entry::of).map(Ok).collect()
        }
        Err(error) => vec![Err(error)],
    }))
}

/// The text of a DDL or account statement, without credentials. `None` for other records, and for one that cannot be decoded.
fn statement(reader: &LogReader, record: &Record) -> Option<String> {
    let Body::Transaction(one) = &record.body else { return None };
    if !matches!(one.class, TransactionClass::Ddl | TransactionClass::CreateSelect) {
        return None;
    }
    let dialect = Dialect::of(&reader.format_at(record.lsn).ok()?.1).ok()?;
    Changes::of(one, dialect).ok()?.report_statements(true).find_map(|change| match change {
        Ok(Change::Statement { text, event, .. }) => {
            Some(credentials::hide(&text, &event).into_owned())
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_a_point_are_told_apart() {
        let kind = |text: &str| format!("{:?}", text.parse::<Point>());
        for (text, expected) in [
            ("2026-11-21T12:00:00Z", "Ok(Time"),
            ("2026-11-21 12:00", "Ok(Time"),
            ("1795262400", "Ok(Time"),
            ("1-1-5", "Ok(Gtid"),
            ("3e11fa47-71ca-11e1-9e33-c80aa9429562:5", "Ok(Gtid"),
            ("aYBlseQAAAAMAAAAAEtaHAn3hhcw", "Ok(Token"),
            ("lsn:7", "Ok(Lsn"),
            ("end", "Ok(End"),
            ("2026-11-21", "Err(\"2026-11-21 could be a date"),
            ("7", "Err(\"write lsn:7"),
            ("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5", "Err(\"expected"),
            ("lsn:0", "Err(\"expected"),
            ("", "Err(\"expected"),
        ] {
            assert!(kind(text).starts_with(expected), "{text}: {}", kind(text));
        }
    }
}
