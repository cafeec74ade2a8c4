//! Reads and resets a server's executed GTIDs.

use wal::{BinlogPosition, Gtid};

use super::binlog_end::SYNTAX;
use super::{Error, Flavor, Session, binlog_readers, quote, semi_sync};
use crate::binlog::MysqlGtidSet;

const WHAT: &str = "reset its binlog and GTIDs";
const PRIVILEGES: &str = "RELOAD and SUPER (MySQL: SYSTEM_VARIABLES_ADMIN; MariaDB: BINLOG ADMIN)";

/// What the server has executed, as text: MySQL's `gtid_executed`, MariaDB's `gtid_binlog_pos`.
/// Empty on MySQL with GTIDs off.
pub async fn executed_gtids(session: &mut Session) -> Result<String, Error> {
    value(session, executed(session.flavor())).await
}

fn executed(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::Mysql => "SELECT @@GLOBAL.gtid_executed",
        Flavor::Mariadb => "SELECT @@GLOBAL.gtid_binlog_pos",
    }
}

/// As [`executed_gtids`]; empty also where GTIDs were switched off since.
pub async fn gtids_in_use(session: &mut Session) -> Result<String, Error> {
    let sql = match session.flavor() {
        Flavor::Mysql => "SELECT IF(@@GLOBAL.gtid_mode = 'OFF', '', @@GLOBAL.gtid_executed)",
        flavor @ Flavor::Mariadb => executed(flavor),
    };
    value(session, sql).await
}

async fn value(session: &mut Session, sql: impl AsRef<[u8]>) -> Result<String, Error> {
    let found = session.value(sql).await?.unwrap_or_default();
    Ok(found.chars().filter(|letter| !letter.is_whitespace()).collect())
}

/// The GTIDs that the server had executed when its binlog ended at `end`, for [`reset_binlog`]. `later` are the
/// transactions after that.
pub async fn gtids_before(
    session: &mut Session,
    end: &BinlogPosition,
    later: &[Gtid],
) -> Result<String, Error> {
    match session.flavor() {
        Flavor::Mysql => {
            let now = executed_gtids(session).await?;
            let unread =
                |_| Error::Answer { what: "the query for its executed GTIDs", found: now.clone() };
            let now: MysqlGtidSet = now.parse().map_err(unread)?;
            let mut gone = MysqlGtidSet::new();
            for gtid in later {
                gone.add(gtid);
            }
            Ok(now.subtract(&gone).to_string())
        }
        Flavor::Mariadb => {
            let state = value(session, "SELECT @@GLOBAL.gtid_binlog_state").await?;
            let at_end = format!("SELECT BINLOG_GTID_POS({},{})", quote(&end.file), end.offset);
            // NULL where it cannot read the file: not the same as no GTIDs.
            let found = || Error::Answer { what: "BINLOG_GTID_POS", found: "NULL".to_owned() };
            let at_end = session.value(at_end).await?.ok_or_else(found)?;
            state_before(&state, &at_end, later)
        }
    }
}

/// MariaDB's state has the last GTID of each server in each domain, with the domain's latest one last. `at_end` has
/// each domain's last GTID at the binlog's new end.
fn state_before(state: &str, at_end: &str, later: &[Gtid]) -> Result<String, Error> {
    let (mut all, at_end) = (gtids(state)?, gtids(at_end)?);
    all.retain(|gtid| !later.iter().chain(&at_end).any(|other| same_origin(gtid, other)));
    all.extend(at_end);
    Ok(all.iter().map(Gtid::to_string).collect::<Vec<_>>().join(","))
}

/// Parses a MariaDB GTID list, which may be empty.
fn gtids(text: &str) -> Result<Vec<Gtid>, Error> {
    let unread = |_| Error::Answer { what: "a list of GTIDs", found: text.to_owned() };
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    names.map(|name| name.parse().map_err(unread)).collect()
}

fn same_origin(one: &Gtid, other: &Gtid) -> bool {
    let origin = |gtid: &Gtid| match gtid {
        Gtid::Mariadb { domain, server, .. } => Some((*domain, *server)),
        Gtid::Mysql { .. } => None,
    };
    origin(one) == origin(other)
}

/// Sets the position of a future native replica to exactly `gtids`, the source's executed GTIDs. It will request all
/// others. Its replication must be stopped.
///
/// # Errors
/// [`Error::Foreign`] if a MySQL server has executed other GTIDs; as [`Session::execute`].
pub async fn set_gtid_position(session: &mut Session, gtids: &str) -> Result<(), Error> {
    let sql = match session.flavor() {
        Flavor::Mariadb => format!("SET GLOBAL gtid_slave_pos={}", quote(gtids)),
        Flavor::Mysql => {
            let executed = executed_gtids(session).await?;
            let read = |text: &str| {
                let unread = |_| Error::Answer { what: "GTIDs", found: text.to_owned() };
                text.parse::<MysqlGtidSet>().map_err(unread)
            };
            let (here, wanted) = (read(&executed)?, read(gtids)?);
            let foreign = here.subtract(&wanted);
            if !foreign.is_empty() {
                return Err(Error::Foreign { gtids: foreign.to_string() });
            }
            let missing = wanted.subtract(&here);
            if missing.is_empty() {
                return Ok(());
            }
            format!("SET GLOBAL gtid_purged='+{missing}'")
        }
    };
    let done = session.execute(sql).await;
    done.map(drop).map_err(|error| error.or_privilege("set its GTIDs", PRIVILEGES))
}

/// Empties the server's binlog, and sets its executed GTIDs to exactly `gtids`. Can be repeated after an interruption.
///
/// # Errors
/// [`Error::Waiting`] while a COMMIT waits, because that would return OK (I3). [`Error::Privilege`];
/// [`Error::SettingNotApplied`].
pub async fn reset_binlog(session: &mut Session, gtids: &str) -> Result<(), Error> {
    let waiting = semi_sync(session).await?.map_or(0, |now| now.waiting);
    if waiting > 0 {
        return Err(Error::Waiting { sessions: waiting });
    }
    let (resets, variable) = match session.flavor() {
        Flavor::Mysql => (&["RESET BINARY LOGS AND GTIDS", "RESET MASTER"][..], "gtid_purged"),
        Flavor::Mariadb => (&["RESET MASTER"][..], "gtid_binlog_state"),
    };
    let mut done = Ok(Vec::new());
    for reset in resets {
        done = session.execute(reset).await;
        if !matches!(&done, Err(error) if error.number() == Some(SYNTAX)) {
            break;
        }
    }
    done.map_err(|error| error.or_privilege(WHAT, PRIVILEGES))?;
    let set = session.execute(format!("SET GLOBAL {variable}={}", quote(gtids))).await;
    set.map_err(|error| error.or_privilege(WHAT, PRIVILEGES))?;
    // Readers would wait at the end of a deleted file.
    binlog_readers::disconnect(session).await?;
    let found = value(session, format!("SELECT @@GLOBAL.{variable}")).await?;
    let sorted = |text: &str| {
        let mut all: Vec<String> = text.split(',').map(str::to_owned).collect();
        all.sort();
        all
    };
    match sorted(&found) == sorted(gtids) {
        true => Ok(()),
        false => Err(Error::SettingNotApplied {
            variable: variable.to_owned(),
            wanted: gtids.to_owned(),
            found,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mariadb_state_continues_from_the_last_committed_gtid() {
        let gtids =
            |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>();
        // Server 2 was the source until 0-2-40.
        for (state, at_end, later, before) in [
            ("0-2-40,0-1-60", "0-1-57", &["0-1-58", "0-1-60"][..], "0-2-40,0-1-57"),
            ("0-2-40,0-1-41", "0-2-40", &["0-1-41"], "0-2-40"),
            ("7-1-9,0-1-60", "0-1-57,7-1-9", &["0-1-60"], "0-1-57,7-1-9"),
            ("7-1-9,0-1-60", "0-1-60", &["7-1-9"], "0-1-60"),
            ("0-1-1", "", &["0-1-1"], ""),
        ] {
            let found = state_before(state, at_end, &gtids(later)).unwrap();
            assert_eq!(found, before, "{state}");
        }
        for (state, at_end) in [("0-1-60,0-2", "0-1-57"), ("0-1-60", "0-1-57; 0-2-40")] {
            let found = state_before(state, at_end, &gtids(&["0-1-60"]));
            assert!(matches!(found, Err(Error::Answer { .. })), "{state}: {found:?}");
        }
    }
}
