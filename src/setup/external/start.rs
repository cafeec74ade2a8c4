//! Checks a GTID set or `FILE:POS` against the source's binlog, and finds the place between two transactions that it means.
//!
//! A server sends its binlog from any offset, and from a GTID set with holes. So the file is read from its start instead.

use std::time::Duration;

use plimsoll_mysql_backend::feed::binlog_start::{BinlogStart, in_form_of, inside};
use plimsoll_node::config::{LastTransaction, ServerConfig};
use wal::BinlogPosition;

use crate::binlog::{GtidSet, GtidState};
use crate::server::{self, Flavor, Session, text};
use crate::tail::{StartAt, Tail, TailOptions, Tailed};

const WITHIN: Duration = Duration::from_secs(30);
/// A heartbeat says that the binlog has nothing more.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// The place, or why there is none.
type Found = anyhow::Result<Result<BinlogPosition, String>>;

/// The source's binlog at one moment.
struct Binlog<'a> {
    server: &'a ServerConfig,
    /// Each file with its size, oldest first.
    files: Vec<BinlogPosition>,
    end: BinlogPosition,
    executed: GtidState,
    /// On MySQL, also those that were never in a file.
    purged: GtidState,
}

/// Where capture must begin to get exactly the transactions after `start`.
pub(crate) async fn locate(
    server: &ServerConfig,
    start: &BinlogStart,
) -> anyhow::Result<BinlogPosition> {
    let binlog = Box::pin(Binlog::read(server)).await?;
    let found = match start {
        BinlogStart::Position(position) => Box::pin(binlog.by_position(position)).await?,
        BinlogStart::Gtids(gtids) => Box::pin(binlog.by_gtids(gtids)).await?,
    };
    Ok(found.map_err(|why| start.refusal(&why))?)
}

/// Whether this is the server's own transaction. [`locate`] has accepted its end.
pub(crate) async fn has(server: &ServerConfig, wanted: &LastTransaction) -> anyhow::Result<bool> {
    let binlog = Box::pin(Binlog::read(server)).await?;
    let mut tail = binlog.open(&wanted.end).await?;
    loop {
        match tail.next().await? {
            Tailed::Transaction(one, _) | Tailed::LastPiece(one, _) if one.end >= wanted.end => {
                return Ok(LastTransaction::from(&one) == *wanted);
            }
            Tailed::Heartbeat { position } if position >= wanted.end => return Ok(false),
            _ => {}
        }
    }
}

fn file_start(position: &BinlogPosition) -> BinlogPosition {
    BinlogPosition::new(position.file.clone(), BinlogPosition::FIRST_OFFSET)
}

impl Binlog<'_> {
    async fn read(server: &ServerConfig) -> anyhow::Result<Binlog<'_>> {
        let mut session = Session::open(server, WITHIN).await?;
        let gtids = session.row(match session.flavor() {
            Flavor::Mysql => "SELECT @@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged",
            Flavor::Mariadb => "SELECT @@GLOBAL.gtid_binlog_state, ''",
        });
        let gtids = gtids.await?;
        let (executed, purged) = (text(&gtids, 0).parse()?, text(&gtids, 1).parse()?);
        let end = server::binlog_end(&mut session).await?;
        let mut files = Vec::new();
        for row in session.rows("SHOW BINARY LOGS").await? {
            files.push(BinlogPosition::new(text(&row, 0), text(&row, 1).parse()?));
        }
        session.close().await;
        anyhow::ensure!(!files.is_empty(), server::Error::NoBinlog);
        Ok(Binlog { server, files, end, executed, purged })
    }

    /// Reads from the start of the position's file.
    async fn open(&self, file: &BinlogPosition) -> anyhow::Result<Tail> {
        // The server would first end another reader with the same ID.
        let id = rand::random_range(1 << 31..=u32::MAX);
        let (uuid, start) = (format!("00000000-0000-4000-8000-{id:012x}"), file_start(file));
        let options = TailOptions::new(self.server.clone(), id, uuid, StartAt::Position(start));
        let options = TailOptions { semi_sync: false, heartbeat: HEARTBEAT, ..options };
        let (mut tail, _) = Box::pin(Tail::open(options)).await?;
        tail.capture();
        Ok(tail)
    }

    async fn by_position(&self, wanted: &BinlogPosition) -> Found {
        let file = self.files.iter().find(|file| file.file == wanted.file);
        let Some(file) = file.filter(|file| wanted <= *file && *wanted <= self.end) else {
            return Ok(Err(self.why_missing(wanted)));
        };
        let (mut tail, mut reached) = (self.open(file).await?, file_start(file));
        while reached < *wanted {
            match tail.next().await? {
                Tailed::Transaction(one, _) | Tailed::LastPiece(one, _) if one.start < *wanted => {
                    if one.end > *wanted {
                        return Ok(Err(inside(&one)));
                    }
                    reached = one.end;
                }
                Tailed::Transaction(..) | Tailed::LastPiece(..) | Tailed::Rotated(_) => break,
                Tailed::Heartbeat { position } if position >= *wanted => break,
                _ => {}
            }
        }
        drop(tail);
        // Only events without changes lie between the two.
        if reached == *wanted || file == wanted || self.open(file).await?.skip_to(wanted).await? {
            return Ok(Ok(reached));
        }
        Ok(Err(format!(
            "is inside an event, so it may be from another server. The last place before it is {reached}"
        )))
    }

    fn why_missing(&self, wanted: &BinlogPosition) -> String {
        let (oldest, end) = (file_start(&self.files[0]), &self.end);
        let stem = |it: &BinlogPosition| it.file.rsplit_once('.').map(|(stem, _)| stem.to_owned());
        match stem(wanted) == stem(end) {
            true if *wanted < oldest => {
                format!(
                    "is purged: the binlog now begins at {oldest}. Start with --snapshot instead"
                )
            }
            true if wanted > end => {
                format!("is in the future, or from another server: the binlog ends at {end}")
            }
            _ => format!(
                "is from another server: this one's binlog, from {oldest} to {end}, does not have it"
            ),
        }
    }

    /// Opens the file. Also returns the GTIDs from before it.
    async fn open_with_gtids(&self, file: &BinlogPosition) -> anyhow::Result<(Tail, GtidState)> {
        let mut tail = self.open(file).await?;
        let mut before = tail.previous_gtids().await?.unwrap_or_default();
        before.merge(&self.purged);
        Ok((tail, before))
    }

    /// The first place at which the server had executed exactly this set.
    async fn by_gtids(&self, given: &GtidSet) -> Found {
        if !given.is_within(&in_form_of(given, &self.executed)) {
            let executed = self.executed.position();
            return Ok(Err(format!(
                "is in the future, or from another server: this one's GTID set is {executed:?}"
            )));
        }
        // The files before `low` begin before that place.
        let (mut low, mut high) = (0_usize, self.files.len());
        while low < high {
            let middle = low.midpoint(high);
            let before = in_form_of(given, &self.open_with_gtids(&self.files[middle]).await?.1);
            if before != *given && before.is_within(given) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let file = &self.files[low.saturating_sub(1)];
        let ((mut tail, mut state), mut reached) =
            (self.open_with_gtids(file).await?, file_start(file));
        if !in_form_of(given, &state).is_within(given) {
            return Ok(Err(format!(
                "lacks transactions that are purged: the binlog now begins after {}. If that is the whole set of \
                 handled transactions, start with --snapshot instead",
                state.position()
            )));
        }
        while in_form_of(given, &state) != *given {
            match tail.next().await? {
                Tailed::Transaction(one, _) | Tailed::LastPiece(one, _) => {
                    if one.gtid.as_ref().is_some_and(|gtid| !given.contains(gtid)) {
                        return Ok(Err(no_place(&state, &reached)));
                    }
                    one.gtid.iter().for_each(|gtid| state.add(gtid));
                    reached = one.end;
                }
                Tailed::Heartbeat { position } if position >= self.end => {
                    return Ok(Err(no_place(&state, &reached)));
                }
                _ => {}
            }
        }
        Ok(Ok(reached))
    }
}

/// The set has all of the binlog up to `reached`, where the server had `state`.
fn no_place(state: &GtidState, reached: &BinlogPosition) -> String {
    format!(
        "is no GTID set that this server has had, so it is incomplete or from another server. The last one that it \
         includes is {:?}, at {reached}",
        state.position()
    )
}
