//! Asks routers to hold back their clients' writes for a switchover. `read_only` does not stop privileged accounts.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// Routers give open transactions one second. A running statement gets two more.
const PAUSE_WITHIN: Duration = Duration::from_secs(3);

/// Shared by the switchover and the connections of routers.
#[derive(Debug, Clone, Default)]
pub(crate) struct RouterPause {
    /// The number of the current pause, or 0.
    current: watch::Sender<u64>,
    replies: watch::Sender<Replies>,
}

#[derive(Debug, Default)]
struct Replies {
    pauses: u64,
    /// By the router's address: the last pause that it has seen, and whether its writes have ended.
    routers: BTreeMap<String, (u64, bool)>,
}

/// One router's connection. A pause does not wait for it after it is dropped.
pub(crate) struct PausedRouter {
    pause: RouterPause,
    address: String,
}

impl RouterPause {
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.current.subscribe()
    }

    pub fn router(&self, address: String) -> PausedRouter {
        PausedRouter { pause: self.clone(), address }
    }

    /// Returns when no router has a write in progress. A router that does not respond cannot prevent a switchover.
    ///
    /// # Errors
    /// Which router still has one. The pause lasts until [`RouterPause::end`] in either case.
    pub async fn begin(&self) -> Result<(), String> {
        self.replies.send_modify(|replies| replies.pauses += 1);
        let number = self.replies.borrow().pauses;
        self.current.send_replace(number);
        let mut replies = self.replies.subscribe();
        let idle = replies.wait_for(|all| all.routers.values().all(|one| *one == (number, true)));
        if timeout(PAUSE_WITHIN, idle).await.is_ok() {
            return Ok(());
        }
        match self.replies.borrow().routers.iter().find(|(_, one)| **one == (number, false)) {
            Some((address, _)) => Err(format!(
                "a statement that may write is still running through the router at {address}; \
                 find it with SHOW PROCESSLIST, and try again when it has ended"
            )),
            None => Ok(()),
        }
    }

    pub fn end(&self) {
        self.current.send_replace(0);
    }
}

impl PausedRouter {
    pub fn replied(&self, number: u64, idle: bool) {
        self.pause.replies.send_modify(|replies| {
            replies.routers.insert(self.address.clone(), (number, idle));
        });
    }
}

impl Drop for PausedRouter {
    fn drop(&mut self) {
        self.pause.replies.send_modify(|replies| {
            replies.routers.remove(&self.address);
        });
    }
}
