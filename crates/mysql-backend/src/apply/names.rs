//! A replica's server learns the names of what was applied, before it is opened as source.
//!
//! Applying without a binlog leaves no GTIDs behind. Native replicas, readers of changes and backups that
//! attach to the new source go on by GTID, so its state must hold every committed transaction, and its own
//! names must go on behind them.

use plimsoll_mysql::binlog::{MariadbGtidList, MysqlGtidSet};
use plimsoll_mysql::server::{self, Family, Session};
use wal::{Gtid, LogReader};

use super::Error;

/// Tells the server that it has executed all transactions in the log. Its binlog must not be waited for
/// by anybody (it is no source yet), and its applier must not run.
///
/// # Errors
/// [`Error::Server`]; [`Error::Log`].
pub async fn name_applied(session: &mut Session, reader: &LogReader) -> Result<(), Error> {
    let log = reader.clone();
    let names = tokio::task::spawn_blocking(move || log.names()).await;
    let names = names.map_err(|_| Error::ReaderGone)??;
    let executed = server::executed_gtids(session).await?;
    match session.family() {
        Family::Mysql => {
            let missing = missing(&names, &executed);
            if !missing.is_empty() {
                // The server takes names that it has not got yet only.
                session.execute(format!("SET GLOBAL gtid_purged='+{missing}'")).await?;
            }
        }
        Family::Mariadb => {
            for last in newer(&names, &executed) {
                anchor(session, &last).await?;
            }
        }
    }
    Ok(())
}

/// What MySQL has not executed, of spans of names.
fn missing(names: &[(Gtid, Gtid)], executed: &str) -> MysqlGtidSet {
    let mut all = MysqlGtidSet::new();
    names.iter().for_each(|(first, last)| all.add_span(first, last));
    let executed: MysqlGtidSet = executed.parse().unwrap_or_default();
    all.subtract(&executed)
}

/// The last name of each MariaDB domain that is further in the log than at the server.
fn newer(names: &[(Gtid, Gtid)], executed: &str) -> Vec<Gtid> {
    let mut last = MariadbGtidList::new();
    for (_, name) in names {
        last.add(name);
    }
    let executed: MariadbGtidList = executed.parse().unwrap_or_default();
    last.iter().filter(|name| !executed.contains(name)).collect()
}

/// Writes a statement that changes nothing to the binlog, under the name of the domain's last
/// transaction: so a replica that has it finds its place there, and the server counts on behind it.
async fn anchor(session: &mut Session, last: &Gtid) -> Result<(), Error> {
    let mut sql = super::batch::named(Some(last));
    sql.push("CREATE DATABASE IF NOT EXISTS plimsoll".to_owned());
    session.execute(sql.join(";")).await?;
    session.without_binlog().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(texts: &[(&str, &str)]) -> Vec<(Gtid, Gtid)> {
        let name = |text: &str| text.parse().unwrap();
        texts.iter().map(|(first, last)| (name(first), name(last))).collect()
    }

    #[test]
    fn a_server_is_told_only_what_it_lacks() {
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let name = |number: u64| format!("{uuid}:{number}");
        let names = spans(&[(&name(1), &name(40)), (&name(30), &name(90))]);
        let missing = missing(&names, &format!("{uuid}:1-35"));
        assert_eq!(missing.to_string(), format!("{uuid}:36-90"));
    }

    #[test]
    fn each_domain_has_its_own_last_name() {
        let names = spans(&[("0-1-1", "0-1-40"), ("0-2-41", "0-2-50"), ("7-1-1", "7-1-9")]);
        let found: Vec<String> =
            newer(&names, "0-1-40,7-1-9").iter().map(Gtid::to_string).collect();
        assert_eq!(found, ["0-2-50"]);
        assert!(newer(&names, "0-3-51,7-3-12").is_empty());
    }
}
