//! Finds the log record of a MySQL snapshot without a lock, GTIDs or any privilege but SELECT and REPLICATION CLIENT.
//!
//! MySQL commits in binlog order, so a snapshot shows the log up to some transaction. A [`Window`] bounds which. Within
//! it, reading a few of the rows that those transactions have changed tells the rest (`history`).

mod history;
mod probe;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use plimsoll_mysql::changes::Change;
use plimsoll_mysql::server::{self, Session, text};
use plimsoll_node::Error;
use wal::{BinlogPosition, LogReader, Lsn};

use self::history::History;
use self::probe::{Probe, Probes};
use super::begin::OPEN;
use super::in_log::{SnapshotPosition, UpTo, find, read_log};
use crate::feed::Committed;
use crate::gtids::lookup::{back, records, transaction};
use crate::verify::unexpected;

/// A window with more changed rows is given up (I14).
const ROWS_MAX: usize = 20_000;
/// Rows that are read for one snapshot.
const READS_MAX: usize = 64;

/// What a snapshot may show.
#[derive(Debug)]
pub struct Window {
    /// It shows the transactions up to here, except perhaps for the last `committing`.
    before: BinlogPosition,
    committing: usize,
    /// It shows none after this.
    after: BinlogPosition,
}

/// Opens a snapshot. `None` if its position could not be determined.
pub async fn open(session: &mut Session) -> Result<Option<Window>, Error> {
    session.execute("ROLLBACK").await?;
    let before = server::binlog_end(session).await?;
    // From its write to the binlog until after its commit, a transaction owns a GTID or counts as anonymous.
    let anonymous =
        session.row("SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'").await?;
    let row =
        session.row(format!("SELECT @@GLOBAL.gtid_owned, @@binlog_order_commits;{OPEN}")).await?;
    let after = server::binlog_end(session).await?;
    let anonymous: usize = text(&anonymous, 1)
        .parse()
        .map_err(|_| unexpected("Ongoing_anonymous_transaction_count"))?;
    let window =
        Window { before, committing: anonymous + text(&row, 0).matches('#').count(), after };
    let is_exact = window.committing == 0 && window.before == window.after;
    Ok((is_exact || text(&row, 1) == "1").then_some(window))
}

impl Window {
    /// The snapshot's position. `None` if the rows do not determine it. The log must have the whole window.
    ///
    /// The result is right only if no later DDL has replaced one of the `read` tables.
    pub async fn find(
        self,
        session: &mut Session,
        log: &LogReader,
        read: &mut BTreeSet<(String, String)>,
    ) -> Result<Option<SnapshotPosition>, Error> {
        let Some((base, last)) = read_log(log, move |log| self.records(log)).await? else {
            return Ok(None);
        };
        let mut shown = Some(base);
        if last > base {
            session.execute("SAVEPOINT plimsoll_position").await?;
            shown = last_shown(session, log, (base, last), read).await?;
            // Releases the metadata locks.
            session.execute("ROLLBACK TO SAVEPOINT plimsoll_position").await?;
        }
        let Some(lsn) = shown else { return Ok(None) };
        read_log(log, move |log| find(log, &UpTo::Lsn(lsn))).await
    }

    /// The last record that is certainly shown, and the last that may be.
    fn records(&self, log: &LogReader) -> Result<Option<(Lsn, Lsn)>, Error> {
        let at = |position: &BinlogPosition| find(log, &UpTo::Position(position.clone()));
        let Some((before, after)) = at(&self.before)?.zip(at(&self.after)?) else {
            return Ok(None);
        };
        let mut base = before.lsn;
        for _ in 0..self.committing {
            let is_transaction = records(log, base, base)?.next().transpose()?;
            // What was committing at the start of the epoch is not known.
            if is_transaction.as_ref().and_then(transaction).is_none() {
                return Ok(None);
            }
            let Some(earlier) = find(log, &UpTo::Lsn(back(base, 1)))? else {
                return Ok(None);
            };
            base = earlier.lsn;
        }
        Ok(Some((base, after.lsn)))
    }
}

/// Which of the records from `base` to `last` is the last one in the snapshot.
async fn last_shown(
    session: &mut Session,
    log: &LogReader,
    (base, last): (Lsn, Lsn),
    read: &mut BTreeSet<(String, String)>,
) -> Result<Option<Lsn>, Error> {
    let pass = |probes: &Arc<Probes>| {
        let probes = Arc::clone(probes);
        read_log(log, move |log| Ok::<_, Error>(changes(log, base, last, &probes)))
    };
    // The first pass only finds the tables.
    let named = Arc::default();
    if pass(&named).await?.is_none() {
        return Ok(None);
    }
    let mut tables = HashMap::new();
    for name in named.requested() {
        tables.extend(Probe::of(session, &name).await?.map(|probe| (name, probe)));
    }
    let probes = Arc::new(Probes::new(tables, session.wanted_database()));
    let Some((lsns, history)) = pass(&probes).await? else { return Ok(None) };
    let mut candidates: Vec<usize> = (0..lsns.len()).collect();
    let mut unread = history.rows();
    for _ in 0..READS_MAX {
        let Some(row) = History::take_decisive(&mut unread, &candidates) else { break };
        if let Some(found) = probes.read(session, row).await? {
            read.insert(row.table.clone());
            row.keep_matching(&mut candidates, found.as_ref());
        }
    }
    Ok(match candidates[..] {
        [only] => Some(lsns[only]),
        _ => None,
    })
}

/// `base`, then each later record that changes something, and what those do to rows. `None` if a change is not a row's.
fn changes(
    log: &LogReader,
    base: Lsn,
    last: Lsn,
    probes: &Arc<Probes>,
) -> Option<(Vec<Lsn>, History)> {
    let (mut reader, mut history) =
        (Committed::new(log.clone(), Some(base), None), History::default());
    let (mut lsns, mut count) = (vec![base], 0);
    while let Some(step) = reader.next(Some(last)).ok()? {
        let Some(changes) = reader.changes(&step).ok()? else { continue };
        for change in changes.verbatim().with_declared_columns(probes.clone()) {
            count += 1;
            let Change::Row(row) = change.ok().filter(|_| count <= ROWS_MAX)? else { return None };
            if !probes.matters(&row.table) {
                continue;
            }
            if lsns.last() != Some(&step.record.lsn) {
                lsns.push(step.record.lsn);
            }
            if let Some(key) = probes.key_of(&row.table) {
                history.add(lsns.len() - 1, &row, key);
            }
        }
    }
    Some((lsns, history))
}
