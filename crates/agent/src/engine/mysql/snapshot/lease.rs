//! The agent's side of `plimsoll verify`: a lease, and what is held under it.
//!
//! Only one verification runs at a time. Its resources (a paused applier, a session with its snapshot) are released
//! when the lease ends. Each request renews the lease, so a killed subcommand leaves nothing behind.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_mysql_backend::verify::Reading;
use plimsoll_node::Error;
use plimsoll_node::explain::Code;
use tokio::time::Instant;

use crate::replica::pause::Hold;

/// Everything is released after this long without a request.
const LEASE: Duration = Duration::from_secs(15);

/// The verification that is under way here, if one is.
#[derive(Clone, Default)]
pub(crate) struct Verifications(Arc<Mutex<Option<Active>>>);

struct Active {
    id: String,
    until: Instant,
    reading: Slot,
}

/// The open snapshot. It is taken out while it is read, so an interrupted request leaves none.
pub(crate) type Slot = Arc<tokio::sync::Mutex<Option<Reading>>>;

impl Verifications {
    /// Begins or continues the verification `id`, and renews its lease.
    pub fn begin(&self, id: &str, member: &str, hold: &Hold) -> Result<Slot, Error> {
        let mut active = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        match active.as_mut().filter(|active| active.until > now) {
            Some(found) if found.id == id => {
                found.until = now + LEASE;
                return Ok(found.reading.clone());
            }
            Some(_) => {
                let (member, seconds) = (member.to_owned(), LEASE.as_secs());
                return Err(Error::retry(
                    Code::VERIFY_BUSY,
                    format!(
                        "another verification or a hold is running at {member}; it expires within {seconds} s of its last request"
                    ),
                ));
            }
            None => {}
        }
        hold.release();
        let reading = Slot::default();
        *active = Some(Active { id: id.to_owned(), until: now + LEASE, reading: reading.clone() });
        tokio::spawn(watch(self.clone(), id.to_owned(), hold.clone()));
        Ok(reading)
    }

    /// Renews the lease.
    pub fn renew(&self, id: &str, member: &str) -> Result<Slot, Error> {
        self.renew_and(id, member, || {})
    }

    /// Renews the lease and changes what is held under it. Expiry takes the same lock, so no change can follow it.
    pub fn renew_and(&self, id: &str, member: &str, change: impl FnOnce()) -> Result<Slot, Error> {
        let mut active = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        match active.as_mut().filter(|active| active.id == id && active.until > now) {
            Some(found) => {
                found.until = now + LEASE;
                change();
                Ok(found.reading.clone())
            }
            None => Err(Error::retry(
                Code::VERIFY_LEASE_OVER,
                format!(
                    "{member} has no such verification: its lease has expired, or its agent was restarted"
                ),
            )),
        }
    }

    /// Releases everything that is held.
    pub fn end(&self, id: &str, hold: &Hold) {
        let mut active = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if active.take_if(|active| active.id == id).is_some() {
            hold.release();
        }
    }

    /// Ends any running verification, because its resources belong to a role that has ended.
    pub fn end_all(&self, hold: &Hold) {
        let mut active = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *active = None;
        hold.release();
    }

    /// Returns within a second of the end of the verification `id`.
    pub async fn ended(&self, id: &str) {
        while self.until(id).is_some() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// When the lease of `id` ends; `None` once it is gone.
    fn until(&self, id: &str) -> Option<Instant> {
        let active = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        active.as_ref().filter(|active| active.id == id).map(|active| active.until)
    }
}

/// Ends the verification when its lease does.
async fn watch(verifications: Verifications, id: String, hold: Hold) {
    while let Some(until) = verifications.until(&id) {
        if until <= Instant::now() {
            tracing::warn!(code = %Code::VERIFY_LEASE_OVER, id, "a verification's lease has expired; releasing its applier pause and snapshot");
            verifications.end(&id, &hold);
            return;
        }
        tokio::time::sleep_until(until).await;
    }
}

#[cfg(test)]
mod tests {
    use wal::Lsn;

    use super::*;

    #[tokio::test]
    async fn a_lease_that_is_not_renewed_gives_everything_back() {
        let (verifications, hold) = (Verifications::default(), Hold::default());
        let slot = verifications.begin("a", "s2", &hold).unwrap();
        hold.up_to(Lsn::FIRST);
        assert!(
            matches!(verifications.begin("b", "s2", &hold), Err(error) if error.code() == Code::VERIFY_BUSY)
        );
        let first = verifications.until("a").unwrap();
        verifications.renew("a", "s2").unwrap();
        assert!(verifications.until("a").unwrap() > first);
        verifications.begin("a", "s2", &hold).unwrap();
        assert_eq!(hold.allow(None, Lsn::new(9)), Some(Lsn::FIRST), "still held");
        verifications.0.lock().unwrap().as_mut().unwrap().until = Instant::now();
        assert!(
            matches!(verifications.renew("a", "s2"), Err(error) if error.code() == Code::VERIFY_LEASE_OVER)
        );
        watch(verifications.clone(), "a".to_owned(), hold.clone()).await;
        assert_eq!(hold.allow(None, Lsn::new(9)), Lsn::new(9), "let go");
        assert_eq!(Arc::strong_count(&slot), 1, "the snapshot is dropped");
        verifications.begin("b", "s2", &hold).unwrap();
        verifications.end("a", &hold);
        verifications.renew("b", "s2").unwrap();
    }

    #[tokio::test]
    async fn nothing_is_held_after_the_lease_ends() {
        let (verifications, hold) = (Verifications::default(), Hold::default());
        verifications.begin("a", "s2", &hold).unwrap();
        // The subcommand gives up while its request is being carried out.
        verifications.end("a", &hold);
        let late = verifications.renew_and("a", "s2", || hold.here());
        assert!(matches!(&late, Err(error) if error.code() == Code::VERIFY_LEASE_OVER));
        assert_eq!(hold.allow(None, Lsn::new(9)), Lsn::new(9), "not held");
        verifications.begin("b", "s2", &hold).unwrap();
        verifications.renew_and("b", "s2", || hold.here()).unwrap();
        assert!(verifications.renew_and("a", "s2", || hold.release()).is_err());
        assert_eq!(hold.allow(None, Lsn::new(9)), None, "held for the other");
        verifications.end_all(&hold);
        assert_eq!(hold.allow(None, Lsn::new(9)), Lsn::new(9));
    }
}
