//! `plimsoll restore` with a PostgreSQL source: turns a timestamp into the server's own recovery target.

use std::process::ExitCode;

use plimsoll_mysql_backend::restore::{LogDirectory, Point, Target};
use wal::postgres::{Piece, lsn_text};
use wal::{LogReader, Lsn};

use crate::explain::{Code, Coded};
use crate::terminal::output::{note, say};

/// Prints lines for postgresql.conf.
pub(super) fn print_target(log: &LogDirectory, target: &Target) -> anyhow::Result<ExitCode> {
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
