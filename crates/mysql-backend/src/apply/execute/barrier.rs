//! Applies changes that cannot share a server transaction with the checkpoint: intent, statement, checkpoint.
//!
//! After a crash, the next session finds the intent row. If the catalog is unchanged, the statement runs now;
//! otherwise it has already run. Each statement is atomic in MySQL, and atomic per object in MariaDB. A DROP is
//! repeated with IF EXISTS, and so are MariaDB's account statements.

use std::collections::BTreeSet;

use plimsoll_mysql::binlog::{Event, GtidState, MariadbGtidList, QueryEvent, StatusVars};
use plimsoll_mysql::server::data_directory::DataDirectory;
use plimsoll_mysql::server::{self, Flavor, quote_name, scheduled_events};
use plimsoll_node::cluster::ErrorClass;
use plimsoll_replication::report::LongTransaction;
use wal::{Gtid, TransactionClass};

use super::worker::Worker;
use crate::apply::Error;
use crate::apply::ddl::charset::Charset;
use crate::apply::ddl::grants::{self, Account, Routine};
use crate::apply::ddl::overrides::{self, Override};
use crate::apply::ddl::own_schema::{self, Substitute};
use crate::apply::ddl::rewrite::{self, Rewrite};
use crate::apply::ddl::scope::{self, Scope};
use crate::apply::ddl::{default_database, first_release, outcome, single_statement};
use crate::apply::plan::schedule::Mark;
use crate::apply::plan::work::Apply;
use crate::apply::position::checkpoint;
use crate::apply::position::fingerprint;
use crate::apply::position::intent::{self, Intent, Step};
use crate::apply::sql::context;
use crate::apply::sql::statement::{Granted, Statement};
use crate::apply::statements::StoredPrograms;
use crate::gtids::server::{log_as, log_empty};

/// The logged durations that predict a replica's. An instant statement can span two clock seconds, and a longer time
/// comes from `SET timestamp`.
pub const DDL_SECONDS: std::ops::Range<u32> = 2..7 * 86_400;

/// A statement and its session context at the source.
struct Ddl<'a> {
    query: QueryEvent<'a>,
    vars: StatusVars<'a>,
    seconds: u32,
    uses_database: bool,
    charset: Charset,
    statement: Statement<'a>,
    /// A crash may have interrupted it.
    repeated: bool,
}

impl Worker<'_> {
    /// Applies one barrier.
    pub async fn barrier(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        let changes = &apply.changes;
        if changes.statement.is_none() && changes.statements.is_some() {
            // CREATE or DROP TEMPORARY TABLE.
            let done = self.alone(mark, apply).await;
            return self.after_statements(done).await;
        }
        let done = async {
            self.before_temporary_tables(mark.lsn, changes).await?;
            self.enter_connection(changes).await?;
            self.barrier_at(mark, apply).await?;
            self.leave_connection(changes).await?;
            self.after_temporary_tables(mark.lsn, changes).await
        };
        let done = Box::pin(done).await;
        if let Some(ddl) = changes.statement.as_ref().and_then(|event| self.read(event).ok()) {
            let database = String::from_utf8_lossy(ddl.query.database);
            if self.parts.views.note(&ddl.statement, &database, ddl.charset.is_utf8()) {
                self.parts.shown.views_changed();
            }
        }
        // DDL may have changed any table's engine.
        self.engines.forget();
        self.keys.forget();
        self.programs = StoredPrograms::default();
        self.after_statements(done.map_err(|error| error.at(&apply.place))).await
    }

    async fn barrier_at(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        let event = apply.changes.statement.as_ref();
        let event =
            event.ok_or(Error::Malformed { what: "a DDL transaction without a statement" })?;
        let ddl = self.read(event)?;
        if DDL_SECONDS.contains(&ddl.query.seconds) {
            let total_ms = u64::from(ddl.query.seconds) * 1000;
            let long = LongTransaction { first: mark.lsn, last: mark.lsn, total_ms };
            self.parts.applying.send_modify(|now| now.long = Some(long));
        }
        if own_schema::renames_own_table(&ddl.statement, ddl.query.database) {
            return Err(Error::NotApplicable {
                what: "renaming one of Plimsoll's own tables".into(),
            });
        }
        if let Some(substitute) = own_schema::substitute(&ddl.statement, ddl.query.database) {
            self.substitute(&substitute).await?;
            let Some(remainder) = &substitute.remainder else {
                // With a replica binlog, this transaction takes the statement's GTID.
                self.intent.take_if(|intent| intent.lsn == mark.lsn);
                return self.rows_after_intent(mark, apply).await;
            };
            let statement = Statement::new(remainder, &ddl.vars, self.session.flavor());
            let query = QueryEvent { error_code: 0, ..ddl.query };
            return self.apply_ddl(mark, apply, Ddl { statement, query, ..ddl }).await;
        }
        if apply.class == TransactionClass::CreateSelect {
            return self.create_select(mark, apply, &ddl).await;
        }
        self.apply_ddl(mark, apply, ddl).await
    }

    fn read<'a>(&self, event: &'a Event) -> Result<Ddl<'a>, Error> {
        let query = QueryEvent::decode(event.body(self.format.checksum)?)?;
        let vars = query.session()?;
        let statement = Statement::new(query.text, &vars, self.session.flavor());
        let uses_database = statement.uses_database(event.header.flags.0);
        let (seconds, charset) = (event.header.timestamp, Charset::of(&vars));
        Ok(Ddl { query, vars, seconds, uses_database, charset, statement, repeated: false })
    }

    /// Runs the substitute for a statement about Plimsoll's own tables. It is idempotent, so it needs no intent.
    async fn substitute(&mut self, substitute: &Substitute) -> Result<(), Error> {
        if substitute.clear_requests {
            self.session.execute_unbounded("TRUNCATE TABLE plimsoll.requests").await?;
        }
        if substitute.drop_foreign_tables {
            for (kind, name) in server::schema_objects(&mut self.session).await? {
                let name = name.into_bytes();
                if !server::is_own_table(&name) {
                    let drop = format!("SET foreign_key_checks=0;DROP {kind} plimsoll.");
                    let sql = [drop.as_bytes(), &quote_name(&name), b";SET foreign_key_checks=1"];
                    self.session.execute_unbounded(sql.concat()).await?;
                }
            }
        }
        Ok(())
    }

    /// Intent, statement, its side effects, checkpoint.
    async fn apply_ddl(
        &mut self,
        mark: Mark,
        apply: &Apply,
        mut ddl: Ddl<'_>,
    ) -> Result<(), Error> {
        let expected = ddl.query.error_code;
        if outcome::was_interrupted(expected) {
            let found = "was not run: the source interrupted it partway".to_owned();
            return Err(Error::ExpectedError { expected, found });
        }
        let invoker = ddl.vars.invoker.map(Account::new);
        let (session, statement, database) =
            (&mut self.session, &ddl.statement, ddl.query.database);
        let mut routine =
            Routine::created_by(session, statement, ddl.charset, database, invoker.as_ref())
                .await?;
        ddl.repeated = !self.enter_ddl(mark, Step::Ddl, apply, &ddl).await?;
        // MySQL logs a CREATE ... IF NOT EXISTS that has created nothing.
        if let Some(new) = &routine
            && !ddl.repeated
            && self.session.flavor() == Flavor::Mysql
            && new.exists(&mut self.session).await?
        {
            routine = None;
        }
        if !ddl.repeated || self.may_be_partial(apply, &ddl).await? {
            self.run_ddl(apply, &ddl).await?;
        }
        let has_events = ddl.statement.does(&["CREATE", "ALTER"], &["EVENT"]);
        if has_events || invoker.is_some() || routine.is_some() {
            self.note_committed().await?;
            self.session.execute(format!("SET timestamp={}", ddl.seconds)).await?;
            if let Some(invoker) = &invoker {
                grants::record_grantor(&mut self.session, &ddl.statement, ddl.charset, invoker)
                    .await?;
            }
            if let Some(routine) = routine.filter(|_| expected == 0) {
                routine.grant_to_creator(&mut self.session).await?;
            }
            if has_events {
                self.suspend_event(&ddl).await?;
            }
            self.session.execute(context::ROWS).await?;
        }
        self.finish(mark, apply).await
    }

    /// DISABLE ON SLAVE, so that it never runs here, whoever starts the scheduler.
    async fn suspend_event(&mut self, ddl: &Ddl<'_>) -> Result<(), Error> {
        let (session, event) = (&mut self.session, ddl.statement.object_name());
        let schema = match event.database {
            Some(named) => ddl.charset.decode(session, named).await?,
            None => String::from_utf8_lossy(ddl.query.database).into_owned(),
        };
        let name = ddl.charset.decode(session, event.name).await?;
        Ok(scheduled_events::suspend_one(session, &schema, &name).await?)
    }

    /// Writes the intent. `false` if the catalog shows that the statement has already run.
    async fn enter_ddl(
        &mut self,
        mark: Mark,
        step: Step,
        apply: &Apply,
        ddl: &Ddl<'_>,
    ) -> Result<bool, Error> {
        let before = match Box::pin(self.scope_fingerprint(step, ddl)).await? {
            Some(before) => before,
            None => Box::pin(self.catalog_fingerprint(ddl)).await?,
        };
        let was_interrupted = self.intent.is_some();
        // One that leaves the catalog as it was, such as TRUNCATE, must not reach the replica's binlog twice.
        let may_be_logged =
            was_interrupted && step == Step::Ddl && self.parts.options.replica_binlog;
        let is_logged = may_be_logged && self.is_in_binlog(apply).await?;
        let runs = self.enter(Intent { lsn: mark.lsn, step, before }).await? && !is_logged;
        if runs && was_interrupted && scope::may_leave_no_trace(&ddl.statement) {
            return Err(Error::Ambiguous);
        }
        Ok(runs)
    }

    /// `None` if the whole catalog must be read. An intent from before a crash decides that by its own kind.
    async fn scope_fingerprint(
        &mut self,
        step: Step,
        ddl: &Ddl<'_>,
    ) -> Result<Option<String>, Error> {
        let is_scoped = match &self.intent {
            Some(found) => found.before.starts_with(fingerprint::SCOPED),
            // SHOW CREATE would show a temporary table, and the same definition for a table that has been replaced.
            None => {
                !(self.temporary.any_open()
                    || step == Step::CreateSelect && ddl.statement.has_modifier("REPLACE"))
            }
        };
        let database = ddl.query.database;
        let Some(scope) = Scope::of(&ddl.statement, database).filter(|_| is_scoped) else {
            return Ok(None);
        };
        match fingerprint::of_scope(&mut self.session, scope, ddl.charset, database).await {
            Err(error) if error.class() == ErrorClass::Fatal && self.intent.is_none() => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    async fn catalog_fingerprint(&mut self, ddl: &Ddl<'_>) -> Result<String, Error> {
        let mut names = BTreeSet::from([String::from_utf8_lossy(ddl.query.database).into_owned()]);
        if self.intent.as_ref().is_some_and(|found| fingerprint::is_of_first_release(&found.before))
        {
            names.extend(first_release::names(ddl.query.text));
            // That release wrote the invoker into these statements first.
            let (statement, invoker) = (&ddl.statement, ddl.vars.invoker);
            let adds = statement.does(&["ALTER"], &["EVENT"]) && statement.definer.is_none()
                || statement.does(&["CREATE"], &["ROLE"])
                    && statement.find(0, &["ADMIN"]).is_none();
            let parts = invoker.filter(|_| adds).into_iter().flat_map(<[&[u8]; 2]>::from);
            names.extend(parts.map(|part| String::from_utf8_lossy(part).into_owned()));
        } else {
            for name in ddl.statement.names().collect::<BTreeSet<_>>() {
                names.insert(ddl.charset.decode(&mut self.session, name).await?);
            }
        }
        // The catalog is utf8mb3: it has no such names, and refuses to be compared with them.
        names.retain(|name| name.chars().all(|letter| letter.len_utf8() <= 3));
        let earlier = self.intent.as_ref().map(|intent| intent.before.as_str());
        let changes_rows = ddl.statement.changes_rows();
        fingerprint::of_catalog(&mut self.session, &names, earlier, changes_rows).await
    }

    /// Keeps a retry from running the statement again if what follows it fails.
    async fn note_committed(&mut self) -> Result<(), Error> {
        let sql =
            format!("UPDATE plimsoll.intent SET fingerprint='{}' WHERE id=1", intent::COMMITTED);
        Ok(self.session.execute_unbounded(sql).await.map(drop)?)
    }

    /// Whether a statement that has changed the catalog may have been cut short, and can be repeated.
    async fn may_be_partial(&mut self, apply: &Apply, ddl: &Ddl<'_>) -> Result<bool, Error> {
        let statement = &ddl.statement;
        if self.session.flavor() == Flavor::Mysql {
            return Ok(rewrite::is_drop(statement) && !statement.is_about_accounts());
        }
        // A statement that has reached the binlog is complete.
        if let Some(gtid) = apply.origin.gtid.as_ref().filter(|_| self.parts.options.replica_binlog)
        {
            let logged = server::executed_gtids(&mut self.session).await?;
            if logged.parse::<MariadbGtidList>().is_ok_and(|logged| logged.contains(gtid)) {
                return Ok(false);
            }
        }
        // A second RENAME USER could swap two accounts back.
        let accounts = statement.is_about_accounts() && !statement.is(statement.verb, &["RENAME"]);
        Ok(accounts || rewrite::is_drop(statement))
    }

    /// Runs the statement. An error that the source also had counts as success.
    async fn run_ddl(&mut self, apply: &Apply, ddl: &Ddl<'_>) -> Result<(), Error> {
        let done = self.run_with_overrides(apply, ddl).await;
        // The applier may stay stopped for long. If this fails too, the next session reverts them.
        if done.is_err() && self.leave_context(ddl, &Rewrite::default()).await.is_ok() {
            let _ = overrides::revert(&mut self.session).await;
        }
        done
    }

    async fn run_with_overrides(&mut self, apply: &Apply, ddl: &Ddl<'_>) -> Result<(), Error> {
        let (statement, expected) = (&ddl.statement, ddl.query.error_code);
        if statement.changes_rows() {
            self.before_statements(&[&apply.changes]).await?;
        }
        let mut overridden =
            expected == 0 && overrides::refuses_hashes(&mut self.session, statement).await?;
        if overridden {
            Override::PasswordHashes.enable(&mut self.session, "").await?;
        }
        let mut failed = self.attempt_ddl(apply, ddl).await?;
        let refusal = failed.as_ref().and_then(server::Error::number);
        if let Some(one) = refusal.and_then(|number| Override::for_error(statement, number)) {
            let role = self.granted_role(ddl).await?;
            one.enable(&mut self.session, &role).await?;
            overridden = true;
            failed = self.attempt_ddl(apply, ddl).await?;
        }
        if overridden {
            overrides::revert(&mut self.session).await?;
        }
        let found = failed.as_ref().and_then(server::Error::number).unwrap_or(0);
        let repeats = ddl.repeated && (found == 0 || outcome::is_already_done(statement, found));
        match failed {
            _ if repeats || outcome::agrees(expected, found, statement.flavor) => Ok(()),
            Some(error) => Err(error.into()),
            None => Err(Error::ExpectedError { expected, found: "none".to_owned() }),
        }
    }

    /// The role of a GRANT or REVOKE; empty for other statements.
    async fn granted_role(&mut self, ddl: &Ddl<'_>) -> Result<String, Error> {
        let statement = &ddl.statement;
        let Some(Granted::Role(role)) = statement.granted() else { return Ok(String::new()) };
        let end = statement.find(statement.verb, &["TO", "FROM"]).unwrap_or(1);
        match ddl.vars.invoker.filter(|_| statement.is(end - 1, &["CURRENT_ROLE"])) {
            Some((current, _)) => Ok(String::from_utf8_lossy(current).into_owned()),
            None => Ok(ddl.charset.decode(&mut self.session, role).await?),
        }
    }

    /// Runs the statement once in its context, and restores the session. Returns the server's error, if any.
    async fn attempt_ddl(
        &mut self,
        apply: &Apply,
        ddl: &Ddl<'_>,
    ) -> Result<Option<server::Error>, Error> {
        let rewrite = self.enter_context(apply, ddl).await?;
        let text =
            [rewrite::comment(&ddl.statement).as_bytes(), &rewrite.apply(&ddl.statement)].concat();
        let failed = match self.session.execute_unbounded(text).await {
            Err(error) if error.number().is_none() => return Err(error.into()),
            done => done.err(),
        };
        self.leave_context(ddl, &rewrite).await?;
        // Before the checkpoint, so that a power loss makes the applier look at this statement again.
        DataDirectory::sync_after_ddl(&mut self.session).await?;
        Ok(failed)
    }

    /// Sets the statement's session context, and returns the rewrite for whatever cannot be set.
    async fn enter_context(&mut self, apply: &Apply, ddl: &Ddl<'_>) -> Result<Rewrite, Error> {
        let (session, flavor) = (&mut self.session, ddl.statement.flavor);
        let lenient = outcome::ignores_missing_tables(&ddl.statement, ddl.query.error_code);
        let mut rewrite = Rewrite { if_exists: ddl.repeated || lenient, ..Rewrite::default() };
        if let Some(invoker) = ddl.vars.invoker {
            let invoker = rewrite::account(invoker, flavor);
            rewrite.invoker = Some(ddl.charset.encode(session, invoker).await?);
        }
        if ddl.uses_database && !default_database::select(session, ddl.query.database).await? {
            let database = quote_name(ddl.query.database);
            rewrite.missing_database = Some(ddl.charset.encode(session, database).await?);
        }
        let set = context::statement(&ddl.vars, ddl.seconds, flavor);
        let mut all = vec![format!("{set},{}", context::on_replica(&ddl.vars, flavor))];
        if outcome::skips_check_constraints(&ddl.statement, ddl.query.error_code) {
            all.push("SET check_constraint_checks=0".to_owned());
        }
        all.extend(context::after_use(&ddl.vars).filter(|_| ddl.uses_database));
        session.execute(all.join(";")).await?;
        single_statement::check(session, &ddl.statement, &ddl.vars, &rewrite.apply(&ddl.statement))
            .await?;
        if self.parts.options.replica_binlog {
            session.execute(log_as(apply.origin.gtid.as_ref()).join(";")).await?;
        } else if flavor == Flavor::Mysql {
            session.execute("SET gtid_next='AUTOMATIC'").await?;
        }
        Ok(rewrite)
    }

    /// Restores the session for row events: no GTID and no binlog.
    async fn leave_context(&mut self, ddl: &Ddl<'_>, rewrite: &Rewrite) -> Result<(), Error> {
        let flavor = self.session.flavor();
        let unlogged = match (self.parts.options.replica_binlog, flavor) {
            (true, Flavor::Mysql) => "SET gtid_next='AUTOMATIC';SET sql_log_bin=0;",
            (true, Flavor::Mariadb) => "SET sql_log_bin=0;",
            (false, _) => "",
        };
        self.session.execute(format!("{unlogged}{}", context::reset(&ddl.vars, flavor))).await?;
        if rewrite.missing_database.is_some() {
            default_database::drop_placeholder(&mut self.session).await?;
        }
        Ok(())
    }

    /// Deletes the intent and moves the checkpoint, after a change that could not share their transaction.
    pub async fn finish(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        // DDL that crash recovery has completed is logged under the server's own GTID.
        if let Some(gtid) =
            self.logged_as(apply).filter(|_| self.session.flavor() == Flavor::Mariadb)
        {
            log_empty(&mut self.session, gtid).await?;
        }
        let advance = checkpoint::advance(&mark, self.format.lsn, Some(&apply.origin));
        let sql = format!("BEGIN;{};{advance};COMMIT", intent::DELETE);
        let affected = self.session.execute_unbounded(sql).await?;
        match affected.get(2) {
            Some(1) => Ok(()),
            _ => Err(Error::CheckpointLost),
        }
    }

    /// CREATE TABLE … SELECT: the table, then its rows.
    ///
    /// MySQL has both in one atomic group, in which no other table may be touched (3977): table and
    /// rows appear together, then the checkpoint. MariaDB commits the table first; the rows share
    /// their transaction with the checkpoint, so a table without rows is filled at the next start.
    async fn create_select(
        &mut self,
        mark: Mark,
        apply: &Apply,
        ddl: &Ddl<'_>,
    ) -> Result<(), Error> {
        let fresh = self.enter_ddl(mark, Step::CreateSelect, apply, ddl).await?;
        if self.session.flavor() == Flavor::Mysql {
            if fresh {
                self.create_in_group(apply, ddl).await?;
            }
            return self.finish(mark, apply).await;
        }
        let tables = &apply.changes.tables;
        if fresh {
            // A reader that resumed after a GTID with two transactions would get the rows twice, or never.
            let mut first_half = apply.clone();
            if let Some(Gtid::Mariadb { server, .. }) = &mut first_half.origin.gtid
                && !tables.is_empty()
            {
                *server = GtidState::TABLE_HALF;
            }
            self.run_ddl(&first_half, ddl).await?;
            self.note_committed().await?;
        }
        self.engines.forget();
        self.keys.forget();
        self.engines.learn(&mut self.session, tables.iter()).await?;
        // With a replica binlog, the rows commit before the checkpoint.
        let mut filled = (!fresh || tables.is_empty()) && self.logged_as(apply).is_some();
        for table in tables.iter().filter(|_| !fresh) {
            let name = [quote_name(&table.database), quote_name(&table.table)].join(&b'.');
            if !self.engines.transactional(table) {
                // This statement created the table, so any rows in it are from an interrupted attempt.
                self.session.execute([b"TRUNCATE TABLE ", &name[..]].concat()).await?;
            }
            let any_row = [b"SELECT 1 FROM ", &name[..], b" LIMIT 1"].concat();
            filled = filled && self.session.value(any_row).await?.is_some();
        }
        if filled {
            return self.finish(mark, apply).await;
        }
        self.rows_of_new_table(mark, apply).await
    }

    /// In a MariaDB replica's binlog, the rows repeat the sequence number of their CREATE TABLE.
    async fn rows_of_new_table(&mut self, mark: Mark, apply: &Apply) -> Result<(), Error> {
        const STRICT: &str = "SELECT 1 FROM DUAL WHERE @@GLOBAL.gtid_strict_mode";
        if self.logged_as(apply).is_none() || self.session.value(STRICT).await?.is_none() {
            return self.rows_after_intent(mark, apply).await;
        }
        Override::GtidOrder.enable(&mut self.session, "").await?;
        let done = self.rows_after_intent(mark, apply).await;
        // The applier may stay stopped for long. If this fails too, the next session reverts it.
        let reverted = async {
            self.abandon().await?;
            Ok(Override::GtidOrder.revert(&mut self.session).await?)
        };
        done.and(reverted.await)
    }

    async fn create_in_group(&mut self, apply: &Apply, ddl: &Ddl<'_>) -> Result<(), Error> {
        let rewrite = self.enter_context(apply, ddl).await?;
        self.session.execute_unbounded(rewrite.apply(&ddl.statement)).await?;
        self.send_rows(&apply.changes).await?;
        self.session.execute_unbounded("COMMIT").await?;
        self.leave_context(ddl, &rewrite).await
    }
}
