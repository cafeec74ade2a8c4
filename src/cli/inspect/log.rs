//! `plimsoll log`: inspects a log directory, even while an agent writes it.
//!
//! Reads without the writer's lock. Only `repair` and `fetch` take the lock, to write records from other members or
//! the archive. Does not follow a growing log.
//!
//! Exit codes: 0 if the requested data exists and is intact, 1 if not, 2 for a usage error.

pub(crate) mod archive;
mod cut;
mod line;
mod progress;
pub(in crate::cli) mod records;
mod search;
mod survey;
mod undo;
mod repair;
mod rows;

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand};
use plimsoll_node::explain::MysqlOnly;
use plimsoll_postgres::timeline::Timeline;
use wal::postgres::{self, holds_wal};
use wal::{BinlogPosition, Find, Gtid, LogReader, Lsn, Timestamp};

use self::rows::{PrintOptions, Printer};
use crate::changes::Operation;
use crate::explain::{Code, Coded};
use crate::feed::{Committed, Tables};
use crate::terminal::output::note;
use crate::wall_clock::Time;

/// Inspect, repair or archive an agent's log.
///
/// `dump`, `ls`, `stat`, `verify`, `find`, `undo` and `cut` only read, and are safe while the agent runs.
#[derive(Debug, Args)]
pub struct LogArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Print records and their row changes, with column names. WAL records are only listed.
    Dump {
        /// An agent's log directory: `log` under its data_dir.
        dir: PathBuf,
        /// First record to print. Default: the oldest.
        #[arg(long, value_name = "LSN", value_parser = parse_lsn)]
        from: Option<Lsn>,
        /// Maximum number of records to print. Default: all.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
        /// Print one JSON object per line: changes as in schemas/change.md, other records as they
        /// are.
        #[arg(long)]
        json: bool,
        /// Print only the record headers, without row changes.
        #[arg(long)]
        heads: bool,
        #[command(flatten)]
        conversions: super::Conversions,
        /// With --json: print DML in statement format as a line with the op `statement`, instead of
        /// an error.
        #[arg(long)]
        report_statements: bool,
    },
    /// List the segments with their LSNs, times, sizes, codecs and indexes.
    Ls {
        /// An agent's log directory: `log` under its data_dir.
        dir: PathBuf,
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
    /// Summarize the log: its cluster, epochs and contents.
    Stat {
        /// An agent's log directory: `log` under its data_dir.
        dir: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Verify all checksums, and report the segment and offset of the first corruption.
    Verify {
        /// An agent's log directory: `log` under its data_dir.
        dir: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Rebuild corrupt segments from other members or the archive.
    ///
    /// Stop the agent first. A running agent repairs its log automatically.
    Repair(repair::Args),
    /// Upload sealed segments to object storage.
    ///
    /// A running agent with `agent.archive` does this automatically.
    Archive(archive::Upload),
    /// Restore a log directory from object storage, for inspection or for a new member.
    Fetch(archive::Fetch),
    /// Print the timestamp to restore several clusters to, if XA transactions span them.
    ///
    /// That is the last one up to --until at which none of them is committed in one cluster and only
    /// prepared in another. Pass it to each `plimsoll restore --until`.
    Cut(cut::Args),
    /// Find a record by its position, or transactions by table, operation, time and statement.
    ///
    /// --statement, --table, --op, --since and --until can be combined. They list each matching
    /// transaction with its GTID and row counts.
    Find {
        /// An agent's log directory: `log` under its data_dir.
        dir: PathBuf,
        #[command(flatten)]
        what: What,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print a script that undoes one transaction, for a mysql or mariadb client at the source.
    ///
    /// The script is one new transaction. It changes nothing if a row has changed since, and names
    /// those rows. No trigger fires, and no foreign key cascades.
    Undo(undo::Args),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct What {
    /// The record with this LSN.
    #[arg(long, group = "one", value_name = "LSN", value_parser = parse_lsn)]
    lsn: Option<Lsn>,
    /// The first record at or after this logical timestamp: COUNTER.SERVER.
    #[arg(long, group = "one", value_name = "TIMESTAMP", value_parser = parse_timestamp)]
    timestamp: Option<Timestamp>,
    /// The transaction with this GTID: UUID[:TAG]:NUMBER or DOMAIN-SERVER-SEQUENCE.
    #[arg(long, group = "one", value_name = "GTID")]
    gtid: Option<Gtid>,
    /// The transaction that contains this binlog position or ends at it.
    #[arg(long, group = "one", value_name = "FILE:OFFSET", value_parser = parse_position)]
    position: Option<BinlogPosition>,
    /// With a PostgreSQL source: the record that contains this location or ends at it, in the history of
    /// the log's last timeline.
    #[arg(long, group = "one", value_name = "X/X", value_parser = parse_wal_location)]
    wal_location: Option<u64>,
    /// The first transaction committed at or after this time: 2026-11-21T12:00:00Z,
    /// 2026-11-21T13:00:00+01:00, or Unix seconds.
    #[arg(long, group = "one", value_name = "TIME")]
    time: Option<Time>,
    /// Transactions with a statement that contains these words, in any case: 'drop table'. MySQL
    /// logs the text of a row change only with binlog_rows_query_log_events.
    #[arg(long, conflicts_with = "one", value_name = "TEXT")]
    statement: Option<String>,
    /// Transactions that change this table. `*` stands for any characters, and commas separate
    /// several.
    #[arg(long, conflicts_with = "one", value_name = "DB.TABLE")]
    table: Option<Tables>,
    /// Transactions with this operation: insert, update or delete.
    #[arg(long, conflicts_with = "one", value_name = "OP", value_parser = search::parse_operation)]
    op: Option<Operation>,
    /// Transactions committed at or after this time, or at most so long ago: 90m.
    #[arg(long, conflicts_with = "one", value_name = "TIME", value_parser = search::parse_time)]
    since: Option<Time>,
    /// Transactions committed at or before this time, or at least so long ago.
    #[arg(long, conflicts_with = "one", value_name = "TIME", value_parser = search::parse_time)]
    until: Option<Time>,
}

/// Corruption, and a record that is not found, count as failures.
pub fn run(args: LogArgs) -> anyhow::Result<ExitCode> {
    let mut out = BufWriter::new(io::stdout().lock());
    let done = match args.verb {
        Verb::Dump { dir, from, limit, json, heads, conversions, report_statements } => dump(
            &mut out,
            &dir,
            from,
            limit,
            PrintOptions { json, heads, conversions, report_statements },
        ),
        Verb::Ls { dir, json } => survey::ls(&mut out, &open(&dir)?, json),
        Verb::Stat { dir, json } => survey::stat(&mut out, &open(&dir)?, json),
        Verb::Verify { dir, json } => verify(&mut out, &dir, json),
        Verb::Repair(args) => {
            repair::run(&mut out, &args).and_then(|()| verify(&mut out, args.dir(), false))
        }
        Verb::Archive(args) => archive::upload(&mut out, &args),
        Verb::Fetch(args) => {
            archive::fetch(&args).and_then(|()| verify(&mut out, args.dir(), args.json))
        }
        Verb::Cut(args) => cut::run(&mut out, &args),
        Verb::Find { dir, what, json } => find(&mut out, &dir, &what, json),
        Verb::Undo(args) => undo::run(&mut out, &args),
    };
    // Flush first, so that earlier output appears before an error.
    let flushed = out.flush().map_err(anyhow::Error::from);
    done.and_then(|code| flushed.map(|()| code))
}

pub(crate) fn open(dir: &Path) -> anyhow::Result<LogReader> {
    LogReader::open(dir).with_context(|| format!("cannot open the log at {}", dir.display()))
}

/// For searching and restoring, which also work on a copy of a growing log.
pub(crate) fn open_copy(dir: &Path, needs_end: bool) -> anyhow::Result<LogReader> {
    let (reader, missing) = LogReader::open_copy(dir)
        .with_context(|| format!("cannot open the log at {}", dir.display()))?;
    let Some(flushed) = missing else { return Ok(reader) };
    let lacks = format!(
        "the log at {} lacks LSN {} to {flushed}, which its agent had flushed. That is normal for a copy \
         taken during writes; otherwise run `plimsoll log verify`",
        dir.display(),
        Lsn::after(reader.written().map(|end| end.lsn)),
    );
    if needs_end {
        let text = format!("{lacks}. Use another member's log, or name a target other than `end`");
        return Err(Coded::new(Code::RESTORE_TARGET, text).into());
    }
    note(format!("warning: {lacks}"));
    Ok(reader)
}

fn dump(
    out: &mut impl Write,
    dir: &Path,
    from: Option<Lsn>,
    limit: Option<u64>,
    options: PrintOptions,
) -> anyhow::Result<ExitCode> {
    let reader = open(dir)?;
    let (Some(first), Some(last)) = (reader.first_lsn(), reader.written()) else {
        return Ok(ExitCode::SUCCESS);
    };
    let from = from.unwrap_or(first);
    // A record that is deleted, or beyond the end, is an error.
    reader.cursor(from)?;
    let (mut log, mut printer) =
        (Committed::new(reader.clone(), from.previous(), None), Printer::new(&reader, options));
    for _ in 0..limit.unwrap_or(u64::MAX) {
        let Some(step) = log.next(Some(last.lsn))? else { break };
        printer.record(out, &mut log, &step)?;
    }
    // Each decoding error was already printed in place of its rows.
    Ok(if printer.undecoded == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn verify(out: &mut impl Write, dir: &Path, json: bool) -> anyhow::Result<ExitCode> {
    let bar = progress::bar(dir);
    let verified = wal::verify_with(dir, &|bytes| bar.inc(bytes));
    drop(bar);
    let verified = verified.with_context(|| {
        format!(
            "the log at {} failed verification (a running agent repairs corruption from another \
             member; for a stopped one, run `plimsoll log repair`)",
            dir.display()
        )
    })?;
    let wal::Verified { segments, frames, records, bytes, last, unflushed_bytes } = verified;
    if json {
        let sound = serde_json::json!({
            "sound": true, "segments": segments, "frames": frames, "records": records,
            "bytes": bytes, "last": last, "unflushed_bytes": unflushed_bytes,
        });
        writeln!(out, "{sound}")?;
        return Ok(ExitCode::SUCCESS);
    }
    writeln!(
        out,
        "sound: {records} records in {frames} frames, {segments} segments, {bytes} bytes"
    )?;
    if let Some(last) = last {
        writeln!(out, "last record {} of epoch {}", last.lsn, last.epoch)?;
    }
    if unflushed_bytes > 0 {
        writeln!(
            out,
            "{unflushed_bytes} bytes after it are not flushed: a write is in progress or was interrupted"
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

fn find(out: &mut impl Write, dir: &Path, what: &What, json: bool) -> anyhow::Result<ExitCode> {
    let reader = open_copy(dir, false)?;
    if holds_wal(&reader) && (what.gtid.is_some() || what.is_search()) {
        let feature = if what.gtid.is_some() { MysqlOnly::Gtid } else { MysqlOnly::Statements };
        return Err(feature.refusal().into());
    }
    if what.is_search() {
        return search::run(out, &reader, what, json);
    }
    let found = match what.wal_location {
        Some(location) => find_in_wal(&reader, location)?,
        None => reader.find(&what.find()?)?,
    };
    let Some(lsn) = found else {
        let text = format!("no such record in the log at {}", dir.display());
        return Err(Coded::new(Code::RECORD_NOT_FOUND, text).into());
    };
    let point = reader.point_at(lsn)?;
    match point.zip(reader.record_at(lsn)?) {
        Some((point, record)) => line::write(out, point.epoch, &record, json)?,
        None => {
            let text = format!("record {lsn} was just truncated; try again");
            return Err(Coded::new(Code::LOG_CUT, text).into());
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn find_in_wal(reader: &LogReader, location: u64) -> anyhow::Result<Option<Lsn>> {
    let Some(last) = reader.written().filter(|_| holds_wal(reader)) else {
        let text = format!(
            "the log at {} has no WAL; for a binlog, pass --position",
            reader.dir().display()
        );
        return Err(Coded::new(Code::RECORD_NOT_FOUND, text).into());
    };
    let found = Timeline::at(reader, last.lsn).and_then(|timeline| timeline.find(reader, location));
    Ok(found.map_err(|error| error.coded())?)
}

impl What {
    fn is_search(&self) -> bool {
        self.statement.is_some()
            || self.table.is_some()
            || self.op.is_some()
            || self.since.or(self.until).is_some()
    }

    fn find(&self) -> anyhow::Result<Find> {
        let named = self.lsn.map(Find::Lsn);
        let named = named.or(self.timestamp.map(Find::Timestamp));
        let named = named.or(self.gtid.clone().map(Find::Gtid));
        let named = named.or(self.position.clone().map(Find::Position));
        let named = named.or(self.time.map(|time| Find::WallClock(time.micros())));
        named.context("pass --lsn, --timestamp, --gtid, --position or --time")
    }
}

fn parse_lsn(text: &str) -> Result<Lsn, String> {
    let number = text.parse().ok().and_then(Lsn::new);
    number.ok_or_else(|| format!("{text:?} is not an LSN; expected a positive integer"))
}

fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    let parsed = plimsoll_node::cut::parse_timestamp(text);
    parsed.ok_or_else(|| format!("{text:?} is not a timestamp; expected COUNTER.SERVER"))
}

fn parse_wal_location(text: &str) -> Result<u64, String> {
    postgres::parse_lsn(text)
        .ok_or_else(|| format!("{text:?} is not a WAL location, such as 0/16B3748"))
}

fn parse_position(text: &str) -> Result<BinlogPosition, String> {
    let parts = text.rsplit_once(':').filter(|(file, _)| !file.is_empty());
    let parsed =
        parts.and_then(|(file, offset)| Some(BinlogPosition::new(file, offset.parse().ok()?)));
    parsed.ok_or_else(|| format!("{text:?} is not a binlog position; expected FILE:OFFSET"))
}

#[cfg(test)]
mod tests;
