//! A connection that sends the request's token with each statement, and records the token of each
//! commit.

use mysql_async::consts::StatusFlags;
use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Conn, Error, Params, Pool, Result};

use crate::timestamp::{Timestamp, UNKNOWN};

/// A token from the future holds a connection for this long. After that, a strong read takes its
/// place.
const MAX_WAIT: &str = "500ms";
const STRONG: &str = "/* plimsoll: consistency=strong */";
/// The router refused the token, or no server reached it in time. The statement did not run.
const UNUSABLE_TOKEN: [&str; 4] = ["(PLM820)", "(PLM825)", "(PLM832)", "(PLM833)"];
const ER_LOCK_DEADLOCK: u16 = 1213;

/// The result of a statement.
#[derive(Debug)]
pub struct Output<T> {
    /// The first result set.
    pub rows: Vec<T>,
    /// The number of changed rows.
    pub affected_rows: u64,
    /// The AUTO_INCREMENT value of an INSERT.
    pub last_insert_id: Option<u64>,
}

/// A pooled connection, for one request. It sets no token on the session.
///
/// Run transactions as statements, from `START TRANSACTION` to `COMMIT`. Dropping the connection
/// rolls an open transaction back.
#[derive(Debug)]
pub struct Connection {
    conn: Conn,
    timestamp: Timestamp,
    /// A statement may have written, and its token is not recorded yet.
    pending: bool,
    /// A token that the session's reads are known to cover.
    covered: Option<String>,
}

impl Connection {
    /// Takes a connection from the pool.
    pub async fn get(pool: &Pool, timestamp: &Timestamp) -> Result<Connection> {
        let mut conn = pool.get_conn().await?;
        conn.reset_connection(true);
        Ok(Connection { conn, timestamp: timestamp.clone(), pending: false, covered: None })
    }

    /// Runs a statement in the text protocol. The token travels in a comment.
    pub async fn query<T: FromRow + Send + 'static>(&mut self, sql: &str) -> Result<Output<T>> {
        let rows = match self.timestamp.newest() {
            None => self.conn.query(sql).await,
            // A statement takes only one hint.
            Some(_) if sql.to_ascii_lowercase().contains("plimsoll:") => {
                self.driver().await?.query(sql).await
            }
            Some(token) => match self.conn.query(format!("{} {sql}", after(&token))).await {
                Err(error) if is_unusable_token(&error) => {
                    self.replace_token(&token).await?;
                    self.conn.query(format!("{STRONG} {sql}")).await
                }
                rows => rows,
            },
        };
        self.record(sql, rows).await
    }

    /// Runs a prepared statement. A token in its text would fill the statement cache, so a separate
    /// read waits for the token.
    pub async fn exec<T: FromRow + Send + 'static>(
        &mut self,
        sql: &str,
        params: impl Into<Params> + Send,
    ) -> Result<Output<T>> {
        let rows = self.driver().await?.exec(sql, params).await;
        self.record(sql, rows).await
    }

    /// Waits for the token, and returns the driver's connection for reads such as row streams. A
    /// session never reads older data than it has already read. Writes on it record no token.
    pub async fn driver(&mut self) -> Result<&mut Conn> {
        if let Some(token) = self.timestamp.newest()
            && self.covered.as_ref() != Some(&token)
        {
            match self.conn.query_drop(format!("{} SELECT 1", after(&token))).await {
                Ok(()) if self.in_transaction() => {}
                Ok(()) => self.covered = Some(token),
                Err(error) if is_unusable_token(&error) => self.replace_token(&token).await?,
                Err(error) => return Err(error),
            }
        }
        Ok(&mut self.conn)
    }

    /// A strong read sees every write that a real token could stand for.
    async fn replace_token(&mut self, unusable: &str) -> Result<()> {
        self.conn.query_drop(format!("{STRONG} SELECT 1")).await?;
        let fresh = self.session_token().await?;
        self.timestamp.replace(unusable, &fresh);
        Ok(())
    }

    /// mysql_async does not request session tracking, so a commit's token takes a round trip.
    async fn record<T>(&mut self, sql: &str, rows: Result<Vec<T>>) -> Result<Output<T>> {
        let (affected_rows, last_insert_id) =
            (self.conn.affected_rows(), self.conn.last_insert_id());
        self.pending |= !writes_nothing(sql);
        // A failed statement may have committed: a CALL, or a COMMIT whose outcome is unknown.
        if self.pending && (rows.is_err() || !self.in_transaction()) {
            let token = self.session_token().await?;
            self.timestamp.add([token.as_str()]);
            self.pending = false;
        }
        Ok(Output { rows: rows?, affected_rows, last_insert_id })
    }

    async fn session_token(&mut self) -> Result<String> {
        match self.conn.query_first("SHOW PLIMSOLL TIMESTAMP").await {
            Ok(token) => {
                self.covered = token.clone().filter(|_| !self.in_transaction());
                Ok(token.unwrap_or_default())
            }
            // The application must learn of a rollback.
            Err(Error::Server(error)) if error.code == ER_LOCK_DEADLOCK => Err(error.into()),
            // Any other error must not make a committed write look failed.
            Err(_) => Ok(UNKNOWN.to_owned()),
        }
    }

    fn in_transaction(&self) -> bool {
        let status = self.conn.last_ok_packet().map(|ok| ok.status_flags());
        status.is_some_and(|status| status.contains(StatusFlags::SERVER_STATUS_IN_TRANS))
    }
}

fn after(token: &str) -> String {
    format!("/* plimsoll: after={token} max_wait={MAX_WAIT} */")
}

fn is_unusable_token(error: &Error) -> bool {
    let Error::Server(error) = error else { return false };
    UNUSABLE_TOKEN.iter().any(|code| error.message.ends_with(code))
}

fn writes_nothing(sql: &str) -> bool {
    let sql = sql.trim().trim_end_matches(';');
    let keyword = sql.split_whitespace().next().unwrap_or_default();
    let listed = ["SELECT", "ROLLBACK"].iter().any(|word| keyword.eq_ignore_ascii_case(word));
    listed && !sql.contains(';')
}
