//! Keeps a protected primary's logical slots from sending changes that a failover would remove (I23).

use std::time::Duration;

use plimsoll_postgres::client::Client;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::slots::Slots;
use plimsoll_postgres::{Error, Kind, SLOT};
use tokio::time::{sleep, timeout};

use super::protection::Protection;
use super::skipping;
use crate::state::Mode;

const POLL: Duration = Duration::from_millis(250);
/// How long to wait for a consumer to release its slot.
const RELEASE: Duration = Duration::from_secs(1);
/// The first version that can make a logical slot wait.
const CAN_WAIT: u32 = 17;

/// Runs until it is dropped with its role.
pub(super) async fn protect(protection: Protection) {
    let mut state = protection.parts.shared.watch();
    loop {
        drop(state.wait_for(|now| now.in_role.writable).await);
        match Box::pin(in_one_session(&protection)).await {
            Ok(()) => drop(state.wait_for(|now| !now.serving).await),
            Err(error) => tracing::debug!(%error, "cannot check the logical slots"),
        }
        sleep(4 * POLL).await;
    }
}

/// Returns `Ok` if there is nothing to do until the server has restarted.
async fn in_one_session(protection: &Protection) -> Result<(), Error> {
    let config = protection.server.config();
    if protection.server.directory.major() < Some(CAN_WAIT) {
        return Ok(());
    }
    let session = Session::connect(config).await?;
    loop {
        let slots = Slots::read(&session).await?;
        hold_back(protection, &session, &slots).await?;
        if !slots.is_logical || !config.failover_slots {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

async fn hold_back(protection: &Protection, session: &Session, slots: &Slots) -> Result<(), Error> {
    let config = protection.server.config();
    let is_protected =
        protection.mode() == Mode::Protect && !protection.parts.shared.now().in_role.observing;
    let waits = config.failover_slots
        && is_protected
        && slots.get(SLOT).is_some()
        && slots.surviving().next().is_some();
    session.set_decoding_waits(waits).await?;
    let unflagged: Vec<_> = slots.surviving().filter(|slot| !slot.failover).collect();
    if !waits || unflagged.is_empty() || slots.timeline.is_none() {
        return Ok(());
    }
    let mut client = Client::connect(&config.connection).await?;
    for slot in unflagged {
        // A consumer that calls SQL functions releases its slot by itself.
        if slot.active && !session.end_sender(&slot.name).await? {
            continue;
        }
        let alter = format!("ALTER_REPLICATION_SLOT \"{}\" (FAILOVER true)", slot.name);
        let in_use = |_| Error::new(Kind::Timeout, format!("the slot {} stays in use", slot.name));
        timeout(RELEASE, client.run(&alter)).await.map_err(in_use)??;
        tracing::info!(
            slot = slot.name,
            disconnected = slot.active,
            "the logical slot now waits for the quorum"
        );
    }
    client.close().await;
    Ok(())
}

/// Before the consumers are back. A slot that was made on a standby lacks the `failover` flag.
pub(super) async fn after_promotion(
    protection: &Protection,
    session: &Session,
) -> Result<(), Error> {
    let server = &protection.server;
    match server.directory.major() {
        _ if server.stored.borrow().slots.is_empty() => Ok(()),
        Some(CAN_WAIT..) => hold_back(protection, session, &Slots::read(session).await?).await,
        Some(16) => {
            tokio::spawn(skipping::report(protection.parts.shared.clone(), server.clone()));
            skipping::leave_gap(session).await
        }
        _ => Ok(()),
    }
}
