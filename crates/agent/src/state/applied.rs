//! The last record that this member's server has applied.

use plimsoll_replication::ship::serve::AppliedPoint;
use tokio::sync::watch;

/// What is applied on this member's server.
#[derive(Clone)]
pub(crate) struct AppliedWatch(watch::Sender<AppliedPoint>);

impl Default for AppliedWatch {
    fn default() -> AppliedWatch {
        AppliedWatch(watch::Sender::new(None))
    }
}

impl AppliedWatch {
    pub fn set(&self, point: AppliedPoint) {
        self.0.send_if_modified(|now| {
            let changed = *now != point;
            *now = point;
            changed
        });
    }

    pub fn watch(&self) -> watch::Receiver<AppliedPoint> {
        self.0.subscribe()
    }

    pub fn now(&self) -> AppliedPoint {
        *self.0.borrow()
    }
}
