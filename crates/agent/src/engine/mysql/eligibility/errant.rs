//! Finds errant transactions: writes in a replica's own binlog that did not come from the cluster's log.

use plimsoll_mysql::server::{Error, Flavor, Row, Session, quote, text};
use plimsoll_mysql::sql::words;
use plimsoll_mysql_backend::apply::{self, APPLIER_COMMENT, Role};
use serde::{Deserialize, Serialize};
use wal::{BinlogPosition, Body, Find, Gtid, LogReader, TransactionClass};

/// Events that one statement reads (I14).
const PAGE: usize = 256;
/// SHOW BINLOG EVENTS found no event at the position.
const NO_EVENT: u16 = 1220;

/// How far the replica's binlog has been checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checked {
    pub position: BinlogPosition,
    /// [`own_gtids`], read before `position`.
    pub own_gtids: String,
    /// The applier was writing to the binlog.
    #[serde(default)]
    pub replica_binlog: bool,
}

/// Whether only our applier should write to the server.
pub(super) async fn is_replica(session: &mut Session) -> Result<bool, apply::Error> {
    Ok(apply::checkpoint_if_any(session).await?.is_some_and(|found| found.role == Role::Replica))
}

/// The GTIDs that the server has generated itself, including those that are still committing.
pub(super) async fn own_gtids(session: &mut Session) -> Result<String, Error> {
    let origin = origin(session).await?;
    let variables: &[&str] = match session.flavor() {
        Flavor::Mariadb => &["gtid_binlog_state"],
        Flavor::Mysql => &["gtid_owned", "gtid_executed"],
    };
    let mut own = Vec::new();
    for variable in variables {
        let all = session.value(format!("SELECT @@GLOBAL.{variable}")).await?.unwrap_or_default();
        own.extend(
            all.split(',').filter(|one| one.contains(&origin)).map(|one| one.trim().to_owned()),
        );
    }
    Ok(own.join(","))
}

/// The text that only the server's own GTIDs contain.
async fn origin(session: &mut Session) -> Result<String, Error> {
    let sql = match session.flavor() {
        Flavor::Mariadb => "SELECT CONCAT('-', @@GLOBAL.server_id, '-')",
        Flavor::Mysql => "SELECT @@GLOBAL.server_uuid",
    };
    Ok(session.value(sql).await?.unwrap_or_default())
}

/// Describes the first errant transaction between `from` and `end`.
pub(super) async fn first(
    session: &mut Session,
    log: &LogReader,
    replica_binlog: bool,
    from: &Checked,
    end: &BinlogPosition,
) -> Result<Option<String>, Error> {
    let own = own_gtids(session).await?;
    let replica_binlog = replica_binlog || from.replica_binlog;
    // A binlog that has shrunk was reset. One that the applier writes is too large to read without cause.
    if *end < from.position || replica_binlog && own == from.own_gtids {
        return Ok(None);
    }
    let mut scan = Scan { log, replica_binlog, origin: origin(session).await?, saw_own: false };
    let files = session.rows("SHOW BINARY LOGS").await?;
    let files: Vec<String> = files.iter().map(|row| text(row, 0)).collect();
    for file in &files {
        let start =
            BinlogPosition::new(file, BinlogPosition::FIRST_OFFSET).max(from.position.clone());
        if start.file == file && start < *end {
            match scan.file(session, start, end).await {
                Ok(None) => {}
                Err(error) if error.number() == Some(NO_EVENT) => {}
                found => return found,
            }
        }
    }
    let purged = !files.iter().any(|file| from.position.file == file);
    let unexplained = purged && !scan.saw_own && !own.is_empty() && own != from.own_gtids;
    Ok(unexplained.then(|| format!("up to GTID {own:.200}, in a binlog that was purged")))
}

struct Scan<'a> {
    log: &'a LogReader,
    replica_binlog: bool,
    origin: String,
    saw_own: bool,
}

impl Scan<'_> {
    async fn file(
        &mut self,
        session: &mut Session,
        mut at: BinlogPosition,
        end: &BinlogPosition,
    ) -> Result<Option<String>, Error> {
        let number = |row: &Row, column| text(row, column).parse().unwrap_or(u64::MAX);
        // Rows count unless their transaction ends with ROLLBACK.
        let (mut transaction, mut changed) = (None, None);
        'file: loop {
            let (file, page) = (quote(&at.file), at.offset);
            let sql = format!("SHOW BINLOG EVENTS IN {file} FROM {page} LIMIT {PAGE}");
            // Columns: Log_name, Pos, Event_type, Server_id, End_log_pos, Info.
            let rows = session.rows(sql).await?;
            for row in &rows {
                at.offset = number(row, 1);
                if at >= *end {
                    break 'file;
                }
                let found = match classify(&text(row, 2), &text(row, 5)) {
                    Seen::Start(gtid) => {
                        self.saw_own |= gtid.as_ref().is_some_and(|gtid| self.is_own(gtid));
                        let before = transaction.replace((gtid, at.clone()));
                        self.describe(before, changed.take()).await
                    }
                    Seen::Write(what) => self.describe(transaction.take(), Some(what)).await,
                    Seen::Rows(what) => {
                        changed.get_or_insert(what);
                        None
                    }
                    Seen::Rollback => {
                        changed = None;
                        None
                    }
                    Seen::Nothing => None,
                };
                if found.is_some() {
                    return Ok(found);
                }
            }
            let Some(last) = rows.get(PAGE - 1) else { break };
            // The events of a compressed transaction share one position.
            if at.offset == page {
                at.offset = number(last, 4).max(page.saturating_add(1));
            }
        }
        Ok(self.describe(transaction, changed).await)
    }

    /// Describes a transaction that has made this change, if it is errant.
    async fn describe(
        &self,
        transaction: Option<(Option<Gtid>, BinlogPosition)>,
        change: Option<String>,
    ) -> Option<String> {
        let ((gtid, start), what) = transaction.zip(change)?;
        let name = gtid.as_ref().map_or(String::new(), |gtid| format!("GTID {gtid}, "));
        let errant = self.is_errant(gtid, &start).await;
        errant.then(|| format!("first: {what}, {name}at {start} of its binlog"))
    }

    fn is_own(&self, gtid: &Gtid) -> bool {
        gtid.to_string().contains(&self.origin)
    }

    async fn is_errant(&self, gtid: Option<Gtid>, start: &BinlogPosition) -> bool {
        let Some(gtid) = gtid else { return !self.replica_binlog };
        let own = self.is_own(&gtid);
        if self.replica_binlog && !own {
            return false;
        }
        let log = self.log.clone();
        let find = move || log.record_at(log.find(&Find::Gtid(gtid)).ok()??).ok()?;
        match tokio::task::spawn_blocking(find).await.ok().flatten().map(|record| record.body) {
            // A rebuilt server may generate a GTID again that it used when it was the source.
            Some(Body::Transaction(logged) | Body::ChunkEnd(logged)) => {
                // A promotion repeats an open XA PREPARE under its GTID.
                let repeated = logged.class == TransactionClass::XaPrepare;
                own && !self.replica_binlog && logged.start != *start && !repeated
            }
            _ => true,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Start(Option<Gtid>),
    /// A change of data, described without values or passwords.
    Write(String),
    /// The same for row events.
    Rows(String),
    /// MariaDB logs a transaction that is rolled back if it has also used a temporary table. Rows of non-transactional
    /// tables are in a transaction of their own.
    Rollback,
    Nothing,
}

/// Reads one row of SHOW BINLOG EVENTS. [pure]
fn classify(kind: &str, info: &str) -> Seen {
    match kind {
        "Gtid_list" => Seen::Nothing,
        _ if kind.contains("Gtid") => {
            Seen::Start(info.split([' ', '\'']).find_map(|word| word.parse().ok()))
        }
        "Table_map" => {
            let table = info.split_once('(').map_or(info, |(_, table)| table.trim_end_matches(')'));
            Seen::Rows(format!("rows of {table:?}"))
        }
        "Query" if info == "ROLLBACK" => Seen::Rollback,
        "Query" | "Query_compressed" | "Execute_load_query" => statement(info),
        _ => Seen::Nothing,
    }
}

fn statement(info: &str) -> Seen {
    let in_schema = info.strip_prefix("use ").and_then(|rest| rest.split_once("; "));
    let mut sql = in_schema.map_or(info, |(_, sql)| sql).trim_start();
    // MariaDB's crash recovery logs the DDL that it completes.
    if sql.starts_with(APPLIER_COMMENT) || sql.ends_with("/* generated by ddl recovery */") {
        return Seen::Nothing;
    }
    loop {
        let end = match sql.as_bytes() {
            [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] => break,
            [b'/', b'*', ..] => "*/",
            [b'#', ..] | [b'-', b'-', ..] => "\n",
            _ => break,
        };
        sql = sql.split_once(end).map_or("", |(_, rest)| rest).trim_start();
    }
    // Numbers are the versions of executable comments.
    let words = words(sql.as_bytes()).filter(|word| word.parse::<u32>().is_err());
    let words: Vec<String> = words.take(6).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        []
        | ["begin" | "commit" | "rollback" | "savepoint" | "xa", ..]
        | ["flush" | "analyze" | "optimize" | "repair", ..]
        | ["create" | "drop", "temporary", ..]
        | ["alter", "instance", ..]
        | ["select", "plimsoll", "binlog_gap", ..]
        | ["drop", "table", "if", "exists", "plimsoll", "no_op"]
        | ["create", "database", "if", "not", "exists", "plimsoll"] => Seen::Nothing,
        // A restarted server logs that its MEMORY tables are empty.
        ["delete" | "truncate", ..] if sql.contains("/* generated by server") => Seen::Nothing,
        [first, ..] => Seen::Write(format!("{:.20} statement", first.to_uppercase())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maintenance_is_not_a_write() {
        for info in [
            "BEGIN",
            "flush privileges",
            "use `d`; /* cron */ ANALYZE TABLE t",
            "-- weekly\nOPTIMIZE TABLE d.t",
            "DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`",
            "TRUNCATE TABLE `d`.`m` /* generated by server for memory table after a restart */",
            "CREATE DATABASE IF NOT EXISTS plimsoll",
            "DROP TABLE IF EXISTS `plimsoll`.`no_op` /* generated by server */",
            "use `plimsoll`; SELECT `plimsoll`.`binlog_gap`(_utf8mb4'PLM271')",
            "DROP TABLE IF EXISTS `d`.`t` /* generated by ddl recovery */",
        ] {
            assert_eq!(classify("Query", info), Seen::Nothing, "{info}");
        }
    }

    #[test]
    fn writes_are_described_without_their_values() {
        for (kind, info, what) in [
            ("Query", "CREATE USER u IDENTIFIED BY 'secret'", "CREATE statement"),
            ("Query", "use `flush`; DROP TABLE `t` /* generated by server */", "DROP statement"),
            ("Query", "/*!40000 TRUNCATE t */", "TRUNCATE statement"),
        ] {
            assert_eq!(classify(kind, info), Seen::Write(what.to_owned()));
        }
        let rows = Seen::Rows("rows of \"d.t\"".to_owned());
        assert_eq!(classify("Table_map", "table_id: 18 (d.t)"), rows);
    }

    #[test]
    fn gtids_of_both_flavors_are_read() {
        let mysql = "3e11fa47-71ca-11e1-9e33-c80aa9429562:7";
        let start = |gtid: &str| Seen::Start(Some(gtid.parse().unwrap()));
        assert_eq!(classify("Gtid", "BEGIN GTID 0-2-5 cid=9"), start("0-2-5"));
        assert_eq!(classify("Gtid", &format!("SET @@SESSION.GTID_NEXT= '{mysql}'")), start(mysql));
        assert_eq!(
            classify("Anonymous_Gtid", "SET @@SESSION.GTID_NEXT= 'ANONYMOUS'"),
            Seen::Start(None)
        );
    }

    proptest::proptest! {
        #[test]
        fn a_description_is_short_whatever_the_statement(info in "(use |; |/\\*|\\*/|--|!|\n|\\PC){0,40}") {
            if let Seen::Write(what) = classify("Query", &info) {
                proptest::prop_assert!(what.len() <= 30);
            }
        }
    }
}
