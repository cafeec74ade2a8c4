//! A process that has a twentieth of the time for whatever it does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use plimsoll_driver::{Signal, send};

const STOPPED: Duration = Duration::from_millis(19);
const RUNS: Duration = Duration::from_millis(1);

/// A process that is stopped most of the time, until this is dropped.
pub struct Slowed {
    pid: u32,
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Slowed {
    pub fn start(pid: u32) -> Slowed {
        let over = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&over);
        let thread = spawn(move || {
            while !seen.load(Ordering::Relaxed) && send(pid, Signal::Stop).is_ok() {
                sleep(STOPPED);
                drop(send(pid, Signal::Continue));
                sleep(RUNS);
            }
        });
        Slowed { pid, over, thread: Some(thread) }
    }

    pub fn end(self) {
        drop(self);
    }
}

impl Drop for Slowed {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
        drop(send(self.pid, Signal::Continue));
    }
}
