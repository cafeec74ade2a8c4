//! Opens a snapshot, and reads the definitions that belong to it.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_mysql::binlog::MysqlGtidSet;
use plimsoll_mysql::server::{self, Flavor};
use plimsoll_mysql_backend::apply::applied_gtids;
use plimsoll_mysql_backend::snapshot::held::Lock;
use plimsoll_mysql_backend::snapshot::{
    Catalog, Contents, Error, Later, Snapshot, check_parents, prepared_at,
};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_replication::report::MemberRole;
use wal::{Gtid, LogReader, Lsn, Timestamp};

use super::SnapshotParts;
use super::copy::{Copy, in_log};
use super::position;
use super::position::reading_session;

/// DDL that runs while the definitions are read costs only a new snapshot.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_millis(200);

/// A snapshot of this member's server.
pub(crate) struct Opened {
    /// It contains the log's transactions up to this record, and no later one.
    pub lsn: Lsn,
    pub timestamp: Timestamp,
    pub catalog: Catalog,
    /// XA transactions that are prepared at `lsn`, and their first records. The snapshot lacks their rows.
    pub prepared: BTreeMap<String, Lsn>,
    /// The GTID state for a server that is loaded with it.
    pub gtids: String,
    /// Reads the rows.
    pub copy: Copy,
}

/// Locks only the busy tables ([`Lock`]), and a MySQL source that gives no other way
/// ([`plimsoll_mysql_backend::snapshot::locked`]).
///
/// # Errors
/// This member is not a healthy source or replica, or DDL keeps changing the definitions.
pub(crate) async fn open(parts: &SnapshotParts, contents: Contents) -> Result<Opened, Error> {
    for _ in 1..ATTEMPTS {
        match Box::pin(attempt(parts, contents)).await {
            Err(error) if error.code() == Code::SEED_CHANGED => tokio::time::sleep(PAUSE).await,
            opened => return opened,
        }
    }
    Box::pin(attempt(parts, contents)).await
}

async fn attempt(parts: &SnapshotParts, contents: Contents) -> Result<Opened, Error> {
    let witness =
        || Error::Refused(format!("{} is a witness: it has no server", parts.config.name));
    let server = &parts.config.server().ok_or_else(witness)?.connection;
    position::wait_for_start(parts).await;
    let role = position::healthy_role(parts)?;
    let mut session = reading_session(server).await?;
    let flavor = session.flavor();
    // At a replica, the lock could stop the applier in the middle of a transaction.
    let may_lock = contents != Contents::Tables && role == MemberRole::Source && !server.external;
    let busy = parts.busy_tables.get().clone();
    let lock = match may_lock && !busy.is_empty() {
        true => optional(Box::pin(Lock::take(reading_session(server).await?, &busy)).await),
        false => None,
    };
    let (lsn, timestamp) = Box::pin(position::open(parts, role, server, &mut session)).await?;
    let held = match lock {
        Some(lock) => optional(lock.release().await).unwrap_or_default(),
        None => Vec::new(),
    };
    let mut snapshot = Snapshot::begin(session, server).await?;
    let catalog = Box::pin(snapshot.catalog(contents)).await?;
    Box::pin(check_parents(snapshot.outside(), &catalog)).await?;
    let listed = snapshot.listed_xids().await?;
    let executed = server::gtids_in_use(snapshot.outside()).await?;
    position::catch_up(parts, role).await?;
    let (later, gtids, prepared) = in_log(parts, move |log| {
        let prepared = prepared(log, lsn, &listed, contents)?;
        if let Some(gtids) = applied_gtids(log, flavor, lsn, prepared.values().copied())? {
            return Ok((Later::read(log, lsn, true)?, gtids.to_string(), prepared));
        }
        // The names first: `later` must cover all of them that follow the snapshot.
        let (names, later) = (log.names()?, Later::read(log, lsn, true)?);
        let gtids = gtid_state(flavor, &executed, &names, &later);
        Ok((later, gtids, prepared))
    })
    .await?;
    if contents != Contents::ChangingTables {
        later.check_catalog(flavor)?;
    }
    if contents == Contents::Everything {
        if later.changes_time_zones() {
            let why = "the time zone tables were written while they were read";
            return Err(Error::Changed(why.to_owned()));
        }
        // A table that is written all the time is found here, before the target is emptied.
        let mut exposed =
            catalog.tables.iter().filter(|table| !held.iter().any(|one| one.is_of(table)));
        let checked = exposed.try_for_each(|table| later.check_table(table));
        if checked.is_err() {
            parts.busy_tables.note(&catalog.tables, &checked);
        }
        checked?;
    }
    let at_source = role == MemberRole::Source;
    tracing::info!(%lsn, at_source, tables = catalog.tables.len(), "opened a snapshot");
    let copy = Copy::new(parts.clone(), role, snapshot, lsn, held);
    Ok(Opened { lsn, timestamp, catalog, prepared, gtids, copy })
}

/// Without the lock, the copy still succeeds if the tables are not written meanwhile.
fn optional<T>(locked: Result<T, Error>) -> Option<T> {
    let note = |error: &Error| {
        tracing::info!(error = causes(error), "cannot hold the non-transactional tables")
    };
    locked.inspect_err(note).ok()
}

/// Only a server that is loaded with the snapshot needs them. The change feed finds them by itself.
fn prepared(
    log: &LogReader,
    lsn: Lsn,
    listed: &[String],
    contents: Contents,
) -> Result<BTreeMap<String, Lsn>, Error> {
    if contents == Contents::Everything {
        prepared_at(log, lsn, listed)
    } else {
        Ok(BTreeMap::new())
    }
}

/// For a log that lacks the executed set, as while the source runs an older release.
///
/// What the server has `executed`, which for a replica lacks what it has applied, plus the `names` in the log, minus
/// what came `later`. A MariaDB domain with later transactions is left out: a promotion takes it from the log. [pure]
fn gtid_state(flavor: Flavor, executed: &str, names: &[(Gtid, Gtid)], later: &Later) -> String {
    if flavor == Flavor::Mysql {
        let mut all: MysqlGtidSet = executed.parse().unwrap_or_default();
        names.iter().for_each(|(first, last)| all.add_span(first, last));
        return all.subtract(&later.gtids).to_string();
    }
    let by_domain = |gtids: Vec<Gtid>| {
        let place = |gtid: Gtid| match gtid {
            Gtid::Mariadb { domain, sequence, .. } => Some(((domain, sequence), gtid)),
            Gtid::Mysql { .. } => None,
        };
        let sorted: BTreeMap<_, _> = gtids.into_iter().filter_map(place).collect();
        sorted
            .into_iter()
            .map(|((domain, _), gtid)| (domain, gtid.to_string()))
            .collect::<BTreeMap<_, _>>()
    };
    let mut last = by_domain(executed.split(',').filter_map(|gtid| gtid.parse().ok()).collect());
    last.extend(by_domain(names.iter().map(|(_, last)| last.clone()).collect()));
    last.retain(|domain, _| !later.domains.contains(domain));
    last.into_values().collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(first: &str, last: &str) -> (Gtid, Gtid) {
        (first.parse().unwrap(), last.parse().unwrap())
    }

    #[test]
    fn the_gtid_state_has_what_is_older_than_the_log_and_nothing_later() {
        let mut later = Later::default();
        later.domains.insert(2);
        let names = [span("0-2-8", "0-2-9"), span("0-1-5", "0-1-7"), span("2-1-1", "2-1-4")];
        assert_eq!(gtid_state(Flavor::Mariadb, "0-1-4,1-1-3,2-1-4", &names, &later), "0-2-9,1-1-3");

        let id = |numbers: &str| format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{numbers}");
        later.gtids = id("8-9").parse().unwrap();
        assert_eq!(
            gtid_state(Flavor::Mysql, &id("1-4"), &[span(&id("5"), &id("9"))], &later),
            id("1-7")
        );
    }
}
