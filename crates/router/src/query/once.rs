//! Idempotent writes: the response is stored in the same server transaction as the write.
//!
//! `plimsoll.requests` holds a row for each Idempotency-Key. It is replicated with the data, so a retry finds it at
//! any later source, and its unique key serializes concurrent requests. A write that was rolled back leaves no row,
//! and runs again.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::Error;
use super::request::Key;

/// An answer is written to the binlog, and kept for a day: enough for the rows of a RETURNING.
pub const ANSWER_MAX: usize = 1 << 20;
/// The row is there already.
const DUPLICATE: u16 = 1062;
/// Lock wait timeout.
const LOCK_WAIT: u16 = 1205;
/// Rows removed by one statement: a short transaction.
const REMOVED_AT_ONCE: usize = 1000;

/// What is known of a key.
#[derive(Debug, PartialEq, Eq)]
pub enum Claim {
    /// The key is new. This request has claimed it, and its transaction is open.
    Ours,
    /// The stored response.
    Answered(Vec<u8>),
}

/// Begins a transaction that first inserts the key's row, or returns the stored response.
pub async fn claim(conn: &mut Conn, key: &Key) -> Result<Claim, Error> {
    // However this ends before it is committed, it is rolled back.
    conn.reset_connection(true);
    loop {
        conn.query_drop("START TRANSACTION").await.map_err(Error::driver)?;
        match note(conn, key).await {
            Ok(()) => return Ok(Claim::Ours),
            Err(Error::Server { number: DUPLICATE, .. }) => {}
            Err(error) => return Err(error),
        }
        conn.query_drop("ROLLBACK").await.map_err(Error::driver)?;
        // `None` if the row has expired meanwhile.
        if let Some(answer) = answered(conn, key).await? {
            return Ok(Claim::Answered(answer));
        }
    }
}

/// Adds the key's row to the open transaction.
///
/// # Errors
/// [`Error::KeyBusy`]; the server's, `DUPLICATE` among them.
pub async fn note(conn: &mut Conn, key: &Key) -> Result<(), Error> {
    let sql = "INSERT INTO plimsoll.requests (id, digest, answer) VALUES (?, ?, '{}')";
    conn.exec_drop(sql, (&key.id, &key.digest)).await.map_err(busy)
}

/// The response that was stored under the key. Waits for a transaction that is about to store one.
pub async fn answered(conn: &mut Conn, key: &Key) -> Result<Option<Vec<u8>>, Error> {
    let sql = "SELECT digest, answer FROM plimsoll.requests WHERE id = ? LOCK IN SHARE MODE";
    let found: Option<(Vec<u8>, Vec<u8>)> = conn.exec_first(sql, (&key.id,)).await.map_err(busy)?;
    match found {
        Some((digest, _)) if digest != key.digest => Err(Error::KeyReused),
        found => Ok(found.map(|(_, answer)| answer)),
    }
}

/// Stores the answer and commits.
///
/// # Errors
/// The server's. After [`Error::Connection`] it may be committed or not: claim the key again.
pub async fn commit(conn: &mut Conn, key: &Key, answer: &[u8]) -> Result<(), Error> {
    let sql = "UPDATE plimsoll.requests SET answer = ? WHERE id = ?";
    conn.exec_drop(sql, (answer, &key.id)).await.map_err(Error::driver)?;
    conn.query_drop("COMMIT").await.map_err(Error::driver)
}

/// Deletes the responses that are older than `seconds`.
pub async fn forget(conn: &mut Conn, seconds: u64) -> Result<(), Error> {
    let sql = format!(
        "DELETE FROM plimsoll.requests WHERE made < NOW() - INTERVAL {seconds} SECOND LIMIT {REMOVED_AT_ONCE}"
    );
    loop {
        conn.query_drop(&sql).await.map_err(Error::driver)?;
        if conn.affected_rows() < REMOVED_AT_ONCE as u64 {
            return Ok(());
        }
    }
}

fn busy(error: mysql_async::Error) -> Error {
    match Error::driver(error) {
        Error::Server { number: LOCK_WAIT, .. } => Error::KeyBusy,
        error => error,
    }
}
