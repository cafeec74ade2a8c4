//! `plimsoll restore` with a PostgreSQL source: turns a timestamp into the server's own recovery target.

use std::process::ExitCode;

use plimsoll_mysql_backend::restore::{LogDirectory, Target};
use wal::postgres::{Piece, lsn_text};
use wal::{LogReader, Lsn};

use crate::cli::terminal::output::{note, say};
use crate::explain::{Code, Coded};

/// Prints lines for postgresql.conf.
pub(super) fn print_target(log: &LogDirectory, target: &Target) -> anyhow::Result<ExitCode> {
    let Some(piece) = last_piece(log.reader(), log.last_record(target)?)? else {
        let text = "the log has no WAL before the target; pass an older log with --log, from `plimsoll log fetch`";
        return Err(Coded::new(Code::RESTORE_TARGET, text).into());
    };
    note(
        "restore a base backup from before this point, and start it with recovery.signal and these settings:",
    );
    // Recovery stops before the first WAL record that begins here or later.
    say(format!("recovery_target_lsn = '{}'", lsn_text(piece.complete)))?;
    say("recovery_target_inclusive = off")?;
    say(format!("recovery_target_timeline = '{}'", piece.timeline))?;
    Ok(ExitCode::SUCCESS)
}

fn last_piece(log: &LogReader, last: Lsn) -> Result<Option<Piece>, wal::Error> {
    let earlier = std::iter::successors(Some(last), |lsn| lsn.previous());
    for lsn in earlier.take_while(|lsn| Some(*lsn) >= log.first_lsn()) {
        if let Some(piece) = log.record_at(lsn)?.and_then(|record| Piece::of(&record.body)) {
            return Ok(Some(piece));
        }
    }
    Ok(None)
}
