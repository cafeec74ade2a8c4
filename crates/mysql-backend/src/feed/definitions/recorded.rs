//! Holds a snapshot back until the log has the table definitions.
//!
//! DDL right after a snapshot can be followed only from definitions that were recorded before it.

use std::time::{Duration, Instant};

use wal::{LogReader, Lsn};

use super::tracked::Tracked;
use super::{Ask, Question, Scope, record};
use crate::feed::monitor::Monitor;

/// DDL may keep the source from reading them. The snapshot then begins without.
const WAIT_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);

/// Blocks its thread. With `anew`, the source reads the definitions again: a table that is read again may have had DDL
/// that is not logged, or labels that only its rows show.
pub fn await_definitions(log: &LogReader, ask: &Ask, anew: bool) {
    let (monitor, began) = (Monitor::default(), Instant::now());
    let end = || log.written().map_or(Lsn::FIRST, |last| last.lsn);
    let is_whole = || Tracked::before(log, end(), &monitor).is_some_and(|it| it.has_all_columns());
    let mut seen = end();
    if !anew && is_whole() {
        return;
    }
    // A source that runs an older release does not answer, and may record nothing.
    let question = if anew { Question::Differs(Scope::table("", "")) } else { Question::End };
    if ask(&question).is_none() {
        return;
    }
    while began.elapsed() < WAIT_MAX {
        let now = end();
        let found = (now > seen).then(|| record::find(log, seen.next()..=now, &monitor));
        // Retention may have deleted those records.
        if found.is_some_and(|it| !it.is_ok_and(|records| records.is_empty())) && is_whole() {
            return;
        }
        seen = now;
        std::thread::sleep(POLL);
    }
}
