//! At the target of a switchover: whether it has applied the log far enough.

use std::time::Duration;

use tokio::time::timeout;
use wal::Lsn;

use crate::inquiry::Readiness;
use crate::state::AppliedWatch;

/// A target that needs longer to apply its backlog would stop writes for too long.
const APPLY_WITHIN: Duration = Duration::from_secs(2);

pub(crate) async fn applies_soon(applied: &AppliedWatch, through: Option<Lsn>) -> bool {
    let mut applied = applied.watch();
    let reached = applied.wait_for(|applied| applied.map(|(lsn, _)| lsn) >= through);
    timeout(APPLY_WITHIN, reached).await.is_ok()
}

pub(crate) fn lagging(applied: &AppliedWatch, through: Option<Lsn>) -> Readiness {
    let applied = applied.now().map_or(0, |(lsn, _)| lsn.get());
    Readiness::Lagging(through.map_or(0, Lsn::get).saturating_sub(applied))
}
