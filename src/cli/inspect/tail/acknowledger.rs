//! Stores a consumer's position on a thread of its own, so that no line waits for an fsync or for the coordinator.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::agents::Agent;
use super::{WITHIN, stdout};
use crate::cluster::ConsumerName;
use crate::terminal::output::note;

/// Each acknowledgement is a write to the coordinator's store.
const ACK_EVERY: Duration = Duration::from_millis(100);
/// While the stored position lags, the interval between reports that the consumer runs.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(60);

/// Dropping it makes a last attempt.
pub(super) struct Acknowledger {
    owed: Arc<Mutex<Option<String>>>,
    stored: Arc<Mutex<Option<String>>>,
    /// Until when the last attempt is repeated.
    insists: Arc<OnceLock<Instant>>,
    running: Option<(SyncSender<()>, JoinHandle<io::Result<()>>)>,
}

impl Acknowledger {
    /// `label` begins its messages.
    pub fn start(
        agents: Vec<Agent>,
        consumer: ConsumerName,
        label: String,
    ) -> io::Result<Acknowledger> {
        let (owed, (wake, woken)) = (Arc::default(), sync_channel(1));
        let stored = Arc::default();
        let worker = Worker {
            agents,
            consumer,
            label,
            owed: Arc::clone(&owed),
            stored: Arc::clone(&stored),
            failures: 0,
        };
        let insists = Arc::<OnceLock<Instant>>::default();
        let deadline = Arc::clone(&insists);
        let thread = std::thread::Builder::new().spawn(move || worker.run(&woken, &deadline))?;
        Ok(Acknowledger { owed, stored, insists, running: Some((wake, thread)) })
    }

    /// Reports that the consumer runs, and has the lines up to `token`.
    ///
    /// # Errors
    /// Standard output could not be synced.
    pub fn report(&mut self, token: Option<String>) -> io::Result<()> {
        if token.is_some() {
            *self.owed.lock().unwrap_or_else(PoisonError::into_inner) = token;
        }
        match &self.running {
            Some((_, thread)) if thread.is_finished() => self.finish(),
            // It may have been woken already.
            Some((wake, _)) => {
                let _ = wake.try_send(());
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// The newest position that is stored, once.
    pub fn take_stored(&self) -> Option<String> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// As [`Acknowledger::report`], and waits until the last position is stored.
    pub fn settle(&mut self, token: Option<String>) -> io::Result<()> {
        self.insists.get_or_init(|| Instant::now() + WITHIN);
        self.report(token)?;
        self.finish()
    }

    fn finish(&mut self) -> io::Result<()> {
        let Some((wake, thread)) = self.running.take() else { return Ok(()) };
        drop(wake);
        thread
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the acknowledging thread has failed")))
    }
}

impl Drop for Acknowledger {
    fn drop(&mut self) {
        // The command is ending with another error, and the lines will repeat.
        let _ = self.finish();
    }
}

struct Worker {
    agents: Vec<Agent>,
    consumer: ConsumerName,
    label: String,
    owed: Arc<Mutex<Option<String>>>,
    stored: Arc<Mutex<Option<String>>>,
    /// In a row.
    failures: usize,
}

impl Worker {
    fn run(mut self, woken: &Receiver<()>, deadline: &OnceLock<Instant>) -> io::Result<()> {
        let (mut unstored, mut sent_at) = (None, Instant::now());
        loop {
            let woken =
                woken.recv_timeout(if unstored.is_some() { ACK_EVERY } else { Duration::MAX });
            let newer = self.owed.lock().unwrap_or_else(PoisonError::into_inner).take();
            if newer.is_some() {
                stdout::sync()?;
                unstored = newer;
            }
            if unstored.is_some() || sent_at.elapsed() >= KEEP_ALIVE_EVERY {
                sent_at = Instant::now();
                let is_stored = self.send(unstored.as_deref());
                if let Some(token) = unstored.take_if(|_| is_stored) {
                    *self.stored.lock().unwrap_or_else(PoisonError::into_inner) = Some(token);
                }
            }
            if woken == Err(RecvTimeoutError::Disconnected) {
                let Some(deadline) = unstored.as_ref().and(deadline.get()) else { return Ok(()) };
                if *deadline < Instant::now() {
                    let text = "the position could not be stored, so the next run repeats lines";
                    return Err(io::Error::other(text));
                }
            }
            std::thread::sleep(ACK_EVERY);
        }
    }

    fn send(&mut self, token: Option<&str>) -> bool {
        let Some(agent) = self.agents.first() else { return true };
        let Err(end) = agent.acknowledge(&self.consumer, token) else {
            self.failures = 0;
            return true;
        };
        self.failures += 1;
        if self.failures == self.agents.len() {
            let why = agent.failure(&format!("cannot acknowledge: {}", end.text()));
            note(format!("plimsoll tail: {}{why}; trying again", self.label));
        }
        self.agents.rotate_left(1);
        false
    }
}
