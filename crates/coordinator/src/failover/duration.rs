//! How long a server needs for its backlog. Pure.

use plimsoll_replication::performance::Performance;
use plimsoll_replication::report::LongTransaction;
use wal::Lsn;

use crate::observed::reports::{Entry, Reports};

/// The assumed apply time per record, for a server whose rate was never measured.
const GUESS_SECONDS: f64 = 0.001;

/// The seconds until a server at `applied` has all committed records, and why it may take longer.
#[expect(clippy::cast_precision_loss, reason = "an estimate")]
pub fn time_to_apply(
    reports: &Reports,
    entry: &Entry,
    applied: Option<Lsn>,
) -> (f64, Option<String>) {
    let Performance { pace, busy_ms, .. } = entry.report.performance;
    let is_ahead = |long: &LongTransaction| Some(long.first) > applied;
    let own = entry.report.applying.long.filter(is_ahead);
    // Another server may be in a long transaction that this one has not even begun.
    let others = reports.entries().filter_map(|other| other.report.applying.long).filter(is_ahead);
    let later = others.filter(|long| own.is_none_or(|own| own.first != long.first));
    let later_ms = later.map(|long| long.total_ms).min().unwrap_or(0);
    // A transaction that is overdue, or has no estimate, is expected to take as long again.
    let current_ms = own.map_or(0, |long| long.total_ms).abs_diff(busy_ms);
    let records = reports.backlog(own.map(|long| long.last).or(applied));
    let record = pace.map_or(GUESS_SECONDS, |pace| pace.record_ns as f64 / 1e9);

    let busy = busy_ms as f64 / 1000.0;
    let doubt = if own.is_some() {
        Some(format!("a long transaction has been applying for {busy:.0} s"))
    } else if busy_ms > 0 {
        Some(format!("one record has been applying for {busy:.0} s"))
    } else if pace.is_none() {
        Some("a guess: its apply rate has not been measured".to_owned())
    } else {
        let new = pace.is_some_and(|pace| pace.new);
        new.then(|| "its apply rate has not been measured under this load".to_owned())
    };
    (records as f64 * record + current_ms.saturating_add(later_ms) as f64 / 1000.0, doubt)
}
