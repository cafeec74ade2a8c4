//! Closes a primary that is not, or may no longer be, the source (I23).
//!
//! Its COMMITs wait, so it cannot fork the log. But clients with a multi-host URL still choose it, and a COMMIT that they
//! cancel reports success.

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::Code;
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::session::Session;
use plimsoll_postgres::{Error, Kind};
use tokio::time::{sleep, timeout};

use super::protection::Protection;
use super::recover::refuse_token_reads;
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::Tail;
use crate::state::Mode;

const POLL: Duration = Duration::from_millis(250);
/// The pause after a refused login, because the server logs each one.
const AFTER_REFUSAL: Duration = Duration::from_secs(10);
/// Counted in polls, so that a host that was suspended first has time to reconnect.
const CUT_OFF_POLLS: u32 = 20;

/// A primary that an operator has released, or that is in observe mode, is never closed from here.
fn is_waiting_primary(state: &State) -> bool {
    !state.in_recovery && state.names_agent() && state.release_mark.is_none()
}

/// Closes this member's server when it reaches neither a quorum nor a coordinator. Runs until it is dropped with its role.
pub(super) async fn close_when_cut_off(protection: Protection) {
    let Protection { parts, server } = &protection;
    let mut polls = 0;
    loop {
        sleep(POLL).await;
        let paused = parts.link.controls().paused;
        if let Err(error) = server.store(|stored| stored.paused = Some(paused)) {
            tracing::debug!(%error, "cannot record the pause");
        }
        let commits = parts.shared.ack_state().is_fresh();
        let is_cut_off = !commits && !parts.link.is_registered();
        let may_be_replaced =
            protection.mode() == Mode::Protect && !parts.shared.server_may_be_ahead() && !paused;
        polls = if is_cut_off && may_be_replaced && parts.shared.now().in_role.writable {
            polls + 1
        } else {
            0
        };
        if polls < CUT_OFF_POLLS {
            continue;
        }
        polls = 0;
        // With `ack = "applied"`, COMMITs also wait while the quorum is there.
        if timeout(4 * POLL, protection.is_still_source()).await == Ok(true) {
            continue;
        }
        if Box::pin(close_own(server)).await && parts.shared.now().serving {
            refuse_token_reads(&parts.shared);
        }
    }
}

/// The same for an agent that has not reached a coordinator since its start. Runs until it is dropped.
pub(crate) async fn close_without_role(server: Server) {
    loop {
        sleep(2 * CUT_OFF_POLLS * POLL).await;
        if server.tail() == Some(Tail::Unacknowledged)
            && server.stored.borrow().paused == Some(false)
        {
            Box::pin(close_own(&server)).await;
        }
    }
}

/// Returns whether the server was a primary whose COMMITs wait, and is closed now.
async fn close_own(server: &Server) -> bool {
    let close = async {
        let session = Session::connect(server.config()).await?;
        if !is_waiting_primary(&State::read(&session).await?) {
            return Ok::<_, Error>(false);
        }
        tracing::warn!(code = %Code::PRIMARY_CLOSED, "no quorum and no coordinator is reachable; closing the primary");
        server.directory.set_standby_signal(true)?;
        session.close_primary().await.map(|()| true)
    };
    close.await.inspect_err(|error| tracing::info!(%error, "cannot close the primary")) == Ok(true)
}

/// Closes the server of `member` if it is a primary. Looks once during the promotion, and then for as long as its agent is away.
pub(super) async fn close_other(protection: Protection, member: MemberName) {
    let mut state = protection.parts.shared.watch();
    loop {
        let Err(error) = Box::pin(watch(&protection, &member)).await;
        tracing::debug!(%member, %error, "not watching the member's server");
        sleep(if matches!(error.kind, Kind::Login | Kind::Unfit) {
            AFTER_REFUSAL
        } else {
            2 * POLL
        })
        .await;
        drop(state.wait_for(|now| now.serving && now.in_epoch.peers.contains_key(&member)).await);
    }
}

async fn watch(protection: &Protection, member: &MemberName) -> Result<Infallible, Error> {
    let Protection { parts, server } = protection;
    let login = server.of_member(&parts.link.controls(), Some(member))?;
    let session = Session::connect_to(&login, &server.config().database).await?;
    loop {
        let state = State::read(&session).await?;
        if is_waiting_primary(&state)
            && !state.shuts_down
            && must_close(protection, member, &session).await?
        {
            tracing::warn!(code = %Code::PRIMARY_CLOSED, %member, "closing another member's server, which runs as a primary");
            let closed = session.close_primary().await;
            closed
                .inspect_err(|error| tracing::info!(%member, %error, "cannot close the primary"))?;
        }
        // This session would hold up a smart shutdown.
        if state.shuts_down || !parts.shared.now().in_epoch.peers.contains_key(member) {
            return Err(Error::new(Kind::Down, "it shuts down, or its agent is back"));
        }
        sleep(POLL).await;
    }
}

/// `other` was a primary before this call. It could be this member's successor, unless this epoch still commits afterwards.
async fn must_close(
    protection: &Protection,
    member: &MemberName,
    other: &Session,
) -> Result<bool, Error> {
    let (facts, own) = (Facts::read(other).await?, &protection.server.directory);
    if own.confirm(&facts.pid_file).is_ok()
        || facts.system.system_id != own.control().await?.system_id
    {
        return Err(Error::new(
            Kind::Unfit,
            "its address leads to this server, or to another cluster's",
        ));
    }
    // Without the file, an operator may have promoted or restored it on purpose. Its own agent knows best.
    let has_signal = "SELECT size IS NOT NULL FROM pg_stat_file('standby.signal', true)";
    let parts = &protection.parts;
    let is_unattended =
        !parts.link.controls().paused && parts.shared.now().in_epoch.peers.contains_key(member);
    // Only a coordinator tells of a forced promotion, which fences no epoch.
    if !parts.link.is_registered() || !is_unattended && !other.holds(has_signal).await? {
        return Ok(false);
    }
    Ok(protection.is_still_source().await && is_waiting_primary(&State::read(other).await?))
}
