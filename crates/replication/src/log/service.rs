//! The thread that owns the log: writes the queued frames, fsyncs once, and publishes its progress.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use plimsoll_node::cluster::Shipper;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use wal::{Log, LogPoint, Lsn};

use super::gate::Gate;
use super::handle::{LogHandle, LogState, Progress, Request};
use super::{Error, PromiseFile, Refusal};

/// The capacity of the request queue. Each request holds at most one message's frames, whose size the shipper's window
/// bounds. While the queue is full, the network connections are not read.
const QUEUE: usize = 128;

/// Requests written before one fsync: bounds how long the first of them waits for the last.
const GROUP: usize = 256;

/// The log's thread.
pub struct LogService {
    pub(super) log: Log,
    pub(super) gate: Gate,
    promise: PromiseFile,
    pub(super) history: Arc<[LogPoint]>,
    requests: mpsc::Receiver<Request>,
    progress: watch::Sender<Progress>,
    visible: watch::Sender<Option<Lsn>>,
    written: watch::Sender<Option<Lsn>>,
    promised: watch::Sender<Option<Shipper>>,
    pub(super) no_room: bool,
    fsync_seconds: metrics::Histogram,
    last_fsync: Duration,
}

impl LogService {
    /// Starts the thread over an opened `log` in `folder`. The join handle gives the error that ended
    /// it, or `Ok` once every [`LogHandle`] is gone.
    ///
    /// # Errors
    /// The stored promise is corrupt, or the thread cannot be spawned.
    pub fn start(
        folder: &Path,
        log: Log,
    ) -> Result<(LogHandle, JoinHandle<Result<(), Error>>), Error> {
        let failed = |source| Error::Thread { path: folder.to_owned(), source };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let (handle, mut service) = LogService::new(folder, log, runtime.handle())?;
        let thread = std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || {
                // Spawned as a task, because waking the future of `block_on` itself costs a system call.
                let running = runtime.spawn(async move { service.run().await });
                runtime.block_on(running).unwrap_or(Err(Error::Stopped))
            })
            .map_err(failed)?;
        Ok((handle, thread))
    }

    /// Creates the service without a thread. The caller runs [`LogService::run`] on `runtime`.
    pub fn new(
        folder: &Path,
        log: Log,
        runtime: &Handle,
    ) -> Result<(LogHandle, LogService), Error> {
        let promise = PromiseFile::new(log.disk(), folder);
        let gate = Gate::new(promise.load()?);
        let (sender, requests) = mpsc::channel(QUEUE);
        let (progress, watched) = watch::channel(Progress::default());
        let (visible, seen) = watch::channel(None);
        let (written, told) = watch::channel(None);
        let promised = watch::Sender::new(None);
        let handle = LogHandle {
            promised: promised.subscribe(),
            requests: sender,
            progress: watched,
            visible: seen,
            written: told,
            runtime: runtime.clone(),
            reader: log.reader(),
            recompressor: log.recompressor(),
            remover: log.remover(),
            incarnation: log.incarnation(),
            cluster: log.cluster(),
        };
        let mut service = LogService {
            history: log.epochs().into(),
            log,
            gate,
            promise,
            requests,
            progress,
            visible,
            written,
            promised,
            no_room: false,
            fsync_seconds: metrics::histogram!(plimsoll_node::metrics::LOG_FSYNC),
            last_fsync: Duration::ZERO,
        };
        service.publish();
        Ok((handle, service))
    }

    /// Writes and fsyncs block the thread on purpose: its other tasks wait for them anyway.
    pub async fn run(&mut self) -> Result<(), Error> {
        while let Some(first) = self.requests.recv().await {
            self.handle(first)?;
            for _ in 1..GROUP {
                match self.requests.try_recv() {
                    Ok(request) => self.handle(request)?,
                    Err(_) => break,
                }
            }
            // A replica's server may execute it while the disk writes.
            replace(&self.written, self.log.tail().map(|tail| tail.lsn));
            self.flush()?;
            self.publish();
            // Let this thread's connections run, so that a promise does not wait for a busy shipper's frames.
            if !self.requests.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        self.flush()
    }

    fn handle(&mut self, request: Request) -> Result<(), Error> {
        match request {
            Request::Append(append) => {
                if let Err(refusal) = self.append(&append)? {
                    // A full channel already holds a refusal: the shipper learns of that one.
                    let _ = append.refusals.try_send(refusal);
                }
            }
            Request::Promise(shipper, reply) => {
                let answer = self.answer_promise(shipper)?;
                let _ = reply.send(answer);
            }
            Request::LogState(reply) => {
                self.flush()?;
                self.publish();
                let _ = reply.send(self.current_state());
            }
            Request::Cut(shipper, keep, reply) => {
                let answer = self.cut_for(shipper, keep)?;
                let _ = reply.send(answer);
            }
            Request::Begin(shipper, beginning, reply) => {
                let answer = self.begin(shipper, *beginning)?;
                let _ = reply.send(answer);
            }
            Request::Damage(segment, reply) => {
                let _ = reply.send(self.log.damage(&segment)?);
            }
            Request::Fix(repaired, reply) => {
                let _ = reply.send(self.log.publish(*repaired)?);
            }
        }
        Ok(())
    }

    fn answer_promise(&mut self, shipper: Shipper) -> Result<Result<LogState, Refusal>, Error> {
        if let Err(refusal) = self.gate.may_promise(shipper) {
            return Ok(Err(refusal));
        }
        if self.gate.promised() != Some(shipper) {
            match self.make_promise(shipper) {
                Err(Error::Refused(refusal)) => return Ok(Err(self.no_room(refusal))),
                made => made?,
            }
        }
        self.flush()?;
        self.publish();
        Ok(Ok(self.current_state()))
    }

    /// The promise is durable before it takes effect. Earlier writes are flushed and published first, so that the
    /// answer includes them, and no later fsync can add to what the old shipper may count (I5).
    pub(super) fn make_promise(&mut self, shipper: Shipper) -> Result<(), Error> {
        self.flush()?;
        self.promise.store(shipper)?;
        self.gate.promise(shipper);
        self.publish();
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.log.flushed() != self.log.tail() {
            let start = Instant::now();
            self.log.sync()?;
            self.last_fsync = start.elapsed();
            self.fsync_seconds.record(self.last_fsync);
        }
        self.gate.flushed(self.log.flushed());
        Ok(())
    }

    pub(super) fn note_end(&mut self) {
        // Only the last entry changes, except at an epoch's start or a truncation.
        let unchanged = match (self.history.last(), self.log.tail()) {
            (Some(last), Some(tail)) => last.epoch == tail.epoch && last.lsn <= tail.lsn,
            (last, tail) => last.is_none() && tail.is_none(),
        };
        match (Arc::get_mut(&mut self.history), self.log.tail()) {
            (Some([.., last]), Some(tail)) if unchanged => *last = tail,
            _ => self.history = self.log.epochs().into(),
        }
    }

    fn current_state(&self) -> LogState {
        LogState {
            tail: self.log.flushed(),
            epochs: self.history.to_vec(),
            chain: self.log.chain(),
            last_timestamp: self.log.last_timestamp(),
            context: self.log.context(),
        }
    }

    fn publish(&mut self) {
        let flushed = self.log.flushed();
        let now = Progress {
            promised: self.gate.promised(),
            written: self.log.tail(),
            flushed,
            fsync: self.last_fsync,
            reportable: self.gate.reportable(flushed),
            visible: self.gate.visible(),
            no_room: self.no_room,
        };
        let visible = now.visible;
        replace(&self.progress, now);
        replace(&self.visible, visible);
        replace(&self.promised, self.gate.promised());
    }
}

/// Wakes the receivers only if the value has changed.
fn replace<T: PartialEq>(watched: &watch::Sender<T>, now: T) {
    watched.send_if_modified(|known| {
        let changed = *known != now;
        *known = now;
        changed
    });
}
