//! The logical slots that a promotion of this standby would lose.

use plimsoll_node::config::Promotion;
use plimsoll_postgres::Error;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::slots::{Slot, Slots};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::plan::{Obstacle, Seen, Situation};
use crate::engine::postgres::server::Server;
use crate::replica::ReplicaParts;

/// A logical slot of the source that a standby has no copy of.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MissingSlot {
    /// The slot's name.
    pub name: String,
    /// The cause and the fix.
    pub reason: String,
    /// It may be copied in a moment.
    pub is_pending: bool,
    /// `plimsoll restart` of the standby copies it.
    pub restart_helps: bool,
}

/// Why this standby keeps no copies. `is_logical` is about its own `wal_level`.
pub(super) fn why_no_copies(
    parts: &ReplicaParts,
    server: &Server,
    major: u32,
    is_logical: bool,
) -> Option<&'static str> {
    let reasons = [
        (major < 16, "standbys have logical slots only in PostgreSQL 16 and later"),
        (
            !server.config().failover_slots,
            "set failover_slots = true in [agent.postgres_server] on every host",
        ),
        (!is_logical, "set wal_level = logical on this standby too"),
        (parts.config.promotion == Promotion::Never, "this member is never promoted"),
        (parts.shared.now().delayed, "a standby with recovery_min_apply_delay keeps no copies"),
    ];
    reasons.into_iter().find(|(holds, _)| *holds).map(|(_, reason)| reason)
}

pub(super) fn describe(server: &Server, slot: &Slot, obstacle: Option<Obstacle>) -> MissingSlot {
    let restart = format!("run `plimsoll restart {}`", server.member);
    let reason = match obstacle {
        None => "it has not been copied yet".to_owned(),
        Some(Obstacle::NameTaken) => {
            "the standby has a slot of its own with that name; drop it there".to_owned()
        }
        Some(Obstacle::NoRoom) => "raise max_replication_slots on the standby".to_owned(),
        Some(Obstacle::TooOld) if slot.synced => "let its consumer catch up".to_owned(),
        Some(Obstacle::TwoPhase) if slot.synced => {
            "it has two_phase, and sync_replication_slots has made it; create it again".to_owned()
        }
        Some(Obstacle::TwoPhase) => format!("it has two_phase; {restart}"),
        Some(Obstacle::TooOld) => format!("let its consumer catch up, or {restart}"),
        Some(Obstacle::Lagging) => "the standby has not replayed up to its position".to_owned(),
    };
    MissingSlot {
        name: slot.name.clone(),
        reason,
        is_pending: matches!(obstacle, None | Some(Obstacle::TooOld | Obstacle::Lagging)),
        restart_helps: !slot.synced
            && matches!(obstacle, Some(Obstacle::TooOld | Obstacle::TwoPhase)),
    }
}

/// Asks both servers now.
pub(crate) async fn list(parts: &ReplicaParts, server: &Server) -> Result<Vec<MissingSlot>, Error> {
    let own = Slots::read(&Session::connect(server.config()).await?).await?;
    if own.timeline.is_some() {
        return Ok(Vec::new());
    }
    let source = Slots::read(&server.connect_to_source(&parts.link.controls()).await?).await?;
    let origins = server.stored.borrow().slots.clone();
    let general = why_no_copies(parts, server, own.major, own.is_logical);
    let missing =
        Situation { own: &own, source: &source, origins: &origins }.missing(&Seen::default());
    let described = missing.into_iter().map(|(slot, start)| match general {
        Some(reason) => MissingSlot {
            name: slot.name.clone(),
            reason: reason.to_owned(),
            is_pending: false,
            restart_helps: false,
        },
        None => describe(server, slot, start.err()),
    });
    Ok(described.collect())
}
