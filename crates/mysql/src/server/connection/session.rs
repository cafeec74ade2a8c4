//! One SQL session, kept open.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, QueryResult, TextProtocol, Value};
use plimsoll_node::config::{ServerConfig, TlsMode};
use plimsoll_node::server_tls;

use super::tunnel::Tunnel;
use super::variables::Variables;
use super::{admission, session_state};
use crate::protocol::LOGIN_REFUSED;
use crate::protocol::login::refusal_notes;
use crate::server::error::address;
use crate::server::{Error, Flavor};

/// A row as the server's text protocol gives it: bytes, or NULL.
pub type Row = Vec<Option<Vec<u8>>>;

/// The driver's futures are large. Boxed in this type, they are compiled once, and not into every caller.
type Call<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// Too many connections.
const TOO_MANY_CONNECTIONS: u16 = 1040;
/// TCP keep-alive detects a dead peer on an idle connection.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The protocol's limit. The server enforces its own `max_allowed_packet`.
const PACKET_MAX: usize = 1 << 30;
/// In seconds. The driver uses it in pools only.
const UNPOOLED_IDLE: usize = 28_800;
const CATALOG_DEADLINE: Duration = Duration::from_secs(600);

/// A logged-in session, whose state depends neither on global variables nor on `init_connect`. It runs one statement,
/// or one packet of statements, at a time.
///
/// It is unusable after [`Error::Lost`] or [`Error::Deadline`].
#[derive(Debug)]
pub struct Session {
    conn: Conn,
    tunnel: Option<Tunnel>,
    flavor: Flavor,
    version: String,
    id: u32,
    deadline: Duration,
    /// A statement is running, or was cancelled or lost.
    unanswered: bool,
    external: bool,
    database: Option<Box<str>>,
}

impl Session {
    /// Logs in, within `deadline`; tries `fallback_port` where the main port has no connection left.
    /// Later statements get the same deadline each, except those of [`Session::execute_unbounded`].
    ///
    /// # Errors
    /// [`Error::Connect`], [`Error::Login`], [`Error::Full`], [`Error::Deadline`].
    pub async fn open(config: &ServerConfig, deadline: Duration) -> Result<Session, Error> {
        Session::with_each_password(config, deadline).await
    }

    fn with_each_password(config: &ServerConfig, deadline: Duration) -> Call<'_, Session> {
        let attempt = move |config: ServerConfig| async move {
            match (
                Box::pin(Session::log_in(&config, config.port, deadline)).await,
                config.fallback_port,
            ) {
                (Err(Error::Full { .. }), Some(port)) => {
                    Box::pin(Session::log_in(&config, port, deadline)).await
                }
                (done, _) => done,
            }
        };
        Box::pin(config.log_in(|error| matches!(error, Error::Login { .. }), attempt))
    }

    async fn log_in(
        config: &ServerConfig,
        port: u16,
        deadline: Duration,
    ) -> Result<Session, Error> {
        let what = || {
            let (host, port) = endpoint(config, port);
            format!("a login at {}", address(&host, port))
        };
        let (conn, tunnel) = within(deadline, what, async {
            let failed = |error| connect_error(config, port, error);
            let (options, tunnel) =
                driver_options(config, port).await.map_err(|error| failed(error.into()))?;
            // With both given, the driver runs no query before the session state is set.
            let options =
                options.max_allowed_packet(Some(PACKET_MAX)).wait_timeout(Some(UNPOOLED_IDLE));
            match (Conn::new(options).await, tunnel) {
                (Ok(conn), tunnel) => Ok((conn, tunnel)),
                (Err(error), Some(tunnel)) => Err(failed(tunnel.explain(error))),
                (Err(error), None) => Err(failed(error)),
            }
        })
        .await?;
        let id = conn.id();
        let mut session = Session {
            conn,
            tunnel,
            flavor: Flavor::Mysql,
            version: String::new(),
            id,
            deadline,
            unanswered: false,
            external: false,
            database: None,
        };
        session.execute(session_state::internal()).await?;
        let row = session.row("SELECT @@version, @@version_comment").await?;
        session.version = text(&row, 0);
        session.flavor = Flavor::detect(&session.version, &text(&row, 1));
        admission::admit_version(session.flavor, &session.version, config.external)?;
        if config.external {
            session.execute("SET SESSION TRANSACTION READ ONLY").await?;
            session.external = true;
            session.database = config.database.as_deref().map(Box::from);
        }
        Ok(session)
    }

    /// Whether it is at an external source, where it refuses to change anything.
    pub fn is_external(&self) -> bool {
        self.external
    }

    /// The only database that is wanted from an external source. It is not the session's default database.
    pub fn wanted_database(&self) -> Option<&str> {
        self.database.as_deref()
    }

    fn admit(&self, sql: &[u8]) -> Result<(), Error> {
        if self.external { admission::admit_statement(sql) } else { Ok(()) }
    }

    /// Changes the deadline of later statements.
    pub fn set_deadline(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// The server's `@@version`.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// The connection id.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Asks whether the server still answers.
    pub async fn ping(&mut self) -> Result<(), Error> {
        self.send_ping().await
    }

    fn send_ping(&mut self) -> Call<'_, ()> {
        let ping = async { self.conn.ping().await.map_err(Error::from_driver) };
        tracked(&mut self.unanswered, within(self.deadline, || "a ping".to_owned(), ping))
    }

    /// Whether the server has answered the last `ping`, `execute` or `rows`, if only with an error.
    pub fn is_reusable(&self) -> bool {
        !self.unanswered
    }

    /// Runs one or more statements, separated by `;`, in one round trip. The SQL need not be UTF-8. Returns the
    /// affected rows of each. The statements after a failing one are not run.
    pub async fn execute(&mut self, sql: impl AsRef<[u8]>) -> Result<Vec<u64>, Error> {
        self.admit(sql.as_ref())?;
        self.run_bounded(sql.as_ref()).await
    }

    fn run_bounded<'a>(&'a mut self, sql: &'a [u8]) -> Call<'a, Vec<u64>> {
        tracked(
            &mut self.unanswered,
            within(self.deadline, || brief(sql), run(&mut self.conn, sql)),
        )
    }

    /// The same without a deadline, for what may rightly take hours (DDL, a large transaction).
    pub async fn execute_unbounded(&mut self, sql: impl AsRef<[u8]>) -> Result<Vec<u64>, Error> {
        self.admit(sql.as_ref())?;
        tracked(&mut self.unanswered, run(&mut self.conn, sql.as_ref())).await
    }

    /// As [`Session::execute_unbounded`]. Calls `first_done` as soon as the first statement has succeeded.
    pub async fn execute_observed(
        &mut self,
        sql: &[u8],
        first_done: impl FnOnce(),
    ) -> Result<Vec<u64>, Error> {
        self.admit(sql)?;
        let result = self.conn.query_iter(sql).await.map_err(Error::from_driver)?;
        first_done();
        affected_rows(result).await
    }

    /// Runs a LOAD DATA LOCAL statement, without a deadline. `file` is called when the server asks for the data,
    /// whatever name it asks for, and is dropped by the time this returns.
    pub async fn load_local(
        &mut self,
        sql: &[u8],
        file: impl FnOnce() -> mysql_async::InfileData + Send + Sync + 'static,
    ) -> Result<(), Error> {
        self.admit(sql)?;
        self.conn.set_infile_handler(async move { Ok(file()) });
        let done = run(&mut self.conn, sql).await;
        self.conn
            .set_infile_handler(async { Err(mysql_async::LocalInfileError::NoHandler.into()) });
        done.map(drop)
    }

    /// Runs one query and gives its rows, all in memory: for small answers.
    pub async fn rows(&mut self, sql: impl AsRef<[u8]>) -> Result<Vec<Row>, Error> {
        self.query(sql.as_ref(), self.deadline).await.map(values)
    }

    /// As [`Session::rows`], with each row keyed by column name, because the column order differs between servers.
    pub async fn named_rows(&mut self, sql: impl AsRef<[u8]>) -> Result<Vec<Variables>, Error> {
        let named = |row: mysql_async::Row| {
            let names: Vec<String> =
                row.columns_ref().iter().map(|column| column.name_str().into_owned()).collect();
            let row: Row = row.unwrap().into_iter().map(bytes).collect();
            let values: Vec<String> = (0..names.len()).map(|column| text(&row, column)).collect();
            names.into_iter().zip(values).collect()
        };
        Ok(self.query(sql.as_ref(), self.deadline).await?.into_iter().map(named).collect())
    }

    /// Runs statements and gives their rows one at a time, without a deadline.
    pub async fn stream<'a>(&'a mut self, sql: &'a [u8]) -> Result<RowStream<'a>, Error> {
        self.admit(sql)?;
        self.conn.query_iter(sql).await.map(RowStream).map_err(Error::from_driver)
    }

    /// As [`Session::rows`], for a query that opens every table of the server. It may take ten minutes.
    pub async fn catalog_rows(&mut self, sql: impl AsRef<[u8]>) -> Result<Vec<Row>, Error> {
        self.query(sql.as_ref(), self.deadline.max(CATALOG_DEADLINE)).await.map(values)
    }

    fn query<'a>(
        &'a mut self,
        sql: &'a [u8],
        deadline: Duration,
    ) -> Call<'a, Vec<mysql_async::Row>> {
        if let Err(refused) = self.admit(sql) {
            return Box::pin(async { Err(refused) });
        }
        let conn = &mut self.conn;
        let query = async move {
            let mut result = conn.query_iter(sql).await.map_err(Error::from_driver)?;
            let rows = result.collect().await.map_err(Error::from_driver)?;
            result.drop_result().await.map_err(Error::from_driver)?;
            Ok(rows)
        };
        tracked(&mut self.unanswered, within(deadline, || brief(sql), query))
    }

    /// The first row; empty where there is none.
    pub async fn row(&mut self, sql: impl AsRef<[u8]>) -> Result<Row, Error> {
        Ok(self.rows(sql).await?.into_iter().next().unwrap_or_default())
    }

    /// The first column of the first row as text; `None` where there is no row, or NULL.
    pub async fn value(&mut self, sql: impl AsRef<[u8]>) -> Result<Option<String>, Error> {
        let first = self.row(sql).await?.into_iter().next().flatten();
        Ok(first.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Turns off the binlog for this session, so that the agent's own writes are not logged. Does nothing at an
    /// external source, where the session cannot write.
    pub async fn without_binlog(&mut self) -> Result<(), Error> {
        if self.external {
            return Ok(());
        }
        let done = self.execute("SET SESSION sql_log_bin=0").await;
        done.map(drop)
            .map_err(|error| error.or_privilege("set sql_log_bin=0", "SUPER (or BINLOG ADMIN)"))
    }

    /// Sends `COM_QUIT`. Dropping the session does the same in the background.
    pub async fn close(self) {
        // It does not matter if the server is already gone.
        let _ = self.disconnect().await;
    }

    fn disconnect(self) -> Call<'static, ()> {
        let quit = async {
            self.conn.disconnect().await.map_err(Error::from_driver)?;
            if let Some(tunnel) = self.tunnel {
                tunnel.drain().await;
            }
            Ok(())
        };
        Box::pin(within(self.deadline, String::new, quit))
    }
}

/// The rows of all statements of one packet. Read it to its end before the session is used again.
pub struct RowStream<'a>(QueryResult<'a, 'static, TextProtocol>);

impl RowStream<'_> {
    /// The next row, without a deadline. Not cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Row>, Error> {
        let bytes = |value| if let Value::Bytes(bytes) = value { Some(bytes) } else { None };
        loop {
            // After the last result, one more call reports a failure of the last statement.
            let last = self.0.is_empty();
            match self.0.next().await.map_err(Error::from_driver)? {
                Some(row) => return Ok(Some(row.unwrap().into_iter().map(bytes).collect())),
                None if last => return Ok(None),
                None => {}
            }
        }
    }
}

/// The driver's connection options: the account, TLS and keep-alive. The tunnel must live while the driver logs in.
pub async fn driver_options(
    config: &ServerConfig,
    port: u16,
) -> std::io::Result<(OptsBuilder, Option<Tunnel>)> {
    let builder = OptsBuilder::default()
        .ip_or_hostname(config.host.clone())
        .tcp_port(port)
        .user(Some(config.user.clone()))
        .pass(Some(config.password.reveal().to_owned()))
        .prefer_socket(false)
        .tcp_nodelay(true)
        .tcp_keepalive(Some(KEEPALIVE))
        .stmt_cache_size(0);
    if let Some(path) = config.socket_for(port) {
        return Ok((builder.socket(Some(path.to_string_lossy())), None));
    }
    if server_tls::mode_at(&config.tls, &config.host).await == TlsMode::Disabled {
        let addresses = plimsoll_node::dns::resolve(&config.host).await?;
        return Ok((builder.resolved_ips(Some(addresses)), None));
    }
    let tunnel = Tunnel::open(config, port)?;
    Ok((tunnel.route(builder), Some(tunnel)))
}

fn values(rows: Vec<mysql_async::Row>) -> Vec<Row> {
    rows.into_iter().map(|row| row.unwrap().into_iter().map(bytes).collect()).collect()
}

/// Host and port for an error: a socket's path and 0, if the login used one.
fn endpoint(config: &ServerConfig, port: u16) -> (String, u16) {
    match config.socket_for(port) {
        Some(path) => (path.display().to_string(), 0),
        None => (config.host.clone(), port),
    }
}

fn connect_error(config: &ServerConfig, port: u16, source: mysql_async::Error) -> Error {
    let notes = refusal_notes(config, port);
    let (host, port) = endpoint(config, port);
    match source {
        mysql_async::Error::Server(error) if error.code == TOO_MANY_CONNECTIONS => {
            Error::Full { host, port, message: error.message }
        }
        mysql_async::Error::Server(error) if LOGIN_REFUSED.contains(&error.code) => {
            Error::Login { host, port, user: config.user.clone(), message: error.message + &notes }
        }
        // For an unknown user, MySQL picks a plugin at random.
        mysql_async::Error::Driver(mysql_async::DriverError::UnknownAuthPlugin { name }) => {
            let message = format!(
                "the account does not exist, or uses the unsupported authentication plugin {name:?}"
            );
            Error::Login { host, port, user: config.user.clone(), message }
        }
        source => Error::Connect { host, port, source: Box::new(source) },
    }
}

async fn within<T>(
    deadline: Duration,
    what: impl FnOnce() -> String,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    match tokio::time::timeout(deadline, work).await {
        Ok(done) => done,
        Err(_) => Err(Error::Deadline { what: what(), waited: deadline }),
    }
}

fn tracked<'a, T>(
    unanswered: &'a mut bool,
    work: impl Future<Output = Result<T, Error>> + Send + 'a,
) -> Call<'a, T> {
    Box::pin(async move {
        if std::mem::replace(unanswered, true) {
            // It would get the late answer to the earlier statement.
            return Err(Error::Lost {
                source: Box::new(mysql_async::DriverError::ConnectionClosed.into()),
            });
        }
        let result = work.await;
        *unanswered = result.as_ref().is_err_and(|error| error.number().is_none());
        result
    })
}

fn run<'a>(conn: &'a mut Conn, sql: &'a [u8]) -> Call<'a, Vec<u64>> {
    Box::pin(
        async move { affected_rows(conn.query_iter(sql).await.map_err(Error::from_driver)?).await },
    )
}

async fn affected_rows(
    mut result: QueryResult<'_, 'static, TextProtocol>,
) -> Result<Vec<u64>, Error> {
    let mut affected = Vec::new();
    loop {
        // The driver is at a result whose rows, if any, are not read yet. "Empty" means that it has none and is the
        // last.
        affected.push(result.affected_rows());
        if result.is_empty() {
            // It can also mean that the next statement has failed. The driver would report that to the next command.
            result.drop_result().await.map_err(Error::from_driver)?;
            return Ok(affected);
        }
        let _: Vec<mysql_async::Row> = result.collect().await.map_err(Error::from_driver)?;
    }
}

fn bytes(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(bytes),
        // The text protocol has no other values. If one appears, use its SQL text.
        other => Some(other.as_sql(true).into_bytes()),
    }
}

/// A column as text; empty where there is none, or NULL.
pub fn text(row: &Row, column: usize) -> String {
    match row.get(column) {
        Some(Some(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

/// The beginning of a statement, for an error's text.
fn brief(sql: &[u8]) -> String {
    let head = &sql[..sql.len().min(60)];
    String::from_utf8_lossy(head).into_owned()
}
