//! At the target of a switchover: tells the source whether this standby could be promoted now.

use wal::Lsn;

use crate::inquiry::Readiness;
use crate::replica::ReplicaParts;
use crate::replica::readiness::{applies_soon, lagging};

pub(crate) async fn of(parts: &ReplicaParts, through: Option<Lsn>) -> Readiness {
    let reached = applies_soon(&parts.applied, through).await;
    let state = parts.shared.now();
    match state.in_role.unfit {
        Some(unfit) => Readiness::Refused(unfit.text),
        None if !state.serving => {
            Readiness::Refused(format!("its server is not replicating: {}", state.phase))
        }
        None if reached => Readiness::Ready,
        None => lagging(&parts.applied, through),
    }
}
