//! The position of a restored backup: from the backup's metadata, or from the checkpoint that it contains.

use std::fmt;

use plimsoll_mysql::server::{Session, text};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{ClusterId, LogReader, Lsn};

use super::checkpoint;
use super::locate::{self, Position};
use super::logged_batch;
use crate::apply::{At, Checkpoint, Error, Role};
use crate::missing_table::unless_missing;

/// The width of `clone_status.GTID_EXECUTED`, which cuts a longer set short.
const CLONE_GTIDS_MAX: usize = 4096;

/// What a backup records about the server that it was taken from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Backup {
    /// The GTID set. It is preferred, because binlog file names repeat across servers.
    pub gtids: Option<String>,
    /// The binlog position, as `FILE:POS`.
    pub position: Option<String>,
    /// The backup contains `plimsoll.checkpoint`. If that is a replica's, it gives the position.
    pub has_checkpoint: bool,
    /// An operator has given the position, and so vouches for it.
    #[serde(skip)]
    pub is_given: bool,
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.gtids, &self.position) {
            (Some(gtids), Some(position)) => write!(f, "{gtids} ({position})"),
            (Some(one), None) | (None, Some(one)) => f.write_str(one),
            (None, None) => f.write_str("its checkpoint"),
        }
    }
}

impl Backup {
    /// A position that an operator has given.
    pub fn at(at: &At) -> Backup {
        let given = Backup { is_given: true, ..Backup::default() };
        match at {
            At::Gtids(_) => Backup { gtids: Some(at.to_string()), ..given },
            At::Position(_) => Backup { position: Some(at.to_string()), ..given },
        }
    }

    /// The donor's position, at a server that MySQL's clone plugin has filled.
    pub async fn of_clone(session: &mut Session) -> Result<Backup, Error> {
        let sql = "SELECT BINLOG_FILE, BINLOG_POSITION, GTID_EXECUTED \
                   FROM performance_schema.clone_status WHERE STATE = 'Completed'";
        let row = unless_missing(session.row(sql).await)?;
        if row.is_empty() {
            return Err(Error::NoSuchPosition {
                wanted: "of the clone".to_owned(),
                why: "performance_schema.clone_status shows no completed clone on this server"
                    .to_owned(),
            });
        }
        let (path, set) = (text(&row, 0), text(&row, 2));
        let file = path.rsplit('/').next().filter(|file| !file.is_empty());
        let whole = !set.is_empty() && set.len() < CLONE_GTIDS_MAX;
        Ok(Backup {
            gtids: whole.then(|| set.split_whitespace().collect()),
            position: file.map(|file| format!("{file}:{}", text(&row, 1))),
            has_checkpoint: true,
            is_given: false,
        })
    }

    /// Finds the recorded position in the committed log. `owner` is the restored server's checkpoint.
    pub(crate) fn find(
        &self,
        reader: &LogReader,
        visible: Option<Lsn>,
        owner: Option<&Owner>,
    ) -> Result<Position, Error> {
        let source = owner.filter(|owner| self.has_checkpoint && owner.is_source());
        let binlog_of = source.map(|owner| owner.member.as_str());
        let find = |text: &String| locate::find(reader, visible, &text.parse()?, binlog_of);
        if self.gtids.is_none() && self.has_checkpoint && owner.is_some_and(|it| it.mid_batch) {
            return Err(Error::NoSuchPosition {
                wanted: self.to_string(),
                why: "that is a position in a replica's own binlog. Pass --at with the result of \
                      SELECT BINLOG_GTID_POS('FILE', POS) on that replica"
                    .to_owned(),
            });
        }
        let Some(first) = self.gtids.as_ref().or(self.position.as_ref()) else {
            return Err(Error::NoSuchPosition {
                wanted: "of the backup".to_owned(),
                why: "it records no binlog position, and has no replica's checkpoint of this \
                      cluster. Make a dump with --master-data=2 or --source-data=2"
                    .to_owned(),
            });
        };
        match find(first) {
            Err(Error::NoSuchPosition { why, .. }) => {
                // A log may not know which GTIDs precede its first record.
                let second = self.gtids.as_ref().and(self.position.as_ref());
                let found = second.and_then(|at| find(at).ok());
                let found = found.filter(|found| Some(found.lsn) <= reader.first_lsn());
                found.ok_or(Error::NoSuchPosition { wanted: self.to_string(), why })
            }
            Ok(found) if !(self.has_checkpoint && owner.is_some() || self.is_given) => {
                self.unless_of_a_replica(found, first)
            }
            found => found,
        }
    }

    /// Without its checkpoint, a replica's backup would get transactions that it has again.
    fn unless_of_a_replica(&self, found: Position, at: &str) -> Result<Position, Error> {
        let recorded = match self.position.as_deref().map(str::parse) {
            Some(Ok(At::Position(recorded))) => Some(recorded),
            _ => None,
        };
        let Some(doubt) = found.doubt(recorded.as_ref()) else { return Ok(found) };
        Err(Error::NoSuchPosition {
            wanted: self.to_string(),
            why: format!(
                "{doubt}. A replica's backup needs the schema plimsoll, because its data may be newer than its position. \
                 If this one is of the source, or of a replica with replica_binlog = true, pass --at {at}"
            ),
        })
    }
}

/// A server's checkpoint, and the member that wrote it. In a restored backup that may be another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub member: String,
    pub checkpoint: Checkpoint,
    /// The data may be ahead of the checkpoint. Its server kept a binlog, whose GTIDs give the position.
    pub mid_batch: bool,
}

impl Owner {
    /// `None` if the server has no checkpoint, or no `plimsoll` schema.
    pub async fn read(session: &mut Session) -> Result<Option<Owner>, Error> {
        let member = session.value("SELECT member FROM plimsoll.checkpoint WHERE id = 1").await;
        let Some(member) = unless_missing(member)? else { return Ok(None) };
        let mid_batch = unless_missing(session.value(logged_batch::INTERRUPTED).await)?.is_some();
        Ok(checkpoint::read(session).await?.map(|checkpoint| Owner {
            member,
            checkpoint,
            mid_batch,
        }))
    }

    pub fn is_source(&self) -> bool {
        self.checkpoint.role != Role::Replica
    }

    /// The last applied record, if this is the checkpoint of a replica of `cluster`.
    pub fn applied_in(&self, cluster: ClusterId) -> Option<Lsn> {
        let applied = self.checkpoint.clone().replica_of(cluster).ok()??;
        (!self.mid_batch).then_some(applied.0)
    }
}

#[cfg(test)]
mod tests {
    use wal::{Incarnation, Log, LogOptions};

    use super::*;

    #[test]
    fn a_position_in_a_replicas_own_binlog_is_not_looked_up() {
        let folder = tempfile::tempdir().unwrap();
        let ids = (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        let options = LogOptions { segment_bytes: 1 << 16 };
        let log = Log::create(&folder.path().join("log"), ids.0, ids.1, options).unwrap();
        let position = Some("binlog.000001:1802".to_owned());
        let backup = Backup { gtids: None, position, has_checkpoint: true, is_given: false };
        let checkpoint =
            Checkpoint { role: Role::Replica, cluster: ids.0.to_string(), applied: None };
        let owner = Owner { member: "s2".to_owned(), checkpoint, mid_batch: true };
        let refused = backup.find(&log.reader(), None, Some(&owner)).err().unwrap();
        assert!(refused.to_string().contains("BINLOG_GTID_POS"), "{refused}");
    }
}
