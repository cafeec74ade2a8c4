//! Takes a native standby over: decides when it can leave its own stream, and drops the slot that it then no longer uses.

use std::time::Duration;

use plimsoll_node::backoff::Backoff;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::Code;
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::session::Session;
use plimsoll_postgres::timeline::Timeline;
use plimsoll_postgres::{Error, Kind, checks};
use tokio::time::sleep;

use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::{NativeSlot, Stored};
use crate::health::doubted::at;
use crate::replica::ReplicaParts;
use crate::state::Phase;

/// Between two checks of a standby that stays native. Each is a login at the source.
const RECHECK: Duration = Duration::from_secs(2);
/// Between attempts to drop a slot at a server that may be gone for good.
const RETRY_MAX: Duration = Duration::from_secs(600);

const TOO_OLD: &str = "replicating natively until the log has its position";
const FAILOVER_SLOTS: &str = "replicating natively, because logical failover slots depend on that";

/// A standby keeps its own stream for now.
pub(super) struct Stays {
    pub phase: Phase,
    /// What an operator must change.
    pub alarm: Option<Error>,
}

/// Points the standby at the agent, unless that would harm it or the source.
pub(super) async fn take_over(
    (parts, server): (&ReplicaParts, &Server),
    session: &Session,
    state: &State,
    log: &Timeline,
) -> Result<Option<Stays>, Error> {
    let facts = Facts::read(session).await?;
    if !state.primary_conninfo.is_empty() {
        let (reader, timeline, start) =
            (parts.log.reader().clone(), log.clone(), log.system.segment_start(state.lsn));
        let found = tokio::task::spawn_blocking(move || timeline.find(&reader, start)).await;
        if !matches!(found, Ok(Ok(Some(_)))) || server.standby.borrow().error.is_some() {
            return Ok(Some(Stays { phase: TOO_OLD.into(), alarm: None }));
        }
        if let Some(stays) = Box::pin(is_needed_by_source(parts, server, &facts)).await {
            sleep(RECHECK).await;
            return Ok(Some(stays));
        }
    }
    let name = facts.get("primary_slot_name").to_owned();
    if !name.is_empty() {
        let sql = "SELECT sender_host||':'||sender_port FROM pg_stat_wal_receiver WHERE sender_host NOT LIKE '/%'";
        let upstream = session.column(sql).await?.pop();
        server.store(|stored| {
            let known = stored.native_slot.take().filter(|slot| slot.name == name);
            let upstream = upstream.or(known.and_then(|slot| slot.upstream));
            stored.native_slot = Some(NativeSlot { name, upstream });
        })?;
    }
    server.configure(session, &server.standby_settings()).await?;
    Ok(None)
}

/// Whether the source's COMMITs or its logical replication would hang if this standby left.
async fn is_needed_by_source(parts: &ReplicaParts, server: &Server, own: &Facts) -> Option<Stays> {
    let read = async {
        let session = server.connect_to_source(&parts.link.controls()).await?;
        Ok::<_, Error>((Facts::read(&session).await?, State::read(&session).await?))
    };
    match read.await {
        Ok((facts, state)) if state.standby_names.is_empty() || state.names_agent() => {
            let alarm = checks::free_of_failover_slots(own, &facts).err()?;
            Some(Stays { phase: FAILOVER_SLOTS.into(), alarm: Some(alarm) })
        }
        _ => Some(Stays { phase: Phase::NativeSynchronous, alarm: None }),
    }
}

/// The slot that the standby no longer uses would keep its upstream's WAL for ever. Tries until it is gone, and runs until
/// it is dropped with its role.
pub(super) async fn drop_native_slot(parts: ReplicaParts, server: Server) {
    let mut pause = Backoff::new(RECHECK, RETRY_MAX);
    loop {
        drop(
            server
                .stored
                .subscribe()
                .wait_for(|now| now.native_slot.is_some() && !now.detached)
                .await,
        );
        drop(parts.shared.watch().wait_for(|now| now.serving).await);
        let Stored { native_slot: Some(slot), detached: false, .. } =
            server.stored.borrow().clone()
        else {
            continue;
        };
        match Box::pin(try_drop(&parts, &server, &slot)).await {
            Ok(()) => pause.reset(),
            Err(error) => {
                tracing::info!(slot = slot.name, %error, "cannot drop the standby's former replication slot yet")
            }
        }
        pause.wait().await;
    }
}

async fn try_drop(parts: &ReplicaParts, server: &Server, slot: &NativeSlot) -> Result<(), Error> {
    let connect =
        async |login: &ServerConfig| Session::connect_to(login, &server.config().database).await;
    let upstream =
        slot.upstream.as_ref().and_then(|address| at(&server.config().connection, address));
    let upstream = match &upstream {
        Some(upstream) => Some(connect(upstream).await),
        None => None,
    };
    let session = match upstream {
        Some(Ok(session)) => session,
        Some(Err(error)) if error.kind != Kind::Login => return Err(error),
        // The upstream is most often the source, perhaps at an address that does not admit the agent.
        _ => {
            let source = connect(&server.of_member(&parts.link.controls(), None)?).await?;
            if !source.has_slot(&slot.name).await? {
                tracing::warn!(code = %Code::WAL_RETAINED, slot = slot.name, upstream = slot.upstream,
                    "drop the standby's former replication slot at the server that it streamed from");
                return server.store(|stored| stored.native_slot = None);
            }
            source
        }
    };
    // `plimsoll detach` may have given the standby its slot back meanwhile.
    if !server.stored.borrow().detached && session.drop_unused_slot(&slot.name).await? {
        tracing::info!(slot = slot.name, "dropped the standby's former replication slot");
        server.store(|stored| stored.native_slot = None)?;
    }
    Ok(())
}
