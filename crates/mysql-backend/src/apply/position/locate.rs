//! Finds the log record that a GTID set or a binlog position names.

use std::collections::BTreeMap;

use bytes::Bytes;
use plimsoll_mysql::binlog::GtidSet;
use plimsoll_mysql::server::Session;
use plimsoll_node::cluster::MemberName;
use wal::{
    BinlogPosition, Body, ClusterId, Epoch, Gtid, LogReader, Lsn, Record, SourceContext, Timestamp,
    TransactionClass,
};

use super::checkpoint;
use super::history;
use crate::apply::plan::changes;
use crate::apply::plan::packet::PacketLimit;
use crate::apply::{At, Error, Format};
use crate::port_files::parse_file_name;

/// A server's position in the log: the last record that it has, and the XA transactions prepared by then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Position {
    pub lsn: Lsn,
    timestamp: Timestamp,
    parked: BTreeMap<String, Lsn>,
    around: Around,
}

/// What the log says about the binlog at a position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Around {
    /// The source there, and the end of its last transaction.
    before: Option<(String, BinlogPosition)>,
    /// The source of the next transaction, and where that starts.
    after: Option<(String, BinlogPosition)>,
}

impl Position {
    /// Why a backup that has recorded this position, and `recorded` in its server's binlog, may have later data. A
    /// replica without `replica_binlog` keeps the position that it had when it became one.
    pub(crate) fn doubt(&self, recorded: Option<&BinlogPosition>) -> Option<String> {
        // A binlog port gives the position of its data.
        if recorded.is_some_and(|recorded| parse_file_name(&recorded.file).is_some()) {
            return None;
        }
        let ((source, end), (next_source, start)) =
            self.around.before.as_ref().zip(self.around.after.as_ref())?;
        if source != next_source {
            return Some(format!(
                "{source} stopped being the source there, and may have kept that position as a replica"
            ));
        }
        // A log's first EpochStart may be later than a backup with the same GTIDs.
        let is_elsewhere =
            |recorded: &&BinlogPosition| self.lsn > Lsn::FIRST && !(end..=start).contains(recorded);
        let recorded = recorded.filter(is_elsewhere)?;
        Some(format!("the source {source} had those GTIDs at {end}, not at {recorded}"))
    }

    fn at((lsn, timestamp): (Lsn, Timestamp)) -> Position {
        Position { lsn, timestamp, parked: BTreeMap::new(), around: Around::default() }
    }

    /// Makes this the server's checkpoint. The checkpoint row is written last.
    pub async fn write(
        &self,
        session: &mut Session,
        cluster: ClusterId,
        member: &MemberName,
    ) -> Result<(), Error> {
        session.without_binlog().await?;
        session.execute("DELETE FROM plimsoll.xa_parked").await?;
        for (xid, lsn) in &self.parked {
            session.execute(super::parked::insert(xid, *lsn)).await?;
        }
        checkpoint::place(session, cluster, member, Some((self.lsn, self.timestamp))).await
    }
}

/// Reads the committed log once. With `binlog_of`, a binlog position counts only while that member was the source.
pub(crate) fn find(
    reader: &LogReader,
    visible: Option<Lsn>,
    at: &At,
    binlog_of: Option<&str>,
) -> Result<Position, Error> {
    let mut search = Search { binlog_of, ..Search::new(at) };
    let (Some(visible), Some(first)) = (visible, reader.first_lsn()) else {
        return Err(search.none(
            "this member's log has no record that is known to be committed yet: check that the \
             source's agent is running",
        ));
    };
    search.format = match reader.format_at(first) {
        Ok((lsn, event)) => Some(Format::new(lsn, event)?),
        Err(wal::Error::NoFormat(_)) => None,
        Err(error) => return Err(error.into()),
    };
    let timestamp =
        reader.segments_in_memory().first().and_then(|segment| segment.timestamp_before);
    if let (Some(lsn), Some(timestamp), Some(context)) =
        (first.previous(), timestamp, reader.context_before(Epoch::FIRST))
    {
        let SourceContext { member, position, last_gtid, format_lsn, .. } = context;
        (search.source, search.port_file) = (member, format_lsn);
        let deleted = Position::at((lsn, timestamp));
        search.log_start(deleted, &position, last_gtid.as_ref())?;
    }
    let mut cursor = reader.cursor(first)?;
    while let Some(frame) = cursor.next_frame(visible)? {
        for record in frame.records()? {
            if record.lsn > visible {
                break;
            }
            search.record(&record)?;
        }
    }
    search.finish()
}

struct Search<'a> {
    at: &'a At,
    binlog_of: Option<&'a str>,
    /// The member that was the source at the current record.
    source: String,
    format: Option<Format>,
    /// The binlog ports' file at the current record.
    port_file: Lsn,
    /// The XA transactions that are prepared and not ended at the current record.
    parked: BTreeMap<String, Lsn>,
    found: Option<Position>,
    /// The first transaction that the set lacks.
    lacking: Option<String>,
    /// The set's last transaction for each origin (server and tag, or domain).
    last: BTreeMap<String, Gtid>,
    /// Where the log starts in the source's binlog, and the same for messages.
    start: Option<(BinlogPosition, String)>,
    /// The log's first record, where it does not name the transaction before it.
    beginning: Option<Position>,
    /// The latest record that ends a transaction or starts an epoch.
    boundary: Option<(Lsn, Timestamp)>,
    /// The source at that record, and where the record ends in its binlog.
    binlog_end: Option<(String, BinlogPosition)>,
    /// The first chunk of the latest chunked transaction.
    first_chunk: Option<Lsn>,
}

impl<'a> Search<'a> {
    fn new(at: &'a At) -> Search<'a> {
        Search {
            at,
            binlog_of: None,
            source: String::new(),
            format: None,
            port_file: Lsn::FIRST,
            parked: BTreeMap::new(),
            found: None,
            lacking: None,
            last: BTreeMap::new(),
            start: None,
            beginning: None,
            boundary: None,
            binlog_end: None,
            first_chunk: None,
        }
    }

    fn none(&self, why: &str) -> Error {
        Error::NoSuchPosition { wanted: self.at.to_string(), why: why.to_owned() }
    }

    fn too_old(&self) -> Error {
        let start = self.start.as_ref().map_or("", |(_, text)| text);
        self.none(&format!(
            "the backup is older than the log, which starts at {start}, or it comes from another \
             server. Use a newer backup of the source, or replay the missing part from the archive \
             with `plimsoll restore --archive URL`"
        ))
    }

    fn record(&mut self, record: &Record) -> Result<(), Error> {
        match &record.body {
            Body::Transaction(transaction) | Body::ChunkEnd(transaction) => {
                // After FLUSH LOGS a backup names the start of the next transaction, in a new file.
                if let Some(boundary) = self.boundary.filter(|_| self.wants(&transaction.start)) {
                    self.may_be(boundary)?;
                }
                let chunked = matches!(record.body, Body::ChunkEnd(_));
                let first = self.first_chunk.take().filter(|_| chunked);
                self.xa(first.unwrap_or(record.lsn), transaction)?;
                self.boundary = Some((record.lsn, record.timestamp));
                self.binlog_end = Some((self.source.clone(), transaction.end.clone()));
                self.transaction(record, transaction)?;
                if let Some(found) = self.found.as_mut().filter(|found| found.lsn < record.lsn) {
                    found
                        .around
                        .after
                        .get_or_insert_with(|| (self.source.clone(), transaction.start.clone()));
                }
            }
            Body::EpochStart(start) => {
                self.source.clone_from(&start.member);
                self.port_file = record.lsn;
                self.binlog_end = Some((self.source.clone(), start.position.clone()));
                self.boundary = Some((record.lsn, record.timestamp));
                if self.start.is_none() {
                    self.log_start(
                        Position::at((record.lsn, record.timestamp)),
                        &start.position,
                        start.last_gtid.as_ref(),
                    )?;
                } else if self.wants(&start.position) {
                    self.may_be((record.lsn, record.timestamp))?;
                }
                self.start_file(record, &start.format_description)?;
            }
            Body::FormatDescription { event, .. } => self.start_file(record, event)?,
            Body::Chunk(events) if plimsoll_mysql::binlog::begins_transaction(events)? => {
                self.first_chunk = Some(record.lsn);
            }
            Body::Chunk(_) | Body::Heartbeat { .. } | Body::Membership(_) => {}
        }
        Ok(())
    }

    fn start_file(&mut self, record: &Record, format: &Bytes) -> Result<(), Error> {
        (self.format, self.port_file) =
            (Some(Format::new(record.lsn, format.clone())?), record.lsn);
        let header_end = BinlogPosition::FIRST_OFFSET + format.len() as u64;
        match self.boundary.filter(|_| self.wants_at_port(header_end)) {
            Some(boundary) => self.may_be(boundary),
            None => Ok(()),
        }
    }

    /// `before` is the log's first EpochStart, or else the last deleted record.
    fn log_start(
        &mut self,
        mut before: Position,
        position: &BinlogPosition,
        last: Option<&Gtid>,
    ) -> Result<(), Error> {
        let gtid = last.map(|last| format!(", after GTID {last}")).unwrap_or_default();
        self.start = Some((position.clone(), format!("{position} (LSN {}{gtid})", before.lsn)));
        self.boundary = Some((before.lsn, before.timestamp));
        self.binlog_end = Some((self.source.clone(), position.clone()));
        before.around.before.clone_from(&self.binlog_end);
        match (self.at, last) {
            (At::Position(_), _) => self.found = self.wants(position).then_some(before),
            (At::Gtids(set), Some(last)) if !set.contains(last) => return Err(self.too_old()),
            (At::Gtids(set), Some(last)) => {
                history::is_same(set, last)?;
                self.last.insert(origin_of(last), last.clone());
                self.found = Some(before);
            }
            (At::Gtids(_), None) => self.beginning = Some(before),
        }
        Ok(())
    }

    fn wants(&self, position: &BinlogPosition) -> bool {
        self.wants_at_port(position.offset)
            || matches!(self.at, At::Position(wanted) if wanted == position)
                && self.binlog_of.is_none_or(|member| member == self.source)
    }

    fn wants_at_port(&self, offset: u64) -> bool {
        let At::Position(wanted) = self.at else { return false };
        wanted.offset == offset && parse_file_name(&wanted.file) == Some(self.port_file)
    }

    fn transaction(
        &mut self,
        record: &Record,
        transaction: &wal::Transaction,
    ) -> Result<(), Error> {
        let (set, name) = match (self.at, &transaction.gtid) {
            (At::Position(_), _) if self.wants(&transaction.end) => {
                return self.hit((record.lsn, record.timestamp));
            }
            // MariaDB gives an INCIDENT no GTID.
            (At::Position(_), _) | (At::Gtids(GtidSet::Mariadb(_)), None) => return Ok(()),
            (At::Gtids(_), None) => return Err(self.none("the source has no GTIDs")),
            (At::Gtids(set), Some(name)) => (set, name),
        };
        history::is_same(set, name)?;
        match (set.contains(name), &self.lacking) {
            (true, None) => {
                self.last.insert(origin_of(name), name.clone());
                self.place((record.lsn, record.timestamp));
            }
            (true, Some(lacking)) => {
                return Err(self.none(&format!(
                    "the server has {name} (LSN {}) but lacks the earlier transaction {lacking}",
                    record.lsn
                )));
            }
            // A MySQL replica with a binlog logs that GTID only when the transaction ends.
            (false, None)
                if transaction.class == TransactionClass::XaPrepare && self.found.is_some() => {}
            (false, None) => {
                self.lacking = Some(name.to_string());
                self.at_the_beginning(name, set);
            }
            (false, Some(_)) => {}
        }
        Ok(())
    }

    /// A position matches one record, unless two sources used the same file names.
    fn hit(&mut self, record: (Lsn, Timestamp)) -> Result<(), Error> {
        if let Some(found) = &self.found {
            return Err(self.none(&format!(
                "LSNs {} and {} both end at that position, because binlog file names repeat across \
                 servers; use the backup's GTID set",
                found.lsn, record.0
            )));
        }
        self.place(record);
        Ok(())
    }

    /// The position may also be where the last transaction has ended, at the same source.
    fn may_be(&mut self, boundary: (Lsn, Timestamp)) -> Result<(), Error> {
        let found_at = self.found.as_ref().filter(|found| found.around.after.is_none());
        let found_at = found_at.and_then(|found| found.around.before.as_ref());
        match found_at.is_some_and(|(source, _)| *source == self.source) {
            true => Ok(()),
            false => self.hit(boundary),
        }
    }

    fn place(&mut self, record: (Lsn, Timestamp)) {
        let around = Around { before: self.binlog_end.clone(), after: None };
        self.found = Some(Position { parked: self.parked.clone(), around, ..Position::at(record) });
    }

    /// A backup taken exactly where the log begins has none of its transactions. There is no gap if the set has the
    /// GTID before the log's first one.
    fn at_the_beginning(&mut self, first: &Gtid, set: &GtidSet) {
        if self.found.is_none() && before(first).is_some_and(|before| set.contains(&before)) {
            self.found = self.beginning.take();
        }
    }

    fn xa(&mut self, lsn: Lsn, transaction: &wal::Transaction) -> Result<(), Error> {
        use TransactionClass as Class;
        if !matches!(transaction.class, Class::XaPrepare | Class::XaCommit | Class::XaRollback) {
            return Ok(());
        }
        let format = self.format.as_ref();
        let format = format
            .ok_or(Error::Malformed { what: "row events before any format description event" })?;
        let limit = PacketLimit::new(usize::MAX / 2);
        let xid = changes::changes(transaction, format, limit)?.xid.unwrap_or_default();
        match transaction.class {
            Class::XaPrepare => drop(self.parked.insert(xid, lsn)),
            _ => drop(self.parked.remove(&xid)),
        }
        Ok(())
    }

    fn finish(self) -> Result<Position, Error> {
        if let At::Gtids(set) = self.at {
            // A transaction that is in the backup but not committed in the log would be applied twice.
            if let Some(beyond) = self.last.values().map(after).find(|next| set.contains(next)) {
                return Err(
                    self.none(&format!("the server has {beyond}, which is not (yet) in the log"))
                );
            }
        }
        if let Some(found) = self.found {
            return Ok(found);
        }
        let start = self.start.as_ref().map(|(position, _)| position);
        Err(match self.at {
            At::Gtids(_) if self.lacking.is_some() => self.too_old(),
            At::Position(wanted) if start > Some(wanted) => self.too_old(),
            At::Gtids(_) => self.none(
                "none of these GTIDs is in the log, or they are not committed yet; if the backup \
                 was taken at the position where the log starts, pass FILE:POS or wait for the \
                 first transaction",
            ),
            At::Position(_) => self.none(
                "no transaction in the log ends at that position, or it is not committed yet. A \
                 backup of a replica records the replica's own binlog position, which is of no use",
            ),
        })
    }
}

fn origin_of(gtid: &Gtid) -> String {
    match gtid {
        Gtid::Mysql { uuid, tag, .. } => format!("{uuid:02x?}:{tag}"),
        Gtid::Mariadb { domain, .. } => domain.to_string(),
    }
}

/// The previous GTID of the same origin. `None` for the first.
fn before(gtid: &Gtid) -> Option<Gtid> {
    let less = |number: u64| number.checked_sub(1).filter(|&number| number > 0);
    Some(match gtid.clone() {
        Gtid::Mysql { uuid, tag, number } => Gtid::Mysql { uuid, tag, number: less(number)? },
        Gtid::Mariadb { domain, server, sequence } => {
            Gtid::Mariadb { domain, server, sequence: less(sequence)? }
        }
    })
}

/// The next GTID of the same origin.
fn after(gtid: &Gtid) -> Gtid {
    match gtid.clone() {
        Gtid::Mysql { uuid, tag, number } => Gtid::Mysql { uuid, tag, number: number + 1 },
        Gtid::Mariadb { domain, server, sequence } => {
            Gtid::Mariadb { domain, server, sequence: sequence + 1 }
        }
    }
}

#[cfg(test)]
mod tests;
