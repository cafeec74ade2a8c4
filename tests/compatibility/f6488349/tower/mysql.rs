//! A connection that sends the request's token with each statement, and records the token of each
//! commit.

use mysql_async::consts::StatusFlags;
use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Conn, Error, Params, Pool, Result};

use super::timestamp::Timestamp;
use super::tokens::UNKNOWN;

const SESSION_TOKEN: &str = "SHOW PLIMSOLL TIMESTAMP";
const GLOBAL_TOKEN: &str = "SHOW PLIMSOLL GLOBAL TIMESTAMP";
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
        let hint = self.request_token().await?.as_deref().map(hint).unwrap_or_default();
        self.note(sql);
        let rows = self.conn.query(hint + sql).await;
        self.record(rows).await
    }

    /// Runs a prepared statement. A token in its text would fill the statement cache, so a separate
    /// read waits for the token.
    pub async fn exec<T: FromRow + Send + 'static>(
        &mut self,
        sql: &str,
        params: impl Into<Params> + Send,
    ) -> Result<Output<T>> {
        let rows = match self.request_token().await?.as_deref() {
            Some(UNKNOWN) => {
                self.note(sql);
                self.conn.exec(hint(UNKNOWN) + sql, params).await
            }
            _ => {
                self.driver().await?;
                self.note(sql);
                self.conn.exec(sql, params).await
            }
        };
        self.record(rows).await
    }

    /// Waits for the token, and returns the driver's connection for reads such as row streams. A
    /// session never reads older data than it has already read. Writes on it record no token.
    pub async fn driver(&mut self) -> Result<&mut Conn> {
        if let Some(token) = self.request_token().await?
            && self.covered.as_ref() != Some(&token)
        {
            self.conn.query_drop(hint(&token) + "SELECT 1").await?;
            self.note_covered(token);
        }
        Ok(&mut self.conn)
    }

    fn note_covered(&mut self, token: String) {
        self.covered = Some(token).filter(|token| token != UNKNOWN && !self.in_transaction());
    }

    /// The token for the next statement. A placeholder is replaced, so that the client's later reads need not be strong.
    async fn request_token(&mut self) -> Result<Option<String>> {
        if self.timestamp.is_strong() {
            return Ok(Some(UNKNOWN.to_owned()));
        }
        if self.timestamp.newest().as_deref() == Some(UNKNOWN) {
            let fresh = self.show(GLOBAL_TOKEN).await?;
            self.timestamp.replace(UNKNOWN, &fresh);
        }
        Ok(self.timestamp.newest())
    }

    fn note(&mut self, sql: &str) {
        if !self.pending && !writes_nothing(sql) {
            self.pending = true;
            self.timestamp.begin_write();
        }
    }

    /// mysql_async does not request session tracking, so a commit's token takes a round trip.
    async fn record<T>(&mut self, rows: Result<Vec<T>>) -> Result<Output<T>> {
        let (affected_rows, last_insert_id) =
            (self.conn.affected_rows(), self.conn.last_insert_id());
        // A failed statement may have committed: a CALL, or a COMMIT whose outcome is unknown.
        if self.pending && (rows.is_err() || !self.in_transaction()) {
            let token = self.show(SESSION_TOKEN).await?;
            // A forged token from the future must not hide this one.
            match self.timestamp.later_than(&token) {
                Some(later) => {
                    let fresh = self.show(GLOBAL_TOKEN).await?;
                    self.timestamp.end_write(&later, &fresh);
                }
                None => self.timestamp.end_write("", &token),
            }
            self.pending = false;
            self.note_covered(token);
        }
        Ok(Output { rows: rows?, affected_rows, last_insert_id })
    }

    async fn show(&mut self, statement: &str) -> Result<String> {
        match self.conn.query_first(statement).await {
            Ok(token) => Ok(token.unwrap_or_default()),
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

fn hint(token: &str) -> String {
    format!("/* plimsoll: request_token={token} */ ")
}

fn writes_nothing(sql: &str) -> bool {
    let sql = sql.trim().trim_end_matches(';');
    let keyword = sql.split_whitespace().next().unwrap_or_default();
    let listed = ["SELECT", "ROLLBACK"].iter().any(|word| keyword.eq_ignore_ascii_case(word));
    listed && !sql.contains(';')
}
