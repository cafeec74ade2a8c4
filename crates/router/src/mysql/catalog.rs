//! Reads the source's defaults and procedures, on one connection for each router user. A query on a session's own
//! connection would replace its warnings and row counts, and many sessions never connect to the source.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_mysql::protocol::Error;
use plimsoll_mysql::protocol::login::LoginOptions;
use plimsoll_mysql::protocol::server::ok::Status;
use tokio::time::{Instant, sleep, timeout};

use super::accounts::users::User;
use super::backend::open::Connector;
use super::backend::{Backend, ConnectionNumber, query};
use crate::defaults::{Scope, Variables};
use crate::fleet::Target;
use crate::mutex::lock;
use crate::statement::replication::procedures::{Checked, Procedure};

/// A client waits no longer for a source that hangs.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// A change that was not made through this router is noticed after this long.
pub const CACHED_FOR: Duration = Duration::from_secs(1);
/// A connection is closed when it has not been used for one such period.
const IDLE: Duration = Duration::from_secs(5);
/// For each user.
const PROCEDURES_MAX: usize = 1024;

/// What a new session of one account has on the source.
#[derive(Debug)]
pub struct Defaults {
    /// After `COM_RESET_CONNECTION`.
    pub global: Variables,
    /// After a login, which also runs `init_connect`.
    pub login: Variables,
    pub status: Status,
}

/// By the name of the router user.
#[derive(Default)]
pub struct Catalogs(Mutex<HashMap<String, Arc<Catalog>>>);

#[derive(Default)]
pub struct Catalog {
    connection: tokio::sync::Mutex<Option<Connection>>,
    cache: Mutex<Cache>,
}

/// Each entry has the time at which its query began.
#[derive(Default)]
struct Cache {
    defaults: Option<(Instant, Arc<Defaults>)>,
    procedures: BTreeMap<Procedure, (Instant, Option<Checked>)>,
    /// When a client of this router last changed a global variable or a stored program.
    changed: Option<Instant>,
    /// When a query for the defaults last timed out.
    unanswered: Option<Instant>,
}

struct Connection {
    backend: Backend,
    /// As of its login.
    defaults: Arc<Defaults>,
    used: Instant,
}

impl Catalogs {
    pub fn of(&self, user: &User) -> Arc<Catalog> {
        lock(&self.0).entry(user.name.clone()).or_default().clone()
    }

    pub(crate) fn invalidate(&self) {
        for catalog in lock(&self.0).values() {
            lock(&catalog.cache).changed = Some(Instant::now());
        }
    }

    /// Closes idle connections, until it is dropped.
    pub async fn close_idle(&self) {
        loop {
            sleep(IDLE).await;
            let all: Vec<_> = lock(&self.0).values().cloned().collect();
            for catalog in all {
                let idle =
                    catalog.connection.lock().await.take_if(|one| one.used.elapsed() >= IDLE);
                if let Some(connection) = idle {
                    connection.backend.close().await;
                }
            }
        }
    }
}

impl Catalog {
    /// The source's defaults, at most `age` old. While the source does not answer, the last known ones.
    /// Concurrent callers share a query.
    pub async fn defaults(
        &self,
        connector: &Connector,
        user: &User,
        age: Duration,
    ) -> Option<Arc<Defaults>> {
        let asked = Instant::now();
        let is_current = || {
            let cache = lock(&self.cache);
            let is_recent =
                |at: Instant, age: Duration| at + age >= asked && Some(at) > cache.changed;
            // A login asks twice, and must not wait twice for a source that hangs.
            let hangs = cache.unanswered.is_some_and(|at| is_recent(at, CACHED_FOR));
            cache.defaults.as_ref().is_some_and(|(at, _)| hangs || is_recent(*at, age))
        };
        let refresh = async {
            let mut slot = self.connection.lock().await;
            let source = connector.fleet.source().ok().filter(|_| !is_current())?;
            let began = Instant::now();
            let connection =
                Connection::current(slot.take(), connector, &source, user).await.ok()?;
            lock(&self.cache).defaults = Some((began, connection.defaults.clone()));
            *slot = Some(connection);
            Some(())
        };
        if !is_current() && timeout(ANSWER_WITHIN, Box::pin(refresh)).await.is_err() {
            lock(&self.cache).unanswered = Some(Instant::now());
        }
        lock(&self.cache).defaults.as_ref().map(|(_, defaults)| defaults.clone())
    }

    /// `None` if the procedure's body cannot be read.
    pub async fn check(
        &self,
        connector: &Connector,
        source: &Target,
        user: &User,
        procedure: Procedure,
    ) -> Option<Checked> {
        let cached = || {
            let cache = lock(&self.cache);
            let (at, checked) = cache.procedures.get(&procedure)?;
            (at.elapsed() < CACHED_FOR && Some(*at) > cache.changed).then(|| checked.clone())
        };
        let read = async {
            let mut slot = self.connection.lock().await;
            if let Some(checked) = cached() {
                return checked;
            }
            let began = Instant::now();
            let mut connection =
                Connection::current(slot.take(), connector, source, user).await.ok()?;
            let flavor = connection.backend.dialect().flavor;
            let checked = match connection.backend.select(&procedure.query(), false).await {
                Ok(found) => found.rows.first().and_then(|row| procedure.check(row, flavor)),
                Err(Error::Server { .. }) => None,
                Err(_) => return None,
            };
            *slot = Some(connection);
            let procedures = &mut lock(&self.cache).procedures;
            if procedures.len() >= PROCEDURES_MAX {
                procedures.clear();
            }
            procedures.insert(procedure.clone(), (began, checked.clone()));
            checked
        };
        match cached() {
            Some(checked) => checked,
            None => timeout(ANSWER_WITHIN, Box::pin(read)).await.ok()?,
        }
    }
}

impl Connection {
    /// A connection that has logged in under the source's current global variables and `init_connect`.
    async fn current(
        kept: Option<Connection>,
        connector: &Connector,
        source: &Target,
        user: &User,
    ) -> Result<Connection, Error> {
        if let Some(mut kept) = kept {
            if kept.backend.target == *source
                && variables(&mut kept.backend, Scope::Global)
                    .await
                    .is_ok_and(|now| now == kept.defaults.global)
            {
                return Ok(Connection { used: Instant::now(), ..kept });
            }
            kept.backend.close().await;
        }
        let login_options = LoginOptions::default();
        let opened =
            Backend::open(connector, source, user, &login_options, ConnectionNumber(0)).await;
        if opened.as_ref().is_err_and(Error::is_refused_login) {
            connector.users.forget(user);
        }
        let (mut backend, outcome) = opened?;
        let global = variables(&mut backend, Scope::Global).await?;
        let login = variables(&mut backend, Scope::Session).await?;
        let status = outcome.status.unwrap_or(Status::FRESH).lasting();
        let setup = ["SET NAMES utf8mb4, autocommit=1", "COMMIT AND NO CHAIN NO RELEASE"];
        backend.run(&setup.map(|sql| query(sql.as_bytes(), false))).await?;
        let defaults = Arc::new(Defaults { global, login, status });
        Ok(Connection { backend, defaults, used: Instant::now() })
    }
}

async fn variables(backend: &mut Backend, scope: Scope) -> Result<Variables, Error> {
    let rows = backend.select(&backend.dialect().query(scope), false).await?;
    Ok(Variables::read(rows.value().unwrap_or_default()))
}
