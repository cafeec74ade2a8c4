//! The server that is being restored: whether it may be changed, where it starts, and how it is left.

use std::time::Duration;

use plimsoll_mysql::server::{self, Flavor, Session, Variables, quote, scheduled_events, text};
use plimsoll_node::Error;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use wal::{Body, ClusterId, LogReader, Lsn};

use super::{Entry, Finished, Origin};
use crate::apply::position::backup::{Backup, Owner};
use crate::apply::position::locate::Position;
use crate::apply::{self, APPLIER_IS_FREE};
use crate::gtids::server::ServerGtids;
use crate::missing_table::unless_missing;

/// A replica's agent runs this in a session that it keeps, also while its applier is stopped.
pub const MARK_AS_MEMBER: &str = "SELECT GET_LOCK('plimsoll.agent', 0)";
const DEADLINE: Duration = Duration::from_secs(60);
/// The `member` of a checkpoint that a restore has written. Only with it does `plimsoll.restore` count.
const MEMBER: &str = "plimsoll-restore";
const FORGET: &str = "run `SET sql_log_bin=0; DELETE FROM plimsoll.checkpoint;` there";

/// One row about the latest restore.
///
/// `settings` holds the values to put back, and is NULL once that is done. `tables` counts the InnoDB tables with
/// an id up to `table_id`: loading a dump again replaces them, and otherwise only DDL does, from `first_ddl` on.
const TABLE: &str = "CREATE TABLE IF NOT EXISTS plimsoll.restore (id TINYINT UNSIGNED PRIMARY KEY, \
    backup LONGTEXT, settings VARCHAR(100), table_id BIGINT UNSIGNED, tables BIGINT UNSIGNED, \
    first_ddl BIGINT UNSIGNED) ENGINE=InnoDB";
/// The applier changes these. MariaDB lacks the second.
const SETTINGS: [&str; 3] = ["read_only", "super_read_only", "event_scheduler"];

pub(super) fn member() -> MemberName {
    MemberName::new(MEMBER).expect("a valid name")
}

fn refused(why: impl std::fmt::Display) -> Error {
    Coded::new(Code::RESTORE_SERVER, format!("cannot restore onto this server: {why}")).into()
}

/// The server's position, before it is looked up in the log.
pub(super) enum Start {
    /// `needed` is the first record that the applier will read.
    Checkpoint {
        applied: Lsn,
        needed: Lsn,
    },
    Backup {
        backup: Backup,
        owner: Option<Owner>,
    },
}

/// Holds a lock that keeps other restores away.
pub(super) struct Server {
    pub config: ServerConfig,
    session: Session,
    owner: Option<Owner>,
    backup: Option<Backup>,
}

impl Server {
    /// Changes nothing.
    pub async fn open(
        config: ServerConfig,
        cluster: ClusterId,
        origin: Origin,
    ) -> Result<(Server, Start), Error> {
        let mut session = Session::open(&config, DEADLINE).await?;
        let backup = match origin {
            Origin::Backup(backup) => Some(backup),
            Origin::Clone => Some(Backup::of_clone(&mut session).await?),
            Origin::Checkpoint => None,
        };
        let owner = Owner::read(&mut session).await?;
        let mut server = Server { config, session, owner, backup };
        if let Some(why) = server.in_use().await? {
            return Err(refused(why));
        }
        // The last statement of a killed restore may have moved it.
        server.owner = Owner::read(&mut server.session).await?;
        let start = server.start(cluster).await?;
        Ok((server, start))
    }

    pub fn continues(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.member == MEMBER && !owner.is_source())
    }

    /// The same for each restore of this server by this user.
    pub fn folder_name(&self) -> String {
        let ServerConfig { host, port, .. } = &self.config;
        let who =
            format!("{host} {port} {:?} {:?}", self.config.socket(), std::env::var_os("HOME"));
        format!("plimsoll-restore-{:08x}", crc32fast::hash(who.as_bytes()))
    }

    async fn is(&mut self, sql: &str) -> Result<bool, Error> {
        Ok(self.session.value(sql).await?.is_some_and(|value| value != "0"))
    }

    async fn in_use(&mut self) -> Result<Option<&'static str>, Error> {
        const READERS: &str =
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        const APPLIER_ENDS: &str =
            "DO GET_LOCK('plimsoll.applier', 50), RELEASE_LOCK('plimsoll.applier')";
        let member = self.is("SELECT IS_USED_LOCK('plimsoll.agent')").await?;
        let alone = self.is("SELECT GET_LOCK('plimsoll.restore', 2)").await?;
        if !member && alone && self.continues() {
            self.session.execute(APPLIER_ENDS).await?;
        }
        Ok(if !alone {
            Some("another `plimsoll restore` is running there")
        } else if member || !self.is(APPLIER_IS_FREE).await? {
            Some(match self.continues() && !member {
                true => "a statement of the interrupted restore is still running; try again later",
                false => "it is a member of a cluster, and its agent is running",
            })
        } else if self.is(READERS).await? {
            Some("it is a live source: an agent or a replica is reading its binlog")
        } else if !server::native(&mut self.session).await?.is_empty() {
            Some("native replication is configured; run `STOP REPLICA; RESET REPLICA ALL` there")
        } else if !self.session.rows("XA RECOVER").await?.is_empty() {
            Some("it has prepared XA transactions; end them with XA ROLLBACK, as the log has them")
        } else {
            None
        })
    }

    async fn start(&mut self, cluster: ClusterId) -> Result<Start, Error> {
        let owner = self.owner.clone();
        let applied = owner.as_ref().and_then(|owner| owner.applied_in(cluster));
        let foreign = owner.as_ref().filter(|it| it.checkpoint.cluster != cluster.to_string());
        if let Some(other) = foreign.map(|owner| &owner.checkpoint.cluster) {
            return Err(refused(format!(
                "its checkpoint is of cluster {other}, but the log is of {cluster}. If the checkpoint \
                 is stale, {FORGET}"
            )));
        }
        let Some(applied) = applied else {
            let unknown =
                "it has no replica's checkpoint; pass --backup PATH or --at GTID|FILE:POS";
            let backup = self.backup.clone().ok_or_else(|| refused(unknown))?;
            return Ok(Start::Backup { backup, owner });
        };
        let doubt = match self.backup.clone() {
            Some(backup) if self.continues() => self.doubt(&backup, applied).await?,
            Some(backup) if !backup.has_checkpoint => Some("it does not come from this backup"),
            _ => None,
        };
        if let Some(doubt) = doubt {
            return Err(refused(format!(
                "it has a checkpoint at LSN {applied}, but {doubt}. To continue from the checkpoint, \
                 leave out --backup and --at. If you have loaded the backup since, {FORGET}"
            )));
        }
        let prepared = apply::needs(&self.config).await?.prepared;
        Ok(Start::Checkpoint { applied, needed: prepared.unwrap_or(applied.next()) })
    }

    /// Why the checkpoint of an earlier restore may no longer describe the data.
    async fn doubt(
        &mut self,
        backup: &Backup,
        applied: Lsn,
    ) -> Result<Option<&'static str>, Error> {
        let sql = format!(
            "SELECT backup, tables > (SELECT COUNT(*) {} AND user_tables.TABLE_ID <= r.table_id) \
             AND (first_ddl IS NULL OR first_ddl > {applied}) \
             AND NOT EXISTS (SELECT 1 FROM plimsoll.intent) FROM plimsoll.restore r",
            self.user_tables()
        );
        let row = unless_missing(self.session.row(sql).await)?;
        Ok(if text(&row, 0) != backup.to_string() {
            Some("that restore started from another position")
        } else {
            (text(&row, 1) == "1").then_some("tables have been replaced since")
        })
    }

    fn user_tables(&self) -> String {
        let view = match self.session.flavor() {
            Flavor::Mariadb => "INNODB_SYS_TABLES",
            Flavor::Mysql => "INNODB_TABLES",
        };
        format!(
            "FROM information_schema.{view} user_tables WHERE NAME LIKE '%/%' AND NAME NOT LIKE '%#sql%' \
             AND SUBSTRING_INDEX(NAME, '/', 1) NOT IN ('mysql', 'sys', 'plimsoll')"
        )
    }

    /// Tells a source whose agent is down from a backup of it: only the source has written `first`.
    pub async fn refuse_source(&mut self, log: &LogReader, first: &Entry) -> Result<(), Error> {
        if !self.owner.as_ref().is_some_and(Owner::is_source) {
            return Ok(());
        }
        let wrote_it = match (&first.gtid, self.session.flavor()) {
            (Some(gtid), _) => {
                let state = ServerGtids::read(&mut self.session).await?;
                // An earlier restore has added the GTIDs that it replayed.
                match unless_missing(self.session.value("SELECT 1 FROM plimsoll.restore").await)? {
                    Some(_) => state.own().contains(gtid),
                    None => state.executed.contains(gtid),
                }
            }
            (None, Flavor::Mysql) => {
                let uuid = self.session.value("SELECT @@server_uuid").await?.unwrap_or_default();
                source_uuids(log)?.contains(&uuid)
            }
            (None, Flavor::Mariadb) => false,
        };
        match wrote_it {
            false => Ok(()),
            true => Err(refused(format!(
                "it is or was the cluster's source, and has already executed the transaction at \
                 {first}. Restore the backup onto another server, or into an empty data directory"
            ))),
        }
    }

    /// Notes what to put back, and makes the checkpoint this restore's.
    pub async fn begin(
        &mut self,
        cluster: ClusterId,
        position: Option<&Position>,
        first_ddl: Option<Lsn>,
    ) -> Result<(), Error> {
        let variables = Variables::global(&mut self.session).await?;
        let on: Vec<&str> = SETTINGS.into_iter().filter(|name| variables.is_on(name)).collect();
        if on.contains(&"super_read_only") {
            server::set_read_only(&mut self.session, true).await?;
        }
        server::create_schema(&mut self.session).await?;
        let mut sql = format!(
            "{TABLE}; INSERT IGNORE INTO plimsoll.restore (id) VALUES (1); \
             UPDATE plimsoll.restore SET settings = COALESCE(settings, '{}')",
            on.join(",")
        );
        if !self.continues() {
            let backup = self.backup.as_ref().map(Backup::to_string).unwrap_or_default();
            sql.push_str(&format!(", backup = {}", quote(&backup)));
        }
        self.session.execute(sql).await?;
        self.count_tables(first_ddl).await?;
        match position {
            Some(position) => position.write(&mut self.session, cluster, &member()).await?,
            None => {
                let own = format!("UPDATE plimsoll.checkpoint SET member = '{MEMBER}'");
                self.session.execute(own).await?;
            }
        }
        Ok(())
    }

    /// Notes the present tables, by which a later restore notices that a dump was loaded again.
    pub async fn count_tables(&mut self, first_ddl: Option<Lsn>) -> Result<(), Error> {
        let count = format!("SELECT COALESCE(MAX(TABLE_ID), 0), COUNT(*) {}", self.user_tables());
        let row = self.session.row(count).await?;
        let (id, tables) = (quote(&text(&row, 0)), quote(&text(&row, 1)));
        let ddl = first_ddl.map_or("NULL".to_owned(), |lsn| lsn.to_string());
        let sql =
            format!("UPDATE plimsoll.restore SET table_id={id}, tables={tables}, first_ddl={ddl}");
        self.session.execute(sql).await?;
        Ok(())
    }

    /// Sets the GTID state, puts back the settings that the applier has changed, and enables the scheduled events.
    pub async fn finish(mut self, log: &LogReader, applied: Lsn) -> Result<Finished, Error> {
        // The first session has been idle for the whole replay.
        let _lock =
            std::mem::replace(&mut self.session, Session::open(&self.config, DEADLINE).await?);
        let settings = self.session.value("SELECT settings FROM plimsoll.restore").await;
        if let Some(settings) = unless_missing(settings)? {
            let was_on = |name: &str| settings.split(',').any(|on| on == name);
            self.session.without_binlog().await?;
            self.count_tables(None).await?;
            server::disable_semi_sync(&mut self.session).await?;
            let next = apply::gtid_at(log, applied.next()).await?.into_iter().collect();
            apply::remove_gtids(&mut self.session, log, applied, &next).await?;
            apply::add_gtids_through(&mut self.session, log, applied).await?;
            scheduled_events::resume(&mut self.session).await?;
            server::set_read_only(&mut self.session, was_on("read_only")).await?;
            scheduled_events::set_scheduler(&mut self.session, was_on("event_scheduler")).await?;
            self.session.execute("UPDATE plimsoll.restore SET settings = NULL").await?;
            if was_on("super_read_only") {
                self.session.execute("SET GLOBAL super_read_only=1").await?;
            }
        }
        let read_only = server::is_read_only(&mut self.session).await?;
        self.session.close().await;
        Ok(Finished { read_only })
    }
}

/// The servers that were the source during the log's epochs.
fn source_uuids(log: &LogReader) -> Result<Vec<String>, wal::Error> {
    let epochs = log.epochs();
    let contexts = epochs.iter().filter_map(|end| log.context_before(end.epoch));
    let mut uuids: Vec<String> = contexts.map(|context| context.server_uuid).collect();
    let last_start = Lsn::after(epochs.iter().rev().nth(1).map(|end| end.lsn));
    if let Some(Body::EpochStart(start)) = log.record_at(last_start)?.map(|record| record.body) {
        uuids.push(start.server_uuid);
    }
    Ok(uuids)
}
