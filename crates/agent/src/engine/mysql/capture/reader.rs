//! Opens a binlog dump (a `Tail`) where the log ends, and verifies that the binlog continues from there (I17).

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_mysql::binlog::{FormatDescription, GtidSet};
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql::tail::{self, AckSender, DumpRefusal, StartAt, Tail, TailOptions, Tailed};
use plimsoll_mysql_backend::apply::Obstacle;
use plimsoll_node::Error;
use plimsoll_node::config::{AgentServer, StartAt as ConfiguredStart};
use plimsoll_replication::log::LogHandle;
use uuid::Uuid;
use wal::{BinlogPosition, SourceContext, Transaction};

use super::purge::{Refusal, ShippedLog};
use super::resume::{Known, Resume, file_start};
use crate::error;

/// The timeout for rereading the last logged transaction, or a chunk of it.
const VERIFY: Duration = Duration::from_secs(60);

/// A server opens its binlog at a position within milliseconds.
const ANSWER_BEGINS: Duration = Duration::from_secs(1);

/// Longer than the shortest heartbeat period that servers accept.
const END_SAID_WITHIN: Duration = Duration::from_millis(100);

/// The most that is read of a former source's binlog beyond the log (I14). That is enough for transactions in flight
/// to the quorum; an hour of writes without a quorum needs a backup.
const REST_MAX: usize = 64 << 20;

/// Where a dump starts, and what must come first.
#[derive(Debug, Clone)]
pub(crate) struct From {
    pub start: StartAt,
    /// The transaction or file header that comes first must be this one; it is in the log, and skipped.
    pub known: Option<Known>,
}

impl From {
    /// After `last`.
    pub fn after(last: &Transaction) -> From {
        let known = Known::of(last);
        From { start: StartAt::Position(last.start.clone()), known: Some(known) }
    }

    /// At the end of a log whose last transaction is `last`.
    pub fn log_end(context: &SourceContext, last: &Transaction) -> From {
        let (start, known) = Known::at_log_end(context, last);
        From { start: StartAt::Position(start), known: Some(known) }
    }

    /// Moves on to `end`, in the header of the file with this format description.
    pub fn pass_header(&mut self, end: &BinlogPosition, format: &[u8]) {
        let gtid = self.known.take().and_then(|known| known.gtid);
        self.known = Some(Known { end: end.clone(), gtid, end_crc: crc_of(format), header: true });
        self.start = StartAt::Position(file_start(end));
    }
}

fn crc_of(event: &[u8]) -> u32 {
    event.last_chunk().map_or(0, |crc| u32::from_le_bytes(*crc))
}

/// The contents of a binlog after a position.
pub(crate) struct Rest {
    /// The raw format description that applies there.
    pub format: Bytes,
    /// In order, and complete unless there is an obstacle.
    pub transactions: Vec<Transaction>,
    /// Why reading stopped early.
    pub obstacle: Option<Obstacle>,
}

impl Rest {
    /// Whether the binlog has nothing after the position.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty() && self.obstacle.is_none()
    }
}

impl std::fmt::Display for Rest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some(first) = self.transactions.first() else { return f.write_str("a transaction") };
        match self.transactions.len() {
            1 => f.write_str("transaction ")?,
            count => write!(f, "{count} transactions from ")?,
        }
        match &first.gtid {
            Some(gtid) => write!(f, "{gtid}"),
            None => write!(f, "{}", first.start),
        }
    }
}

/// A server whose binlog continues where the log ends.
pub(crate) struct Proved {
    pub from: From,
    /// Where the log ends in this binlog.
    pub position: BinlogPosition,
    /// The raw format description that applies there.
    pub format_description: Bytes,
}

/// This agent's replica name at its server, unique to the log folder.
pub(crate) fn replica_uuid(log: &LogHandle) -> String {
    Uuid::from_bytes(*log.incarnation().bytes()).to_string()
}

/// How the agent reads this server's binlog.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    pub server: AgentServer,
    /// The server's identity, for errors.
    pub uuid: String,
    /// This agent's name there as a replica.
    pub replica_uuid: String,
    /// Whether COMMITs wait for our ACKs.
    pub acknowledges: bool,
    /// The server's `server_id`, if its address may lead to another at any time.
    pub sender: Option<u32>,
    /// The `server_id` in place of the configured one, once that one was found stuck.
    other_id: Option<u32>,
    /// Without it, a purged file is always an error.
    log: Option<ShippedLog>,
}

impl Reader {
    pub fn new(server: AgentServer, uuid: String, replica_uuid: String) -> Reader {
        Reader {
            server,
            uuid,
            replica_uuid,
            acknowledges: true,
            sender: None,
            other_id: None,
            log: None,
        }
    }

    /// Lets the reader skip purged binlog files whose transactions are all in this member's log.
    pub fn with_log(self, log: &LogHandle, data_dir: &Path) -> Reader {
        Reader { log: Some(ShippedLog::of(log, data_dir)), ..self }
    }

    /// Checks, as an ordinary replica, whether the binlog continues where the log ends.
    ///
    /// It must not connect as a semi-synchronous replica: both flavors take the position that such a replica requests
    /// as an ACK of everything before it ("let's assume this replica has already received all binlog events before"),
    /// and nothing of this epoch is committed yet (I3; seen on both).
    ///
    /// # Errors
    /// The server cannot be reached, or its binlog does not continue there.
    pub async fn prove(
        &mut self,
        session: &mut Session,
        resume: &Resume,
        end: Option<BinlogPosition>,
    ) -> Result<Proved, Error> {
        let mut from = match resume {
            Resume::After { from, known: Some(known), .. } => {
                From { start: StartAt::Position(from.clone()), known: Some(known.clone()) }
            }
            // Nothing was read yet of what a GTID start leaves out: it must be left out again.
            Resume::After { known: None, .. }
                if matches!(self.server.start, ConfiguredStart::Gtid(_)) =>
            {
                From { start: first(&self.server, session, end).await?, known: None }
            }
            Resume::After { from, known: None, .. } => {
                From { start: StartAt::Position(from.clone()), known: None }
            }
            Resume::First => From { start: first(&self.server, session, end).await?, known: None },
            Resume::At(end) => From { start: StartAt::Position(end.clone()), known: None },
        };
        let (tail, _) = match resume {
            Resume::After { .. } => self.connect_past_purged(&mut from, false).await?,
            Resume::First | Resume::At(_) => self.connect(&from, false).await?,
        };
        let position = match (resume, &from.start) {
            (Resume::After { end, .. } | Resume::At(end), _) => end.clone(),
            (Resume::First, StartAt::Position(position)) => position.clone(),
            (Resume::First, StartAt::Gtid(_)) => tail.position().clone(),
        };
        Ok(Proved { from, position, format_description: tail.format_description().clone() })
    }

    /// Connects as the semi-synchronous replica, if COMMITs wait for one. Call it only when everything before `from`
    /// is acknowledged: the server takes the connection as an ACK.
    ///
    /// # Errors
    /// As [`Reader::prove`].
    pub async fn open(&mut self, from: &From) -> Result<(Tail, AckSender), Error> {
        self.connect_past_purged(&mut from.clone(), self.acknowledges).await
    }

    /// Everything after `from`, read as an ordinary replica.
    ///
    /// # Errors
    /// As [`Reader::prove`].
    pub async fn rest(&mut self, from: &From) -> Result<Rest, Error> {
        // A heartbeat means that the server has nothing more.
        self.server.heartbeat = END_SAID_WITHIN;
        let (mut tail, _) = self.connect_past_purged(&mut from.clone(), false).await?;
        let format = tail.format_description().clone();
        let mut rest = Rest { format, transactions: Vec::new(), obstacle: None };
        let (mut pieces, mut bytes, mut upgraded) = (Vec::new(), 0, false);
        while rest.obstacle.is_none() {
            let next = match tail.next().await {
                // The server's recovery has rolled that transaction back, and has begun a new file.
                Err(torn) if torn.is_torn_file() => {
                    let start = StartAt::Position(next_file(tail.position()).ok_or(torn)?);
                    drop(tail);
                    tail = self.dump(&start, false).await?.0;
                    pieces.clear();
                    let event = tail.format_description().clone();
                    Tailed::FormatDescription { position: tail.position().clone(), event }
                }
                next => next?,
            };
            match next {
                Tailed::Heartbeat { .. } => break,
                // A server that died while it wrote a transaction never goes on with it.
                Tailed::Rotated(_) => pieces.clear(),
                Tailed::FormatDescription { event, .. } if rest.transactions.is_empty() => {
                    rest.format = event;
                }
                // An upgrade alone is nothing that has to be undone.
                Tailed::FormatDescription { event, .. } => {
                    upgraded |= !FormatDescription::same_layout(&rest.format, &event);
                }
                _ if upgraded => rest.obstacle = Some(Obstacle::TwoVersions),
                Tailed::Piece(events) => {
                    bytes += events.len();
                    pieces.push(events);
                }
                Tailed::Transaction(transaction, _) => {
                    bytes += transaction.events.len();
                    rest.transactions.push(transaction);
                }
                Tailed::LastPiece(mut transaction, _) => {
                    pieces.push(transaction.events);
                    transaction.events = pieces.concat().into();
                    pieces.clear();
                    rest.transactions.push(transaction);
                }
            }
            if bytes > REST_MAX {
                rest.obstacle = Some(Obstacle::TooMuch(REST_MAX >> 20));
            }
        }
        Ok(rest)
    }

    /// Where the first transaction that is not in `set` starts, or `end` if there is none before that.
    ///
    /// # Errors
    /// The server cannot be reached, or has purged such a transaction.
    pub async fn first_not_in(
        &self,
        set: GtidSet,
        end: &BinlogPosition,
    ) -> Result<BinlogPosition, Error> {
        let mut reader = self.clone();
        reader.server.heartbeat = END_SAID_WITHIN;
        let (mut tail, _) = reader.dump(&StartAt::Gtid(set), false).await?;
        loop {
            match tail.next().await? {
                Tailed::Transaction(first, _) | Tailed::LastPiece(first, _) => {
                    return Ok(first.start);
                }
                Tailed::Heartbeat { position } if position >= *end => return Ok(end.clone()),
                _ => {}
            }
        }
    }

    /// What was written after `end` since the binlog was undone up to there. `None` if nothing was, or the binlog was
    /// reset afterwards.
    ///
    /// # Errors
    /// As [`Reader::prove`].
    pub async fn since(&mut self, end: &BinlogPosition) -> Result<Option<Rest>, Error> {
        let from = From { start: StartAt::Position(end.clone()), known: None };
        let mut reader = Reader { log: None, ..self.clone() };
        match reader.rest(&from).await {
            Err(error) if error.cause().is_some_and(is_gone) => Ok(None),
            rest => rest.map(|rest| Some(rest).filter(|rest| !rest.is_empty())),
        }
    }

    /// As [`Reader::connect`]. If the file is purged and nothing unshipped went with it, moves `from` to
    /// the server's oldest file. As an ACK, that position covers no further transaction (I3).
    async fn connect_past_purged(
        &mut self,
        from: &mut From,
        semi_sync: bool,
    ) -> Result<(Tail, AckSender), Error> {
        let missing: tail::Error = match self.connect(from, semi_sync).await {
            Ok(connected) => return Ok(connected),
            Err(error) => error.into_cause()?,
        };
        if missing.refusal() != Some(DumpRefusal::FileMissing) {
            // The last logged transaction cannot be read again for the comparison; later ones can.
            let known = from.known.take_if(|_| missing.is_gtid_mode_mismatch()).ok_or(missing)?;
            from.start = StartAt::Position(known.end);
            return self.connect(from, semi_sync).await;
        }
        let (Some(log), StartAt::Position(wanted)) = (self.log.clone(), &from.start) else {
            return Err(self.refused(from, missing));
        };
        let oldest = StartAt::Position(BinlogPosition::new("", BinlogPosition::FIRST_OFFSET));
        let (mut tail, _) = self.dump(&oldest, false).await?;
        let oldest = file_start(tail.position());
        let purged = tail.previous_gtids().await?;
        drop(tail);
        // Purging only removes files from the front.
        let Some(purged) = purged.filter(|_| oldest > *wanted) else {
            return Err(self.refused(from, missing));
        };
        let last = from.known.as_ref().and_then(|known| known.gtid.clone());
        let evidence = log.evidence(&self.server.connection, &self.uuid, last).await?;
        match (evidence.allows(&purged), &from.known) {
            (Ok(()), _) => {}
            (Err(reset @ Refusal::Reset(_)), Some(known)) => {
                return Err(known.lost(&self.uuid, reset.to_string()));
            }
            (Err(refusal), _) => {
                let note = format!("the log ends in {:?}, and {refusal}", wanted.file);
                return Err(missing.with_note(&note).into());
            }
        }
        tracing::info!(from = %wanted, to = %oldest, "skipping purged binlog files that were shipped");
        *from = From { start: StartAt::Position(oldest), known: None };
        self.connect(from, semi_sync).await
    }

    /// Starts a dump and checks what `from` knows. A missing file is left to the caller to judge.
    async fn connect(&mut self, from: &From, semi_sync: bool) -> Result<(Tail, AckSender), Error> {
        let (mut tail, ack) = match self.dump(&from.start, semi_sync).await {
            Err(error)
                if error.cause().and_then(tail::Error::refusal)
                    != Some(DumpRefusal::FileMissing) =>
            {
                return Err(self.refused(from, error.into_cause()?));
            }
            dumped => dumped?,
        };
        let Some(known) = &from.known else { return Ok((tail, ack)) };
        match difference(&mut tail, known).await.map_err(|error| self.refused(from, error))? {
            Some(difference) => Err(known.lost(&self.uuid, difference)),
            None => Ok((tail, ack)),
        }
    }

    fn refused(&self, from: &From, error: tail::Error) -> Error {
        match from.known.as_ref().filter(|_| is_gone(&error)) {
            Some(known) => known.lost(&self.uuid, format!("the server says: {error}")),
            None => Error::from(error),
        }
    }

    /// Starts a dump at any position. The dump command has 32 bits for the offset, so a larger one is
    /// reached by reading the file from its start.
    async fn dump(&mut self, start: &StartAt, semi_sync: bool) -> Result<(Tail, AckSender), Error> {
        let far = match start {
            StartAt::Position(position) if u32::try_from(position.offset).is_err() => position,
            _ => return self.register(start, semi_sync).await,
        };
        let (mut tail, ack) = self.register(&StartAt::Position(file_start(far)), semi_sync).await?;
        match tail.skip_to(far).await? {
            true => Ok((tail, ack)),
            false => Err(tail::Error::OffsetTooLarge { offset: far.offset }.into()),
        }
    }

    /// Connects under the configured `server_id`. If the server does not begin to answer, uses another id from then
    /// on.
    ///
    /// MariaDB first ends the dump that an id had before, and waits for that. A dump that ended right
    /// after it had begun never ends there (10.11: its `Ack_receiver` overlooks a replica that came
    /// and went while it slept), until a semi-synchronous replica of another id comes.
    async fn register(
        &mut self,
        start: &StartAt,
        semi_sync: bool,
    ) -> Result<(Tail, AckSender), Error> {
        let mut connected =
            Box::pin(Tail::open_at(self.options(start, semi_sync), self.sender)).await;
        if is_stuck(&connected) && self.other_id.is_none() {
            let other = *self.other_id.insert(rand::random_range(1 << 31..=u32::MAX));
            tracing::info!(
                server_id = other,
                "the binlog dump does not start; trying another server_id"
            );
            connected = Box::pin(Tail::open_at(self.options(start, semi_sync), self.sender)).await;
        }
        if connected.as_ref().is_err_and(tail::Error::is_other_server) {
            return Err(error::restarted());
        }
        let (mut tail, ack) = connected?;
        tail.capture();
        Ok((tail, ack))
    }

    fn options(&self, start: &StartAt, semi_sync: bool) -> TailOptions {
        let server = &self.server;
        let (connection, start) = (server.connection.clone(), start.clone());
        let id = self.other_id.unwrap_or(server.server_id);
        let mut options = TailOptions::new(connection, id, &self.replica_uuid, start);
        options.semi_sync = semi_sync;
        options.heartbeat = server.heartbeat;
        options.silence = (server.heartbeat * 5).max(options.silence);
        options.max_transaction_bytes =
            usize::try_from(server.max_transaction_bytes).unwrap_or(usize::MAX);
        // A GTID is searched for through the whole file.
        if self.other_id.is_none() && matches!(options.start, StartAt::Position(_)) {
            options.find_start = ANSWER_BEGINS;
        }
        options
    }
}

fn next_file(position: &BinlogPosition) -> Option<BinlogPosition> {
    let (base, number) = position.file.rsplit_once('.')?;
    let file = format!("{base}.{:06}", number.parse::<u32>().ok()?.checked_add(1)?);
    Some(BinlogPosition::new(file, BinlogPosition::FIRST_OFFSET))
}

fn is_stuck<T>(connected: &Result<T, tail::Error>) -> bool {
    matches!(connected, Err(tail::Error::Deadline { after, .. }) if *after == ANSWER_BEGINS)
}

/// The server has no binlog at the position where the log ends.
fn is_gone(error: &tail::Error) -> bool {
    matches!(
        error.refusal(),
        Some(DumpRefusal::FileMissing | DumpRefusal::BeyondEnd | DumpRefusal::NotAnEvent)
    ) || matches!(error, tail::Error::OffsetTooLarge { .. })
}

/// Reads past what `known` describes; `Some` says how the binlog differs from it.
async fn difference(tail: &mut Tail, known: &Known) -> Result<Option<String>, tail::Error> {
    if known.header {
        let same =
            crc_of(tail.format_description()) == known.end_crc && tail.skip_to(&known.end).await?;
        return Ok((!same).then(|| "its binlog file of that name has different content".to_owned()));
    }
    Ok(match first_transaction(tail).await? {
        Some(found) => known.differs(&found),
        None => Some("its binlog ends before that position".to_owned()),
    })
}

/// The dump's first transaction; `None` if the server first reports that there is none, or stays silent too long.
async fn first_transaction(tail: &mut Tail) -> Result<Option<Transaction>, tail::Error> {
    loop {
        match tokio::time::timeout(VERIFY, tail.next()).await {
            Ok(tailed) => match tailed? {
                Tailed::Transaction(transaction, _) | Tailed::LastPiece(transaction, _) => {
                    return Ok(Some(transaction));
                }
                Tailed::Heartbeat { .. } => return Ok(None),
                Tailed::Piece(_) | Tailed::FormatDescription { .. } | Tailed::Rotated(_) => {}
            },
            Err(_) => return Ok(None),
        }
    }
}

/// Where the very first shipper of a cluster starts.
async fn first(
    server: &AgentServer,
    session: &mut Session,
    end: Option<BinlogPosition>,
) -> Result<StartAt, Error> {
    Ok(match &server.start {
        ConfiguredStart::Current => StartAt::Position(match end {
            Some(end) => end,
            None => server::binlog_end(session).await?,
        }),
        ConfiguredStart::Earliest => {
            let file = server::first_binlog_file(session).await?;
            StartAt::Position(BinlogPosition::new(file, BinlogPosition::FIRST_OFFSET))
        }
        ConfiguredStart::Position(position) => StartAt::Position(position.clone()),
        ConfiguredStart::Gtid(text) => StartAt::Gtid(text.parse().map_err(super::bad_start)?),
    })
}
