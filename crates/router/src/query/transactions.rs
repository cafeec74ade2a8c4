//! Transactions that go on over several requests: each holds a connection, until it ends or is idle for too long.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mysql_async::Conn;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::Instant;

use super::Error;
use crate::fleet::{Admission, Reading, Target};
use crate::mutex::lock;

/// Where a transaction lives.
pub enum Location {
    /// It may write.
    Source(Target),
    /// It only reads, perhaps at a replica.
    Reader(Reading),
}

/// An open transaction. Dropped, it is rolled back.
pub struct Open {
    pub conn: Conn,
    pub location: Location,
    /// A switchover gives the transaction a moment to end.
    pub admission: Admission,
    used: Instant,
}

impl Open {
    /// `conn` has just begun it.
    pub fn new(mut conn: Conn, location: Location, admission: Admission) -> Open {
        conn.reset_connection(true);
        Open { conn, location, admission, used: Instant::now() }
    }

    pub fn target(&self) -> &Target {
        match &self.location {
            Location::Source(target) => target,
            Location::Reader(reading) => &reading.target,
        }
    }
}

/// A request's exclusive access to a transaction. Empty once that has ended.
pub type Locked = OwnedMutexGuard<Option<Open>>;

/// The open transactions of this router.
pub struct Transactions {
    open: Mutex<HashMap<String, Arc<AsyncMutex<Option<Open>>>>>,
    most: usize,
    idle: Duration,
}

impl Transactions {
    /// At most `most`, each idle for at most `idle`.
    pub fn new(most: usize, idle: Duration) -> Transactions {
        Transactions { open: Mutex::default(), most, idle }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Arc<AsyncMutex<Option<Open>>>>> {
        lock(&self.open)
    }

    /// Fails if the limit of open transactions is reached.
    pub fn room(&self) -> Result<(), Error> {
        let most = self.most;
        if self.all().len() < most { Ok(()) } else { Err(Error::TooManyTransactions { most }) }
    }

    /// Registers a transaction under an unguessable id. At the limit it is rolled back instead.
    pub fn add(&self, open: Open) -> Result<String, Error> {
        self.room()?;
        let name = format!("{:032x}", rand::random::<u128>());
        self.all().insert(name.clone(), Arc::new(AsyncMutex::new(Some(open))));
        Ok(name)
    }

    /// Locks a transaction for one request. Fails if another request has it.
    pub fn acquire(&self, name: &str) -> Result<Locked, Error> {
        let none = || Error::NoTransaction(name.chars().take(64).collect());
        let found = self.all().get(name).cloned().ok_or_else(none)?;
        let mut locked = found.try_lock_owned().map_err(|_| Error::TransactionBusy)?;
        let open = locked.as_mut().ok_or_else(none)?;
        open.used = Instant::now();
        Ok(locked)
    }

    /// Unregisters a transaction. Dropping the result rolls it back, unless it has ended.
    pub fn remove(&self, name: &str, locked: &mut Locked) -> Option<Open> {
        self.all().remove(name);
        locked.take()
    }

    /// Rolls back those that are idle for too long.
    pub fn expire(&self) {
        let now = Instant::now();
        self.all().retain(|_, locked| match locked.try_lock() {
            Ok(open) => open.as_ref().is_some_and(|open| now - open.used < self.idle),
            // A request is under way.
            Err(_) => true,
        });
    }
}
