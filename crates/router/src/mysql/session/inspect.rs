//! Asks the source connection about session state that the text of statements leaves open.
//!
//! The servers report changes (`session_track_state_change`), but not with an error, nor `SELECT … INTO @a`, named
//! locks or `CREATE TEMPORARY TABLE … SELECT`. Their per-session statement counters leave nothing out. A query
//! replaces the client's warnings and row counts, so most questions wait for the next plain read or a new source.

use std::time::Duration;

use plimsoll_mysql::protocol;
use plimsoll_mysql::server::Flavor;
use tokio::time::sleep;

use super::Session;
use super::held::{Question, VARIABLES_MAX};
use crate::fleet::Target;
use crate::level::ReadOptions;
use crate::mysql::backend::literal::{Rows, columns_for, number};
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::error::Error;
use crate::statement::changes::Resource;
use crate::statement::{Destination, Setting, Verdict, plain_name, reads_unknown_variable};

/// A former source that has not answered by then counts as lost.
const FORMER_SOURCE_WITHIN: Duration = Duration::from_secs(5);
/// The session has no variable of that name.
const NO_SUCH_VARIABLE: [u16; 2] = [1193, 1238];
/// No lock can have that name.
const INVALID_LOCK_NAME: [u16; 3] = [1059, 3057, 4163];

/// The connection is gone.
pub(super) struct Lost;

/// The rows, or the number of the server's error.
type Answer = Result<Rows, u16>;

impl Session {
    /// An error does not say whether a transaction is open now.
    pub(super) async fn ask_what_changed(&mut self, target: &Target, outcome: &mut Outcome) {
        if let Some(backend) = self.backend(target)
            && backend.ask_what_changed(outcome).await.is_err()
        {
            // The next command finds it gone.
            self.forget(target);
        }
    }

    /// Classifies SQL. If only open questions keep it from a replica, they are asked first.
    pub(super) async fn judge_free(
        &mut self,
        sql: &[u8],
        from_attributes: ReadOptions,
    ) -> Result<Verdict, Error> {
        if let Some(server) = self.held.left_variables_at()
            && reads_unknown_variable(sql, &self.facts, |name| self.held.knows_variable(name))
        {
            let what = "user variables, if stored code has set any";
            return Err(Error::StateLost { server: server.to_owned(), what });
        }
        if self.held.questions().next().is_none() || self.held.certainly_pins_reads() {
            return self.judge(sql, from_attributes);
        }
        self.facts.pinned = false;
        let unpinned = self.judge(sql, from_attributes.clone()).map(|verdict| verdict.destination);
        if matches!(unpinned, Ok(Destination::Read | Destination::Begin { read_only: true })) {
            Box::pin(self.inspect(|_| true)).await;
        }
        self.facts.pinned = self.held.pins_reads();
        self.judge(sql, from_attributes)
    }

    /// Asks the chosen questions. One that the server refuses, perhaps after a late KILL QUERY, stays open.
    pub(super) async fn inspect(&mut self, chosen: fn(&Question) -> bool) {
        let questions: Vec<Question> =
            self.held.questions().filter(|q| chosen(q)).cloned().collect();
        let mut variables = Vec::new();
        for question in questions {
            let answered = match &question {
                Question::Setting(name) => self.read_setting(name).await,
                Question::InsertId => self.read_insert_id().await,
                Question::Lock(name) => self.check_lock(name).await,
                Question::StoredCode => self.check_counters().await,
                Question::Variable(name) => {
                    variables.push(name.clone());
                    continue;
                }
            };
            match answered {
                Ok(true) => self.held.answered(&question),
                Ok(false) => {}
                Err(Lost) => return,
            }
        }
        if !variables.is_empty() {
            let _ = self.read_variables(variables).await;
        }
    }

    /// Before the session leaves a former source, reads the state that can be replayed elsewhere. This releases named
    /// locks, which no longer exclude anyone there.
    pub(super) async fn inspect_former_source(&mut self) {
        let hidden = self.held.ran_stored_code();
        let may_have_locks = hidden || self.held.has_named_locks();
        let lost = may_have_locks && self.release_locks().await.is_err();
        let listed = hidden && !lost && self.list_variables().await;
        if let Some((source_target, _)) =
            self.source_connection.as_ref().filter(|_| hidden && !listed)
        {
            self.held.leave_variables(source_target.name.to_string());
        }
        if lost {
            return;
        }
        self.inspect(|_| true).await;
        self.held.forget_stored_code();
        self.facts.pinned = self.held.pins_reads();
    }

    pub(super) async fn select(&mut self, sql: &str) -> Result<Answer, Lost> {
        let (shared, attributes) = (self.shared.clone(), self.client.has_attributes());
        let backend = self.source_backend().ok_or(Lost)?;
        let target = backend.target.clone();
        let given_up = async {
            shared.fleet.replaced(&target).await;
            sleep(FORMER_SOURCE_WITHIN).await;
        };
        let answer = tokio::select! {
            answer = backend.select(sql, attributes) => Some(answer),
            () = given_up => None,
        };
        match answer {
            Some(Ok(rows)) => Ok(Ok(rows)),
            Some(Err(protocol::Error::Server { code, .. })) => Ok(Err(code)),
            _ => {
                self.forget(&target);
                Err(Lost)
            }
        }
    }

    /// The LIMIT overrides `sql_select_limit`.
    async fn select_number(&mut self, expression: &str) -> Result<Result<Option<u64>, u16>, Lost> {
        let answer = self.select(&format!("SELECT CAST({expression} AS BINARY) LIMIT 1")).await?;
        Ok(answer.map(|rows| rows.number()))
    }

    async fn read_setting(&mut self, name: &str) -> Result<bool, Lost> {
        let variable = match (self.facts.flavor, name) {
            (Flavor::Mariadb, "transaction_isolation") => "tx_isolation",
            (Flavor::Mariadb, "transaction_read_only") => "tx_read_only",
            _ => name,
        };
        let columns = columns_for(&format!("@@SESSION.{variable}"));
        let rows = match self.select(&format!("SELECT {columns} LIMIT 1")).await? {
            Ok(rows) => rows,
            Err(error) => return Ok(NO_SUCH_VARIABLE.contains(&error)),
        };
        let resource = Resource::Setting(name.to_owned());
        if let Some(literal) = rows.literal(0, false) {
            self.held.release(&resource);
            self.replay_elsewhere(vec![setting(name, &format!("{variable}={literal}"))]);
        } else {
            self.held.hold(resource);
        }
        Ok(true)
    }

    async fn read_variables(&mut self, names: Vec<String>) -> Result<(), Lost> {
        let columns: Vec<String> =
            names.iter().map(|name| columns_for(&format!("@`{name}`"))).collect();
        let Ok(rows) = self.select(&format!("SELECT {} LIMIT 1", columns.join(", "))).await? else {
            return Ok(());
        };
        let mut changed = Vec::new();
        for (index, name) in names.into_iter().enumerate() {
            self.held.answered(&Question::Variable(name.clone()));
            let Some(literal) = rows.literal(index, true) else {
                self.held.hold(Resource::Variable(name));
                continue;
            };
            let now = setting(&format!("@{name}"), &format!("@`{name}`={literal}"));
            if !self.state.settings().any(|known| *known == now) {
                changed.push(now);
            }
            self.held.release(&Resource::Variable(name));
        }
        self.replay_elsewhere(changed);
        Ok(())
    }

    /// Keeps values that were read from the source connection.
    fn replay_elsewhere(&mut self, settings: Vec<Setting>) {
        let before = self.state.version();
        self.replay_later(settings);
        let now = self.state.version();
        if let Some(backend) = self.source_backend().filter(|backend| backend.repeated == before) {
            backend.repeated = now;
        }
    }

    pub(super) async fn read_insert_id(&mut self) -> Result<bool, Lost> {
        let id = self.select_number("LAST_INSERT_ID()").await?.ok().flatten();
        self.last_insert_id = id.or(self.last_insert_id);
        Ok(id.is_some())
    }

    async fn check_lock(&mut self, name: &str) -> Result<bool, Lost> {
        let owns = format!("IS_USED_LOCK({name}) <=> CONNECTION_ID()");
        let released = match self.select_number(&owns).await? {
            Ok(owns) => owns == Some(0),
            Err(error) if INVALID_LOCK_NAME.contains(&error) => true,
            Err(_) => return Ok(false),
        };
        if released {
            self.held.release(&Resource::NamedLock(name.to_owned()));
        }
        Ok(true)
    }

    /// The only way to learn whether a session has any named lock. If it had one, the connection is closed.
    async fn release_locks(&mut self) -> Result<(), Lost> {
        let source = self.source_backend().ok_or(Lost)?.target.clone();
        self.unmark(&source).await.map_err(|_| Lost)?;
        if self.select_number("RELEASE_ALL_LOCKS()").await? == Ok(Some(0)) {
            self.held.has_no_locks();
            return Ok(());
        }
        self.held.hold(Resource::UnknownLocks);
        if let Some((source_target, _)) = self.source_connection.clone() {
            self.forget(&source_target);
        }
        Err(Lost)
    }

    /// Finds user variables that stored code has assigned. MySQL needs the Performance Schema for that.
    async fn list_variables(&mut self) -> bool {
        let table = match self.facts.flavor {
            Flavor::Mariadb => "information_schema.user_variables",
            Flavor::Mysql => {
                "performance_schema.user_variables_by_thread WHERE thread_id = PS_CURRENT_THREAD_ID()"
            }
        };
        let limit = VARIABLES_MAX + 1;
        let sql = format!("SELECT CAST(variable_name AS BINARY) FROM {table} LIMIT {limit}");
        // Without the Performance Schema the table is empty.
        if self.facts.flavor == Flavor::Mysql
            && !matches!(self.select_number("@@performance_schema").await, Ok(Ok(Some(1))))
        {
            return false;
        }
        let Ok(Ok(names)) = self.select(&sql).await else { return false };
        for row in names.rows {
            match row.first().and_then(|name| plain_name(name.as_deref()?)) {
                Some(name) => self.held.ask_variable(name),
                None => self.held.hold(Resource::UnknownVariables),
            }
        }
        true
    }

    /// Compares the server's statement counters with the router's. The server also counts what procedures and
    /// functions run. After FLUSH STATUS they differ too.
    async fn check_counters(&mut self) -> Result<bool, Lost> {
        let tables = match self.facts.flavor {
            Flavor::Mariadb => "Com_create_temporary_table",
            Flavor::Mysql => "Com_create_table",
        };
        let known = self.source_backend().ok_or(Lost)?.counts;
        let counters = [
            ("Com_set_option", known.sets, Resource::Unknown),
            (tables, known.tables, Resource::UnknownTables),
            ("Com_lock_tables", known.table_locks, Resource::Unknown),
            ("Com_ha_open", known.handlers, Resource::UnknownVariables),
            ("Com_prepare_sql", known.prepares, Resource::UnknownVariables),
        ];
        let names = counters.each_ref().map(|(name, ..)| *name).join("', '");
        let sql = format!("SHOW SESSION STATUS WHERE Variable_name IN ('{names}')");
        let Ok(status) = self.select(&sql).await? else { return Ok(false) };
        for (name, known, resource) in counters {
            let counted = status.rows.iter().find_map(|row| match row.as_slice() {
                [Some(found), Some(value)] if found == name.as_bytes() => number(value),
                _ => None,
            });
            // sql_select_limit cuts the answer short.
            let Some(counted) = counted else { return Ok(false) };
            if counted != known {
                self.held.hold(resource);
            } else if name == "Com_set_option"
                && let Some(backend) = self.source_backend()
            {
                backend.tracking_unsure = false;
            }
        }
        Ok(true)
    }
}

fn setting(name: &str, sql: &str) -> Setting {
    Setting { name: name.to_owned(), sql: sql.as_bytes().to_vec(), computed: false }
}
