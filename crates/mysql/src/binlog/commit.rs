//! How transactions went through the server's group commit, read from their events.

use std::collections::HashSet;

use bytes::Bytes;
use wal::{BinlogPosition, Gtid};

use super::{
    Checksum, Error, Event, EventKind, MariadbGtidEvent, MysqlGtidEvent, QueryEvent, QueryRole,
    events,
};

/// One transaction, without its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    pub gtid: Option<Gtid>,
    pub end: BinlogPosition,
    pub order: CommitOrder,
    /// It has only row events and ends with an XID event. Crash recovery rolls such a transaction back
    /// if the engine had only prepared it and the binlog lacks it.
    pub two_phase: bool,
}

/// What the GTID and BEGIN events say about concurrency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOrder {
    /// `group` is `None` for a group commit of one transaction.
    Mariadb {
        group: Option<u64>,
    },
    Mysql {
        last_committed: i64,
        sequence: i64,
        session: Option<u32>,
    },
}

/// The transactions in `bytes`, which begin at `start`. Events before the first GTID event are skipped.
pub fn commits(
    bytes: &Bytes,
    start: &BinlogPosition,
    checksum: Checksum,
) -> Result<Vec<Commit>, Error> {
    let (mut all, mut end, mut only_rows) = (Vec::new(), start.clone(), true);
    for event in events(bytes) {
        let event = event?;
        let kind = event.header.kind;
        end.offset = end.offset.saturating_add(event.raw.len() as u64);
        if kind.begins_transaction() {
            let (gtid, order, transactional) = begin(&event, checksum)?;
            all.push(Commit { gtid, end: end.clone(), order, two_phase: false });
            only_rows = transactional;
            continue;
        }
        let Some(commit) = all.last_mut() else { continue };
        only_rows &= match kind {
            EventKind::QUERY => {
                let query = QueryEvent::decode(event.body(checksum)?)?;
                if let CommitOrder::Mysql { session, .. } = &mut commit.order {
                    *session = Some(query.thread_id);
                }
                matches!(query.role(), QueryRole::Begin | QueryRole::Savepoint)
            }
            EventKind::TABLE_MAP
            | EventKind::ROWS_QUERY
            | EventKind::ANNOTATE_ROWS
            | EventKind::XID => true,
            _ => kind.is_rows(),
        };
        commit.end.offset = end.offset;
        commit.two_phase = only_rows && kind == EventKind::XID;
    }
    Ok(all)
}

/// The GTID, the order, and `false` if the event already rules out a rollback.
fn begin(event: &Event, checksum: Checksum) -> Result<(Option<Gtid>, CommitOrder, bool), Error> {
    let body = event.body(checksum)?;
    if event.header.kind == EventKind::MARIADB_GTID {
        let event = MariadbGtidEvent::decode(&event.header, body)?;
        let transactional = event.has(MariadbGtidEvent::TRANSACTIONAL);
        let order = CommitOrder::Mariadb { group: event.commit_id };
        return Ok((Some(event.gtid), order, transactional));
    }
    let MysqlGtidEvent { gtid, last_committed, sequence_number: sequence, .. } =
        MysqlGtidEvent::decode(&event.header, body)?;
    Ok((gtid, CommitOrder::Mysql { last_committed, sequence, session: None }, true))
}

/// Whether a server can have written these consecutive transactions of one file while the first one
/// still waited for its ACK. `false` proves that it committed at least one of them.
///
/// MariaDB writes one more group while a group waits. MySQL writes any number, but a waiting session
/// sends no second transaction, and the logical clock does not advance.
pub fn could_all_wait(commits: &[Commit]) -> bool {
    let (mut groups, mut last_group) = (0, None);
    let (mut sessions, mut first) = (HashSet::new(), None);
    commits.iter().all(|commit| match commit.order {
        CommitOrder::Mariadb { group } => {
            groups += usize::from(group.is_none() || group != last_group);
            last_group = group;
            groups <= 2
        }
        CommitOrder::Mysql { last_committed, sequence, session } => {
            last_committed < *first.get_or_insert(sequence)
                && session.is_none_or(|session| sessions.insert(session))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(orders: &[CommitOrder]) -> bool {
        let end = BinlogPosition::new("bin.000001", 4);
        let commit = |&order| Commit { gtid: None, end: end.clone(), order, two_phase: true };
        could_all_wait(&orders.iter().map(commit).collect::<Vec<_>>())
    }

    #[test]
    fn a_third_group_on_mariadb_proves_a_commit() {
        let of = |group| CommitOrder::Mariadb { group };
        assert!(wait(&[None, Some(7), Some(7), Some(7)].map(of)));
        assert!(!wait(&[None, None, None].map(of)));
        assert!(!wait(&[Some(5), Some(5), Some(7), Some(7), None].map(of)));
    }

    #[test]
    fn a_returning_session_or_an_advancing_clock_on_mysql_proves_a_commit() {
        let of = |(last_committed, sequence, session)| CommitOrder::Mysql {
            last_committed,
            sequence,
            session: Some(session),
        };
        assert!(wait(&[(3, 9, 1), (8, 10, 2), (8, 11, 3)].map(of)));
        assert!(!wait(&[(3, 9, 1), (3, 10, 2), (3, 11, 1)].map(of)));
        assert!(!wait(&[(3, 9, 1), (9, 10, 2)].map(of)));
    }
}
