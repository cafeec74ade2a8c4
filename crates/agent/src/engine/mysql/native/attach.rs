//! When a native replica may be attached: never while the source's COMMITs need its semi-sync ACKs (I18).

use plimsoll_mysql::server::{self, CommitGate, Session, Variables};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{AgentServer, ServerConfig};
use plimsoll_node::explain::Code;

use super::replica;
use crate::engine::mysql::health::source_probe;
use crate::engine::mysql::session::CONNECT;
use crate::engine::native::NativeParts;
use crate::engine::native::request::refused;
use crate::health::doubted::at;

const REPLICA_STATUS: [&str; 2] = ["rpl_semi_sync_replica_status", "rpl_semi_sync_slave_status"];
const ACK_COUNT: [&str; 2] =
    ["rpl_semi_sync_source_wait_for_replica_count", "rpl_semi_sync_master_wait_for_slave_count"];

/// Attaches this member's server, now or at `plimsoll protect on`. `step` numbers the request.
pub(crate) async fn attach(
    parts: &NativeParts,
    server: &AgentServer,
    step: u64,
) -> Result<String, Error> {
    if !Box::pin(source_needs_acks(parts, &server.connection)).await? {
        return replica::take(parts, server).await;
    }
    tokio::spawn(Box::pin(attach_when_protected(parts.clone(), server.clone(), step)));
    Ok(format!(
        "{} stays a native replica for now, because the source's COMMITs wait for its semi-sync ACKs. \
         It is attached when you run `plimsoll protect on`",
        parts.config.name
    ))
}

/// Any later step of `attach` or `detach` cancels this one.
async fn attach_when_protected(parts: NativeParts, server: AgentServer, step: u64) {
    if parts.link.watch_controls().wait_for(|now| !now.observe).await.is_err() {
        return;
    }
    let last_step = parts.attachment.turn.lock().await;
    let attached = async {
        if *last_step == step && !source_needs_acks(&parts, &server.connection).await? {
            replica::take(&parts, &server).await?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = Box::pin(attached).await {
        tracing::warn!(code = %Code::NATIVE_REFUSED, error = causes(&error), "cannot attach the semi-sync replica");
    }
}

/// Whether this server acknowledges the source's COMMITs, and the source's agent does not. Fails if it never could.
async fn source_needs_acks(parts: &NativeParts, own: &ServerConfig) -> Result<bool, Error> {
    let mut session = Session::open(own, CONNECT).await?;
    let status = Variables::semi_sync_status(&mut session).await?;
    let receives = server::native(&mut session).await?.iter().any(|channel| channel.receives);
    session.close().await;
    if !receives || !REPLICA_STATUS.iter().any(|name| status.is_on(name)) {
        return Ok(false);
    }
    // A source that cannot be asked may be waiting.
    if let Some(source) = Box::pin(source_settings(parts, own)).await {
        if !CommitGate::of(&source).enabled() {
            return Ok(false);
        }
        if let Some((name, count)) = source.first(&ACK_COUNT).filter(|(_, count)| *count != "1") {
            return refused(format!(
                "the source's COMMITs wait for {count} semi-sync replicas, and its agent counts as one: \
                 set {name}=1 there, then retry"
            ));
        }
    }
    Ok(parts.link.controls().observe)
}

async fn source_settings(parts: &NativeParts, own: &ServerConfig) -> Option<Variables> {
    let controls = parts.link.controls();
    let source = at(own, controls.servers.get(controls.source.as_ref()?)?)?;
    let mut session = source_probe::log_in(&source, &mut false).await.ok()?;
    let settings = CommitGate::sample(&mut session).await.ok();
    session.close().await;
    settings
}
