//! Finds and sets the log position of a replica that was restored from a backup.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use plimsoll_mysql::binlog::{GtidSet, GtidState};
use plimsoll_mysql::server::{self, Session};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::ServerConfig;
use wal::{BinlogPosition, LogReader, Lsn};

use super::backup::{Backup, Owner};
use super::checkpoint;
use super::locate::Position;
use super::lock;
use crate::apply::gtid_at;
use crate::apply::remove_gtids;
use crate::apply::{Error, read_log};
use crate::gtids::lookup;

const DEADLINE: Duration = Duration::from_secs(30);

/// A position at the source, as backup tools record it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum At {
    /// All transactions of the set, and no other.
    Gtids(GtidSet),
    /// The end of a transaction in the source's binlog.
    Position(BinlogPosition),
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            At::Gtids(GtidSet::Mysql(set)) => set.fmt(f),
            At::Gtids(GtidSet::Mariadb(list)) => list.fmt(f),
            At::Position(position) => position.fmt(f),
        }
    }
}

impl FromStr for At {
    type Err = Error;

    fn from_str(text: &str) -> Result<At, Error> {
        let bad = || Error::BadPosition { text: text.to_owned() };
        let text = text.trim();
        if let Ok(set) = text.parse::<GtidSet>() {
            return if set.is_empty() { Err(bad()) } else { Ok(At::Gtids(set)) };
        }
        let (file, offset) = text.rsplit_once(':').ok_or_else(bad)?;
        let offset = offset.parse().map_err(|_| bad())?;
        if file.is_empty() || file.contains(['/', ' ']) {
            return Err(bad());
        }
        Ok(At::Position(BinlogPosition::new(file, offset)))
    }
}

/// Finds the record that `at` names, and writes it into the server's checkpoint, so that the applier continues after
/// it. Only committed records (up to `visible`) count.
///
/// Fails with [`Error::Follows`] or [`Error::Busy`] while an applier runs, and with [`Error::NoSuchPosition`] or
/// [`Error::GivenUp`] if the log does not match.
pub async fn adopt(
    reader: &LogReader,
    server: &ServerConfig,
    member: &MemberName,
    visible: Option<Lsn>,
    at: At,
) -> Result<Lsn, Error> {
    let session = Session::open(server, DEADLINE).await?;
    Adoption::prepare(session, reader, visible, Backup::at(&at)).await?.commit(member).await
}

/// The two steps of [`adopt`]. No applier can start between them.
pub struct Adoption {
    session: Session,
    reader: LogReader,
    position: Position,
}

impl Adoption {
    /// Finds the backup's position in the log. Changes nothing.
    pub async fn prepare(
        mut session: Session,
        reader: &LogReader,
        visible: Option<Lsn>,
        backup: Backup,
    ) -> Result<Adoption, Error> {
        if !lock::take(&mut session, 0).await? {
            return Err(follows(&mut session).await?);
        }
        server::create_schema(&mut session).await?;
        let owner = Owner::read(&mut session).await?;
        let position =
            read_log(reader, move |log| backup.find(log, visible, owner.as_ref())).await?;
        Ok(Adoption { session, reader: reader.clone(), position })
    }

    /// Resets the server's binlog if it has `discarded` transactions, or ones that the applier is going to log again.
    pub async fn correct_gtids(
        &mut self,
        discarded: GtidState,
        replica_binlog: bool,
    ) -> Result<(), Error> {
        let (reader, lsn) = (&self.reader, self.position.lsn);
        let mut absent = discarded.without(&read_log(reader, lookup::executed_at_end).await?.gtids);
        if replica_binlog && let Some(next) = gtid_at(reader, lsn.next()).await? {
            absent.add(&next);
        }
        self.session.execute("DELETE FROM plimsoll.xa_parked").await?;
        remove_gtids(&mut self.session, reader, lsn, &absent).await
    }

    /// Writes the position into the server's checkpoint.
    pub async fn commit(mut self, member: &MemberName) -> Result<Lsn, Error> {
        self.position.write(&mut self.session, self.reader.cluster(), member).await?;
        self.session.close().await;
        Ok(self.position.lsn)
    }
}

/// The error for an adoption while an applier runs.
async fn follows(session: &mut Session) -> Result<Error, Error> {
    let found = checkpoint::read(session).await?.and_then(|found| found.applied);
    Ok(match found {
        Some((lsn, timestamp)) => Error::Follows { lsn, timestamp },
        None => Error::Busy,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gtid_sets_and_binlog_positions_are_distinguished() {
        for (text, at) in [
            ("bin.000001:1234", "position"),
            ("0-11-5", "gtids"),
            ("0-11-5,1-11-7", "gtids"),
            ("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5", "gtids"),
        ] {
            let found = text.parse::<At>().unwrap();
            assert_eq!(matches!(found, At::Position(_)), at == "position", "{text}");
            assert_eq!(found.to_string(), text);
        }
        for bad in ["", "bin.000001", "bin.000001:x", "/var/lib/bin.1:4"] {
            assert!(bad.parse::<At>().is_err(), "{bad}");
        }
    }
}
