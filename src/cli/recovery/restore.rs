//! `plimsoll restore`: point-in-time recovery of a stand-alone server.

mod options;
pub(crate) mod position;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use plimsoll_mysql_backend::restore::{Finished, LogDirectory, Plan, Point, Restore, Target};
use plimsoll_node::explain::MysqlOnly;
use tokio_util::sync::CancellationToken;
use wal::postgres::{Piece, lsn_text};
use wal::{LogReader, Lsn};

use self::options::Login;
use super::backup_position::BackupPosition;
use crate::cli::inspect::log;
use crate::cli::inspect::log::archive::runtime;
use crate::cli::inspect::log::records::Records;
use crate::explain::{Code, Coded};
use crate::terminal::failure::Usage;
use crate::terminal::output::{note, say};
use crate::terminal::signals::cancel_on_signal;

/// Replay the log or the archive onto a restored backup, up to a point in time.
///
/// The server must be stand-alone, and the cluster need not run. Only committed transactions are
/// applied. After an interruption, the same command continues. Without --backup, --clone or --at,
/// the replay starts at the server's plimsoll.checkpoint, as in a backup of a replica.
///
/// A POINT is a time (2026-11-21T12:00:00Z; UTC unless it has a zone), one GTID, a token,
/// lsn:NUMBER, or `end`. `plimsoll log find DIR --statement 'drop table'` shows a statement's GTID.
///
/// timestamp:2026-11-21T12:00:00Z is the same instant in every cluster. With a PostgreSQL source,
/// that is the only POINT, and the command prints the server's recovery target.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target").required(true))]
pub struct Args {
    /// The server with the restored backup: mysql://USER@HOST:PORT, or
    /// mysql://USER@localhost?socket=PATH. Not needed with a PostgreSQL source.
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    position: BackupPosition,
    /// Apply everything up to and including this point.
    #[arg(long, value_name = "POINT", group = "target")]
    until: Option<Point>,
    /// Apply everything before this point, and not the transaction at it.
    #[arg(long, value_name = "POINT", group = "target")]
    before: Option<Point>,
    #[command(flatten)]
    records: Records,
    /// Also apply the last records of a crashed member's log, which the quorum may not have
    /// committed.
    #[arg(long)]
    assume_committed: bool,
    /// Check everything and print what would be applied, without changing the server.
    #[arg(long)]
    dry_run: bool,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let point = args.until.clone().or(args.before.clone()).context("pass --until or --before")?;
    let target = Target { point, inclusive: args.until.is_some() };
    let runtime = runtime()?;
    let _entered = runtime.enter();
    // Before the login, which would fail with a less helpful error.
    let is_wal = |dir: &PathBuf| log::open(dir).is_ok_and(|log| wal::postgres::holds_wal(&log));
    let scheme = args.server.as_deref().and_then(|url| url.split_once("://"));
    let is_postgres = matches!(scheme, Some(("postgres" | "postgresql", _)))
        || args.records.log.as_ref().is_some_and(is_wal);
    let Some(url) = args.server.as_deref().filter(|_| !is_postgres) else {
        let is_cut = matches!(target.point, Point::Timestamp(_));
        let history = is_cut.then(|| args.records.open(&runtime, args.assume_committed, false));
        return match history.transpose()?.and_then(|history| history.log) {
            Some(log) if wal::postgres::holds_wal(log.reader()) => print_recovery_target(&log, &target),
            _ if is_postgres => Err(MysqlOnly::Restore.refusal().into()),
            _ => Err(Usage("pass --server URL; or for a PostgreSQL source, --log DIR and --until timestamp:TIME".to_owned()).into()),
        };
    };
    let server = runtime.block_on(Box::pin(args.login.log_in(url)))?;
    let origin = args.position.origin()?;
    let history =
        args.records.open(&runtime, args.assume_committed, matches!(target.point, Point::End))?;
    let temporary = args.records.temp_dir();
    let restore =
        Restore::prepare(runtime.handle(), server, origin, (&history, &temporary), &target)?;
    describe(&restore)?;
    if args.dry_run {
        say("dry run: the server was not changed")?;
        return Ok(ExitCode::SUCCESS);
    }
    let (start, last) = (restore.start.get(), restore.plan.last.clone());
    let bar = record_bar(last.as_ref().map_or(0, |last| last.lsn.get() - start));
    let stop = CancellationToken::new();
    cancel_on_signal(stop.clone())?;
    let progress = |lsn: wal::Lsn| bar.set_position(lsn.get().saturating_sub(start));
    let finished = runtime.block_on(Box::pin(restore.run(stop, progress)));
    bar.finish_and_clear();
    let unfinished = "the restore is not finished, and the server stays read-only; the same command \
                      continues it";
    let Some(Finished { read_only }) = finished.context(unfinished)? else {
        return Err(Coded::new(Code::STOPPING, format!("interrupted: {unfinished}")).into());
    };
    match last {
        Some(last) => say(format!("restored: the last applied transaction is at {last}"))?,
        None => say(format!("restored: the server was already at the target, LSN {start}"))?,
    }
    say(match read_only {
        true => "the server is read-only, as it was before; `SET GLOBAL read_only=0` changes that",
        false => "the server is writable",
    })?;
    Ok(ExitCode::SUCCESS)
}

fn describe(restore: &Restore) -> std::io::Result<()> {
    let Plan { transactions, last, next, next_in_doubt, .. } = &restore.plan;
    let earlier = if restore.continues() { ", where an earlier restore ended" } else { "" };
    say(format!("the server is at LSN {}{earlier}", restore.start))?;
    if let Some(last) = last {
        say(format!("transactions to apply: {transactions}, the last at {last}"))?;
    }
    let Some((next, statement)) = next else { return Ok(()) };
    let statement = statement.as_ref().map(|text| format!(": {text}")).unwrap_or_default();
    let doubt =
        if *next_in_doubt { " (not known to be committed; see --assume-committed)" } else { "" };
    say(format!("stopping before {next}{doubt}{statement}"))
}

/// A bar that counts applied records. It is shown only on a terminal, and cleared when it is dropped.
pub(super) fn record_bar(records: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("[{bar:24}] {pos} of {len} records, {eta} left");
    let style = style.expect("the template is valid").progress_chars("#.");
    ProgressBar::new(records).with_style(style).with_finish(ProgressFinish::AndClear)
}

/// With a PostgreSQL source: turns a timestamp into the server's own recovery target, as lines for postgresql.conf.
fn print_recovery_target(log: &LogDirectory, target: &Target) -> anyhow::Result<ExitCode> {
    let Some(piece) = last_piece(log.reader(), log.last_record(target)?)? else {
        let text = "the log has no WAL before the target; pass an older log with --log, from `plimsoll log fetch`";
        return Err(Coded::new(Code::RESTORE_TARGET, text).into());
    };
    // The point's own timeline may end there, and its last segment is then archived only as part of the next.
    let end = log.last_record(&Target { point: Point::End, inclusive: true })?;
    let timeline = last_piece(log.reader(), end)?.map_or(piece.timeline, |newest| newest.timeline);
    note(
        "restore a base backup from before this point, and start it with recovery.signal and these settings:",
    );
    // Recovery stops before the first WAL record that begins here or later.
    say(format!("recovery_target_lsn = '{}'", lsn_text(piece.complete)))?;
    say("recovery_target_inclusive = off")?;
    say(format!("recovery_target_timeline = '{timeline}'"))?;
    Ok(ExitCode::SUCCESS)
}

/// Reads backwards in growing steps, because an idle source logs only heartbeats.
fn last_piece(log: &LogReader, mut last: Lsn) -> Result<Option<Piece>, wal::Error> {
    let Some(first) = log.first_lsn() else { return Ok(None) };
    for step in 2..u64::BITS {
        let from =
            Lsn::new(last.get().saturating_sub(1 << step)).map_or(first, |from| from.max(first));
        let (mut cursor, mut found) = (log.cursor(from)?, None);
        while let Some(frame) = cursor.next_frame(last)? {
            let records = frame.records()?;
            let pieces =
                records.iter().filter(|one| one.lsn <= last).filter_map(|one| Piece::of(&one.body));
            found = pieces.last().or(found);
        }
        if found.is_some() || from == first {
            return Ok(found);
        }
        last = from;
    }
    Ok(None)
}
