//! The server that is seeded, from the first check to its checkpoint (I21).

use std::collections::BTreeSet;

use plimsoll_mysql::server::{self, Session, quote_bytes, text};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::ServerConfig;
use wal::ClusterId;

use super::kept::{Kept, own_objects};
use super::message::Start;
use super::objects::{self, run};
use super::programs::create_programs;
use super::{accounts, loaders, stand_in, views};
use crate::apply::ddl::overrides::{self, Override};
use crate::apply::position::lock;
use crate::apply::{self, Role, UNFINISHED_SEED, prepared_xids};
use crate::snapshot::{
    Catalog, Error, Later, ProgramKind, SYSTEM_DATABASES, Storage, Table, quoted,
};
use crate::time_zones;

/// The databases whose contents seeding would destroy: those with a table, view, routine or event.
pub async fn user_data(session: &mut Session) -> Result<Vec<String>, server::Error> {
    let mut names = Vec::new();
    for (prefix, view) in [("TABLE", "TABLES"), ("ROUTINE", "ROUTINES"), ("EVENT", "EVENTS")] {
        let sql = format!(
            "SELECT DISTINCT CAST({prefix}_SCHEMA AS BINARY) FROM information_schema.{view} \
             WHERE {prefix}_SCHEMA NOT IN {SYSTEM_DATABASES} AND {prefix}_SCHEMA<>'plimsoll'"
        );
        names.extend(session.rows(sql).await?.iter().map(|row| text(row, 0)));
    }
    names.sort();
    names.dedup();
    Ok(names)
}

/// Whether the session's account may replace the server's contents.
pub async fn has_privileges(session: &mut Session) -> Result<bool, server::Error> {
    // The roles are replaced, so the agent must not depend on one.
    let direct = "SELECT COUNT(DISTINCT PRIVILEGE_TYPE) FROM information_schema.USER_PRIVILEGES \
                  WHERE CAST(REPLACE(GRANTEE,'''','') AS BINARY)=CAST(CURRENT_USER() AS BINARY) AND PRIVILEGE_TYPE IN \
                  ('RELOAD','DROP','CREATE','ALTER','INSERT','DELETE','CREATE VIEW','CREATE ROUTINE','TRIGGER','EVENT')";
    Ok(session.value(direct).await?.as_deref() == Some("10"))
}

fn refuse_any(names: &[String]) -> Result<(), Error> {
    let more = if names.len() > 5 { " and more" } else { "" };
    match &names[..names.len().min(5)] {
        [] => Ok(()),
        first => Err(Error::HasData(format!("{}{more}", first.join(", ")))),
    }
}

/// What the server's checkpoint says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// Seeding has begun and not finished.
    Unfinished,
    /// It is a replica of this cluster.
    Replica,
    Other,
}

/// How [`Target::prepare`] has left the tables.
#[derive(Debug)]
pub struct Prepared {
    /// The quoted names of those that still have their rows.
    pub kept: BTreeSet<String>,
    /// What to build after the rows: a table's name and its ALTER TABLE.
    pub indexes: Vec<(String, Vec<u8>)>,
}

/// The session that controls the seeding. It holds the applier's lock, so a restart of the server ends the attempt.
#[derive(Debug)]
pub struct Target {
    session: Session,
}

impl Target {
    /// Logs in and keeps appliers away. Changes no data.
    ///
    /// # Errors
    /// The server's; [`Error::Unavailable`] while an applier runs.
    pub async fn connect(config: &ServerConfig) -> Result<Target, Error> {
        let mut session = loaders::session(config).await?;
        server::create_schema(&mut session).await?;
        if !lock::take(&mut session, lock::SOON_SECONDS).await? {
            let why = "an applier or an earlier attempt still runs a statement on the server";
            return Err(Error::Unavailable(why.to_owned()));
        }
        Ok(Target { session })
    }

    pub fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    /// Reads the checkpoint.
    pub async fn found(&mut self, cluster: ClusterId) -> Result<Found, Error> {
        let checkpoint = match apply::read_checkpoint(&mut self.session).await {
            Err(apply::Error::BadRow { .. }) => None,
            read => read?.filter(|checkpoint| checkpoint.role == Role::Replica),
        };
        Ok(match checkpoint.map(|checkpoint| checkpoint.cluster) {
            Some(name) if name == UNFINISHED_SEED => Found::Unfinished,
            Some(name) if name == cluster.to_string() => Found::Replica,
            _ => Found::Other,
        })
    }

    /// Checks that only the `confirmed` databases hold data.
    ///
    /// # Errors
    /// [`Error::HasData`]; the server's.
    pub async fn check_only(&mut self, confirmed: &[String]) -> Result<(), Error> {
        let mut names = user_data(&mut self.session).await?;
        names.retain(|name| !confirmed.contains(name));
        refuse_any(&names)
    }

    /// The user names of the accounts that nothing in `history` has created or dropped.
    pub async fn users_apart_from(&mut self, history: &Later) -> Result<BTreeSet<String>, Error> {
        let rows = self.session.rows("SELECT DISTINCT User FROM mysql.user").await?;
        Ok(rows
            .iter()
            .map(|row| text(row, 0))
            .filter(|user| !history.may_name_account(user))
            .collect())
    }

    /// Checks that each table, view, routine and event is in the `catalog`, or that DDL in `history` explains why not.
    ///
    /// # Errors
    /// [`Error::HasData`]; the server's.
    pub async fn check_replaceable(
        &mut self,
        catalog: &Catalog,
        history: &Later,
    ) -> Result<(), Error> {
        let programs = catalog.programs.iter().map(|program| program.quoted().to_owned());
        let known: BTreeSet<String> =
            catalog.tables.iter().map(Table::quoted).chain(programs).collect();
        let only_here = |[database, name, keyword]: [String; 3]| {
            Some(format!("{}.{}", quoted(&database), quoted(&name))).filter(|both| {
                keyword != "TRIGGER"
                    && !known.contains(both)
                    && !history.may_redefine(&database, &name)
            })
        };
        refuse_any(
            &own_objects(&mut self.session)
                .await?
                .into_iter()
                .filter_map(only_here)
                .collect::<Vec<_>>(),
        )
    }

    /// # Errors
    /// [`Error::Refused`] if the agent's account may not replace the server's contents; the server's.
    pub async fn check_privileges(&mut self) -> Result<(), Error> {
        if has_privileges(&mut self.session).await? {
            return Ok(());
        }
        let why = "the agent's account needs ALL PRIVILEGES on *.*, granted directly and not through a role";
        Err(Error::Refused(why.to_owned()))
    }

    /// Whether the server can take this snapshot. `source` is the identity of the source's server.
    ///
    /// # Errors
    /// [`Error::Refused`]; the server's.
    pub async fn check(&mut self, start: &Start, source: &str) -> Result<(), Error> {
        let session = &mut self.session;
        let lower_case =
            session.value("SELECT @@lower_case_table_names").await?.unwrap_or_default();
        let why = if session.flavor() != start.flavor {
            format!("this server is {}, and the donor is {}", session.flavor(), start.flavor)
        } else if server::identity(session).await?.uuid == source {
            "this server is the source, or a copy with its identity: check agent.server, and give a copy its own \
             server_id and auto.cnf"
                .to_owned()
        } else if lower_case != start.lower_case_table_names {
            format!(
                "lower_case_table_names is {lower_case} here and {} at the donor",
                start.lower_case_table_names
            )
        } else if let Some(native) = server::native(session).await?.first() {
            format!(
                "this server replicates natively from {}: run STOP REPLICA; RESET REPLICA ALL",
                native.source
            )
        } else {
            return Ok(());
        };
        Err(Error::Refused(why))
    }

    /// The indexes in the `catalog` of the tables that this server has, and that [`Target::prepare`] would drop.
    pub async fn replaced_tables(
        &mut self,
        catalog: &Catalog,
        may_keep: impl Fn(&Table) -> bool,
    ) -> Result<Vec<usize>, Error> {
        let kept = Kept::find(&mut self.session, catalog, may_keep).await?;
        let own = own_objects(&mut self.session).await?;
        let own: BTreeSet<_> = own.iter().map(|[database, name, _]| (database, name)).collect();
        let is_replaced = |table: &Table| {
            own.contains(&(&table.database, &table.name)) && !kept.tables.contains(&table.quoted())
        };
        let tables = catalog.tables.iter().enumerate();
        Ok(tables.filter(|(_, table)| is_replaced(table)).map(|(at, _)| at).collect())
    }

    /// Makes the server read-only, and durably replaces its checkpoint with one that no applier accepts.
    pub async fn mark(&mut self, member: &MemberName) -> Result<(), Error> {
        let session = &mut self.session;
        server::disable_semi_sync(session).await?;
        server::make_replica(session).await?;
        let sql = format!(
            "REPLACE INTO plimsoll.checkpoint (id, role, cluster, member) \
             VALUES (1, 'replica', '{UNFINISHED_SEED}', '{member}');FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS"
        );
        session.execute(sql).await?;
        Ok(())
    }

    /// Empties the server, and creates all that does not have to wait for the rows. An account that the donor
    /// lacks stays if it `keeps_user`. A table that it `may_keep` stays if it has the donor's definition.
    ///
    /// # Errors
    /// [`Error::Statement`] names the object.
    pub async fn prepare(
        &mut self,
        catalog: &Catalog,
        keeps_user: impl Fn(&str) -> bool,
        may_keep: impl Fn(&Table) -> bool,
    ) -> Result<Prepared, Error> {
        // Changing an event's status resets a session's settings.
        loaders::configure(&mut self.session).await?;
        let session = &mut self.session;
        if catalog.is_mysql_5_7 {
            let collation = plimsoll_mysql::mysql_5_7::UTF8MB4_COLLATION;
            session.execute(format!("SET default_collation_for_utf8mb4={collation}")).await?;
        }
        loaders::end_leftovers(session).await?;
        overrides::revert(session).await?;
        for xid in prepared_xids(&session.rows("XA RECOVER").await?) {
            run(
                session,
                format!("XA ROLLBACK {xid}"),
                &format!("roll back the XA transaction {xid}"),
            )
            .await?;
        }
        // First, because a definition may name a time zone.
        if let Some(zones) = &catalog.time_zones {
            time_zones::lock(session).await?;
            zones.replace(session).await?;
        }
        objects::lift_read_only(session).await?;
        let kept = Kept::find(session, catalog, may_keep).await?;
        for sql in &kept.counters {
            run(session, sql, sql).await?;
        }
        objects::drop_all(session, &kept).await?;
        let indexes = objects::create_tables(session, catalog, &kept).await?;
        accounts::replace(session, &catalog.accounts, keeps_user).await?;
        create_programs(session, catalog, ProgramKind::Routine).await?;
        // Until a second reload, MySQL denies an account with an active role its grants on these routines.
        accounts::reload(session).await?;
        // Before the rows, because an invalid view may need a column for a moment.
        Box::pin(views::create_all(session, catalog)).await?;
        if session.value("SELECT @@GLOBAL.local_infile").await?.as_deref() == Some("0") {
            Override::LocalInfile.enable(session, "").await?;
        }
        Ok(Prepared { kept: kept.tables, indexes: [kept.indexes, indexes].concat() })
    }

    /// After the rows: creates triggers and events, sets the GTID state, and durably writes the checkpoint.
    ///
    /// # Errors
    /// [`Error::Statement`] names the object; the server's.
    pub async fn finish(
        &mut self,
        start: &Start,
        cluster: ClusterId,
        member: &MemberName,
    ) -> Result<(), Error> {
        let session = &mut self.session;
        for one in stand_in::for_sequences(&start.catalog).iter().rev() {
            run(session, &one.remove, &one.remove).await?;
        }
        create_programs(session, &start.catalog, ProgramKind::Trigger).await?;
        create_programs(session, &start.catalog, ProgramKind::Event).await?;
        server::make_replica(session).await?;
        for table in
            start.catalog.tables.iter().filter(|table| table.storage == Storage::NonTransactional)
        {
            let name = table.quoted();
            run(
                session,
                format!("FLUSH NO_WRITE_TO_BINLOG TABLES {name}"),
                &format!("flush table {name}"),
            )
            .await?;
        }
        for database in start.catalog.databases.iter().filter(|one| one.split_read_only().1) {
            objects::set_read_only(session, &database.name, true).await?;
        }
        server::reset_binlog(session, &start.gtids).await?;
        let sql = "DELETE FROM plimsoll.xa_parked;DELETE FROM plimsoll.temporary_tables;DELETE FROM plimsoll.released;\
                   DELETE FROM plimsoll.relaxed;\
                   UPDATE plimsoll.skipped SET cleared_at=UTC_TIMESTAMP(), cleared_by='rebuild' WHERE cleared_by IS NULL";
        session.execute(sql).await?;
        for (xid, lsn) in &start.prepared {
            let xid = quote_bytes(xid.as_bytes());
            session
                .execute(format!("INSERT INTO plimsoll.xa_parked (xid, lsn) VALUES ({xid}, {lsn})"))
                .await?;
        }
        apply::place(session, cluster, member, Some((start.lsn, start.timestamp))).await?;
        session.execute("FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS").await?;
        Ok(())
    }

    /// Reverts the settings that an interrupted attempt has changed, and lets an applier in.
    pub async fn close(mut self) -> Result<(), Error> {
        loaders::end_leftovers(&mut self.session).await?;
        overrides::revert(&mut self.session).await?;
        self.session.execute("DO RELEASE_LOCK('plimsoll.applier')").await?;
        self.session.close().await;
        Ok(())
    }
}
