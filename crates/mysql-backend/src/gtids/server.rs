//! Reads and extends a server's GTID state. Whatever writes to the binlog here needs semi-sync to be off.

use plimsoll_mysql::binlog::{GtidState, MysqlGtidSet};
use plimsoll_mysql::server::{Error, Flavor, Session, binlog_readers, text};
use plimsoll_node::explain::Code;
use serde::{Deserialize, Serialize};
use wal::Gtid;

/// MariaDB logs no empty transaction. This changes nothing on any server.
pub(super) const NO_OP: &str = "DROP TABLE IF EXISTS plimsoll.no_op";
/// It exists only while its call is logged. A call is logged only if the function writes.
const GAP_FUNCTION: &str = "FUNCTION binlog_gap(message TEXT) RETURNS INT \
                            DETERMINISTIC BEGIN UPDATE plimsoll.checkpoint SET id=id; RETURN 0; END";
/// `gtid_strict_mode` refuses a sequence number that a local statement has used.
const OUT_OF_ORDER: u16 = 1950;
/// `gtid_strict_mode` refuses a `gtid_slave_pos` that lacks a domain in which the server wrote last.
const POSITION_LACKS_DOMAIN: u16 = 1948;
/// Each empty transaction costs an fsync before the new source opens.
const EMPTY_TRANSACTIONS_MAX: u64 = 10_000;

/// A server's GTID state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServerGtids {
    /// `server_uuid` (MySQL) or `server_id` (MariaDB).
    pub origin: String,
    pub executed: GtidState,
}

impl ServerGtids {
    pub async fn read(session: &mut Session) -> Result<ServerGtids, Error> {
        let sql = match session.flavor() {
            Flavor::Mysql => "SELECT @@GLOBAL.server_uuid, @@GLOBAL.gtid_executed",
            Flavor::Mariadb => "SELECT @@GLOBAL.server_id, @@GLOBAL.gtid_binlog_state",
        };
        let row = session.row(sql).await?;
        Ok(ServerGtids { origin: text(&row, 0), executed: parse(text(&row, 1))? })
    }

    /// Those that it generated itself.
    pub fn own(&self) -> GtidState {
        self.executed.generated_by(&self.origin)
    }
}

/// Parses a server's answer.
pub fn parse(found: String) -> Result<GtidState, Error> {
    found.parse().map_err(|_| Error::Answer { what: "its GTID state", found })
}

/// Whether the server has logged this GTID already, as it does for a statement that failed halfway.
/// MySQL would ignore a second transaction with it, and MariaDB would log a duplicate.
pub(crate) async fn is_logged(session: &mut Session, gtid: &Gtid) -> Result<bool, Error> {
    let sql = match session.flavor() {
        Flavor::Mysql => format!("SELECT GTID_SUBSET('{gtid}', @@GLOBAL.gtid_executed)"),
        Flavor::Mariadb => format!("SELECT FIND_IN_SET('{gtid}', @@GLOBAL.gtid_binlog_state) > 0"),
    };
    Ok(session.value(sql).await?.as_deref() == Some("1"))
}

/// Statements that switch the binlog on, and give the next transaction this GTID.
pub(crate) fn log_as(gtid: Option<&Gtid>) -> Vec<String> {
    let on = "SET sql_log_bin=1".to_owned();
    match gtid {
        None => vec![on],
        Some(gtid @ Gtid::Mysql { .. }) => vec![on, format!("SET gtid_next='{gtid}'")],
        Some(Gtid::Mariadb { domain, server, sequence }) => vec![
            on,
            format!("SET gtid_domain_id={domain},server_id={server}"),
            // `gtid_strict_mode` checks this against the domain that was set before the statement.
            format!("SET gtid_seq_no={sequence}"),
        ],
    }
}

/// Logs a transaction without changes under `gtid`, unless the server has that GTID. Leaves the session's binlog off.
pub(crate) async fn log_empty(session: &mut Session, gtid: &Gtid) -> Result<(), Error> {
    let empty = match session.flavor() {
        // The server skips a GTID that it has.
        Flavor::Mysql => "BEGIN;COMMIT;SET gtid_next='AUTOMATIC'",
        Flavor::Mariadb if ServerGtids::read(session).await?.executed.contains(gtid) => {
            return Ok(());
        }
        Flavor::Mariadb => NO_OP,
    };
    match session.execute_unbounded(logged(gtid, empty)).await {
        Err(error) if error.number() == Some(OUT_OF_ORDER) => session.without_binlog().await,
        done => done.map(drop),
    }
}

fn logged(gtid: &Gtid, sql: &str) -> String {
    format!("{};{sql};SET sql_log_bin=0", log_as(Some(gtid)).join(";"))
}

/// What a server that has `executed` needs of `applied`.
pub(crate) fn missing(applied: &GtidState, executed: &GtidState) -> GtidState {
    let all = applied.without(executed);
    let (reached, ends) = (executed.domains(), applied.domains());
    // MariaDB's replicas ask for a domain's last GTID. An earlier one must not be logged after later ones.
    let passed = |gtid: &Gtid| reached.contains(gtid) && ends.iter().all(|end| end != *gtid);
    all.without(&all.mariadb().filter(passed).collect())
}

/// Adds missing GTIDs whose transactions the server has applied, but not logged. A replica that lacks one of them gets
/// an error from this server.
pub(crate) async fn add_unlogged(session: &mut Session, missing: &GtidState) -> Result<(), Error> {
    if !missing.mysql().is_empty() {
        add_purged(session, missing.mysql()).await?;
        binlog_readers::disconnect(session).await?;
    }
    for gtid in missing.mariadb() {
        mark_gap(session, &gtid).await?;
    }
    Ok(())
}

/// Adds missing GTIDs as transactions without changes, unless they are too many.
pub(crate) async fn add_empty(session: &mut Session, missing: &GtidState) -> Result<(), Error> {
    if missing.mysql().count() > EMPTY_TRANSACTIONS_MAX {
        return add_unlogged(session, missing).await;
    }
    for (uuid, tag, intervals) in missing.mysql().iter() {
        for number in intervals.iter().flat_map(|part| part.start..part.end) {
            log_empty(session, &Gtid::Mysql { uuid: *uuid, tag: tag.to_owned(), number }).await?;
        }
    }
    for gtid in missing.mariadb() {
        log_empty(session, &gtid).await?;
    }
    Ok(())
}

/// Clears the position at which a MariaDB server left native replication. mariadb-backup would record it for ever after.
pub(crate) async fn forget_native_position(session: &mut Session) -> Result<(), Error> {
    const HAS_ONE: &str = "SELECT 1 FROM DUAL WHERE @@GLOBAL.gtid_slave_pos <> ''";
    if session.flavor() == Flavor::Mysql || session.value(HAS_ONE).await?.is_none() {
        return Ok(());
    }
    match session.execute("SET GLOBAL gtid_slave_pos=''").await {
        // The last GTID in its binlog is still its own. The applier's next start tries again.
        Err(error) if error.number() == Some(POSITION_LACKS_DOMAIN) => Ok(()),
        done => done.map(drop),
    }
}

/// MySQL accepts only GTIDs that it does not have.
pub async fn add_purged(session: &mut Session, gtids: &MysqlGtidSet) -> Result<(), Error> {
    session.execute(format!("SET GLOBAL gtid_purged='+{gtids}'")).await.map(drop)
}

/// MariaDB has no `gtid_purged`, and lets a replica pass over missing transactions without an error. So the last missing
/// GTID is logged with a statement that fails on every other server. A replica that has this GTID starts after it, and
/// any other stops there.
///
/// It is a function call, because table filters do not apply to one. DDL would not do: a replica whose own GTID is in the
/// gap advances its position before it runs that.
async fn mark_gap(session: &mut Session, last: &Gtid) -> Result<(), Error> {
    let create = format!("SET sql_log_bin=0;USE plimsoll;CREATE OR REPLACE {GAP_FUNCTION}");
    match session.execute_unbounded(create).await {
        // As before mariadb-upgrade has run. That must not prevent a failover.
        Err(error) if error.number().is_some() => {
            tracing::warn!(code = %Code::READER_LEFT, %error, "cannot mark the gap in the binlog");
            return log_empty(session, last).await;
        }
        created => created?,
    };
    let marker = format!(
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ;SET STATEMENT binlog_format=STATEMENT FOR \
         DO binlog_gap('PLM271: this binlog lacks transactions up to {last}. Do not skip this error')"
    );
    let marker = logged(last, &marker);
    match session.execute_unbounded(&marker).await {
        // Without the marker, replicas would pass the gap.
        Err(error) if error.number() == Some(OUT_OF_ORDER) => {
            const STRICT: &str = "SET GLOBAL gtid_strict_mode";
            let done = session.execute_unbounded(format!("{STRICT}=0;{marker};{STRICT}=1")).await;
            if done.is_err() {
                session.execute(format!("{STRICT}=1")).await?;
            }
            done?
        }
        done => done?,
    };
    session.execute_unbounded("DROP FUNCTION binlog_gap").await.map(drop)
}

/// Stops the native replicas of a server whose binlog lacks `missing`, once they have read all that it has.
///
/// On MySQL, `gtid_purged` would refuse them that rest too, and mean nothing to one that reads by file and position. So
/// the call of [`mark_gap`] is logged there as well: under one missing GTID, or under none if the server has no GTIDs.
pub(crate) async fn stop_readers(session: &mut Session, missing: &GtidState) -> Result<(), Error> {
    if session.flavor() == Flavor::Mariadb {
        return add_unlogged(session, missing).await;
    }
    let last = missing.mysql().iter().find_map(|(uuid, tag, intervals)| {
        Some(Gtid::Mysql { uuid: *uuid, tag: tag.to_owned(), number: intervals.last()?.end - 1 })
    });
    let format = session.value("SELECT @@SESSION.binlog_format").await?.unwrap_or_default();
    let create = format!(
        "SET sql_log_bin=0;USE plimsoll;DROP FUNCTION IF EXISTS binlog_gap;CREATE {GAP_FUNCTION}"
    );
    session.execute_unbounded(create).await?;
    let marker = format!(
        "SET binlog_format=STATEMENT;{};SET TRANSACTION ISOLATION LEVEL REPEATABLE READ;\
         DO binlog_gap('PLM271: this server is a replica now, and its binlog lacks what it applies. Do not skip this error')",
        log_as(last.as_ref()).join(";")
    );
    let marked = session.execute_unbounded(marker).await;
    let restore = format!(
        "ROLLBACK;SET gtid_next='AUTOMATIC';SET sql_log_bin=0;SET binlog_format={format};DROP FUNCTION binlog_gap"
    );
    session.execute_unbounded(restore).await?;
    marked.map(drop)
}

/// Keeps a server that is about to take writes from generating any of `issued` again.
///
/// MySQL always generates the lowest free number, so each one is logged as an empty transaction. MariaDB continues
/// after the highest.
pub async fn reserve(session: &mut Session, issued: &GtidState) -> Result<(), Error> {
    if issued.is_empty() {
        return Ok(());
    }
    let server = ServerGtids::read(session).await?;
    let free = issued.generated_by(&server.origin).without(&server.executed);
    add_empty(session, &free.mysql().clone().into()).await?;
    let reached = server.executed.domains();
    for mut gtid in free.domains().iter().filter(|gtid| !reached.contains(gtid)) {
        if let Gtid::Mariadb { sequence, .. } = &mut gtid {
            *sequence = sequence.saturating_add(1);
        }
        log_empty(session, &gtid).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(applied: &str, executed: &str) -> String {
        missing(&applied.parse().unwrap(), &executed.parse().unwrap()).to_string()
    }

    #[test]
    fn a_server_gets_only_what_it_lacks() {
        let set = |numbers: &str| format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{numbers}");
        assert_eq!(needs(&set("1-90"), &set("1-35")), set("36-90"));
    }

    #[test]
    fn each_domain_needs_its_last_gtid() {
        let applied = "0-1-40,0-2-50,7-1-9";
        assert_eq!(needs(applied, "0-1-40,7-1-9"), "0-2-50");
        // Local statements with higher sequence numbers do not stand in for it.
        assert_eq!(needs(applied, "0-3-51,7-3-12"), "0-2-50,7-1-9");
        assert_eq!(needs(applied, applied), "");
    }
}
