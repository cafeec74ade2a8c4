//! The binlog as a source's stream: its events become records, and a lost dump continues after the last one.

use bytes::Bytes;
use plimsoll_mysql::binlog::gap;
use plimsoll_mysql::tail::{AckSender, StartAt, Tail, Tailed};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use wal::{BinlogPosition, Body, SourceContext, Transaction};

use crate::engine::mysql::capture::filter::StoredFilter;
use crate::engine::mysql::capture::other_server::Repeats;
use crate::engine::mysql::capture::reader::{From, Reader};
use crate::engine::mysql::semi_sync::rollover;
use crate::source::SourceParts;
use crate::source::acknowledge::{Ack, Sending};
use crate::source::interface::{Connection, Stream};
use crate::state::{CurrentFile, Shared};

impl Stream for Tail {
    type Item = Tailed;

    async fn next(&mut self) -> Result<Tailed, Error> {
        Ok(Tail::next(self).await?)
    }

    fn try_next(&mut self) -> Result<Option<Tailed>, Error> {
        Ok(Tail::try_next(self)?)
    }

    fn position(&self) -> &BinlogPosition {
        Tail::position(self)
    }

    fn size(tailed: &Tailed) -> usize {
        match tailed {
            Tailed::Transaction(transaction, _) | Tailed::LastPiece(transaction, _) => {
                transaction.events.len()
            }
            Tailed::Piece(events) => events.len(),
            Tailed::FormatDescription { event, .. } => event.len(),
            Tailed::Heartbeat { .. } | Tailed::Rotated(_) => 0,
        }
    }
}

impl Ack for AckSender {
    fn acknowledge<'a>(&'a mut self, position: &'a BinlogPosition) -> Sending<'a> {
        Box::pin(async move { Ok(AckSender::acknowledge(self, position).await?) })
    }
}

/// One epoch's position in the binlog.
pub(crate) struct Dump {
    pub reader: Reader,
    /// Where a new connection would continue.
    pub from: From,
    /// The format description that applied when the epoch began.
    format_description: Bytes,
    shared: Shared,
    pub repeats: Option<Repeats>,
    pub filter: Option<StoredFilter>,
    /// The end of the last whole transaction.
    reached: BinlogPosition,
    /// The marker that this epoch begins with, until it is shipped.
    pub gap: Option<Transaction>,
}

/// An ordinary replica sends no ACKs.
pub(crate) fn connection(reader: &Reader, (tail, ack): (Tail, AckSender)) -> Connection<Tail> {
    (tail, reader.acknowledges.then(|| Box::new(ack) as Box<dyn Ack>))
}

/// The log's last transaction of the server that it follows.
pub(crate) fn last_transaction(
    parts: &SourceParts,
    context: Option<&SourceContext>,
) -> Result<Option<Transaction>, Error> {
    let Some((lsn, _)) = context.and_then(|context| context.last_transaction.as_ref()) else {
        return Ok(None);
    };
    let record = parts.log.reader().record_at(*lsn)?;
    Ok(record.and_then(|record| match record.body {
        // The binlog has no marker to compare it with.
        Body::Transaction(transaction) if gap::is_marker(&transaction) => None,
        Body::Transaction(transaction) | Body::ChunkEnd(transaction) => Some(transaction),
        _ => None,
    }))
}

impl Dump {
    pub fn new(shared: &Shared, reader: Reader, from: From, start: &wal::EpochStart) -> Dump {
        shared.ack_state().file = CurrentFile::new(&start.position.file);
        Dump {
            reader,
            from,
            format_description: start.format_description.clone(),
            shared: shared.clone(),
            repeats: None,
            filter: None,
            reached: start.position.clone(),
            gap: None,
        }
    }

    /// For a new connection, as a semi-synchronous replica or an ordinary one.
    pub fn next_connection(&mut self) -> (Reader, From) {
        self.reader.acknowledges = self.shared.acknowledges();
        (self.reader.clone(), self.from.clone())
    }

    pub fn must_reconnect(&self) -> bool {
        self.reader.acknowledges != self.shared.acknowledges()
    }

    pub fn connected(&self, tail: Result<&Tail, &Error>) {
        match tail {
            Ok(tail) => {
                tracing::info!(position = %tail.position(), "reading the binlog");
                self.reads_file(&tail.position().file);
            }
            Err(error) => {
                tracing::warn!(code = %error.code(), error = causes(error), "the binlog connection was lost; reconnecting");
            }
        }
    }

    /// Applying the backlog may have grown the binlog, with what the log has already (I17).
    pub fn drained(&mut self, position: &BinlogPosition) -> Body {
        self.from = From { start: StartAt::Position(position.clone()), known: None };
        Body::FormatDescription {
            position: position.clone(),
            event: self.format_description.clone(),
        }
    }

    pub fn record(&mut self, tailed: Tailed) -> Option<(Body, u64)> {
        if let Some(repeats) = &mut self.repeats {
            let is_repeated = repeats.includes(&tailed, &self.reached);
            if let Tailed::Transaction(one, _) | Tailed::LastPiece(one, _) = &tailed {
                self.reached.clone_from(&one.end);
            }
            if is_repeated {
                return None;
            }
        }
        let tailed = match &mut self.filter {
            Some(filter) => filter.apply(tailed)?,
            None => tailed,
        };
        match tailed {
            Tailed::Transaction(transaction, _) => {
                self.from = From::after(&transaction);
                Some((Body::Transaction(transaction), 1))
            }
            Tailed::Piece(events) => Some((Body::Chunk(events), 0)),
            Tailed::LastPiece(transaction, _) => {
                self.from = From::after(&transaction);
                Some((Body::ChunkEnd(transaction), 1))
            }
            Tailed::FormatDescription { position, event } => {
                self.from.pass_header(&position, &event);
                Some((Body::FormatDescription { position, event }, 0))
            }
            Tailed::Rotated(next) => {
                self.reads_file(&next.file);
                None
            }
            Tailed::Heartbeat { .. } => None,
        }
    }

    /// Tells the guard which binlog file is read, and warns before its number rolls over.
    fn reads_file(&self, file: &str) {
        self.shared.ack_state().file.rotate(file, self.reader.acknowledges);
        if let Some(rotations_left) = rollover::rotations_left(file)
            && !self.reader.server.connection.external
        {
            tracing::warn!(code = %Code::ROLLOVER_NEAR, file, rotations_left, "semi-sync will stop waiting when the binlog file number gains a digit");
        }
    }
}
