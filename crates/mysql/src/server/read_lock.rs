//! A request for the global read lock that stays queued at the server when this process ends.
//!
//! A server abandons a lock wait when it finds the client's socket closed, but considers a socket with unread bytes
//! open. So a ping is sent right after the request. The SQL driver cannot send two commands at once.

use mysql_common::constants::{CapabilityFlags, Command};
use plimsoll_node::config::ServerConfig;

use super::session_state;
use crate::protocol::Error;
use crate::protocol::login::{Connection, LoginOptions};

/// In one packet, so that the server also runs the second statement without us.
const LOCK: [&str; 2] = ["FLUSH LOCAL TABLES WITH READ LOCK", "SET GLOBAL read_only=1"];
const DOING: &str = "taking the global read lock";

/// A connection that does nothing else. Closing it releases a lock that was granted.
pub struct ReadLock(Connection);

impl ReadLock {
    /// Logs in and sends the request. While it is queued, no write statement starts.
    pub async fn request(server: &ServerConfig) -> Result<ReadLock, Error> {
        let mut manner = LoginOptions::default();
        manner.capabilities |=
            CapabilityFlags::CLIENT_MULTI_STATEMENTS | CapabilityFlags::CLIENT_MULTI_RESULTS;
        let mut lock = ReadLock(Connection::connect(server, &manner).await?);
        // COMMIT ends a transaction that `init_connect` has left open.
        for statement in [&session_state::variables(), "COMMIT"] {
            lock.send(statement).await?;
            lock.0.expect_ok().await?;
        }
        lock.send(&LOCK.join(";")).await?;
        lock.0.command(DOING, &[Command::COM_PING as u8]).await?;
        Ok(lock)
    }

    /// The connection id.
    pub fn id(&self) -> u32 {
        self.0.greeting.session
    }

    /// Waits until the lock is granted and the server is read-only.
    ///
    /// # Errors
    /// The server has refused, or the session was killed.
    pub async fn granted(mut self) -> Result<ReadLock, Error> {
        for _ in LOCK {
            self.0.expect_ok().await?;
        }
        // The answer to the ping begins a new sequence.
        self.0.packets.sequence = 1;
        self.0.expect_ok().await?;
        Ok(self)
    }

    /// Releases the lock. The server stays read-only.
    ///
    /// # Errors
    /// The connection is lost, and the lock with it.
    pub async fn release(mut self) -> Result<(), Error> {
        self.send("UNLOCK TABLES").await?;
        self.0.expect_ok().await?;
        self.0.command(DOING, &[Command::COM_QUIT as u8]).await
    }

    async fn send(&mut self, sql: &str) -> Result<(), Error> {
        self.0.command(DOING, &[&[Command::COM_QUERY as u8], sql.as_bytes()].concat()).await
    }
}
