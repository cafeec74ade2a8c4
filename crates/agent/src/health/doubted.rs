//! At the other members: what a source does whose agent is silent (I19).

use plimsoll_mysql::reach::{port_is_open, probe_pause, reachable};
use plimsoll_node::config::ServerConfig;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::HealthParts;

/// Tries the port of a source whose agent is silent, as long as the coordinator asks for it.
pub(crate) async fn reach(parts: HealthParts, stop: CancellationToken) {
    let mut view = parts.view.clone();
    let mut since = None;
    loop {
        let doubted = view.borrow_and_update().as_ref().and_then(|view| view.doubted.clone());
        let Some(address) = doubted else {
            parts.shared.change(|state| state.reaches = None);
            since = None;
            tokio::select! {
                () = stop.cancelled() => return,
                changed = view.changed() => if changed.is_err() { return },
            }
            continue;
        };
        let postgres = view.borrow().as_ref().is_some_and(|view| view.log_format.is_postgres());
        let reached =
            if postgres { port_is_open(&address).await } else { reachable(&address).await };
        parts.shared.change(|state| state.reaches = Some(reached));
        let pause = probe_pause(since.get_or_insert_with(Instant::now).elapsed());
        tokio::select! {
            () = stop.cancelled() => return,
            changed = view.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Probes whichever server the coordinator doubts, until `stop`.
pub(crate) async fn probe<F: Future<Output = ()>>(
    parts: &HealthParts,
    stop: CancellationToken,
    probe: impl Fn(String) -> F,
) {
    let mut view = parts.view.clone();
    let doubted = |view: &Option<plimsoll_replication::report::View>| {
        let view = view.as_ref().filter(|view| view.source != parts.config.name)?;
        view.doubted.clone()
    };
    loop {
        parts.link.details(|details| details.probe = None);
        let address = doubted(&view.borrow_and_update());
        let probing = async {
            if let Some(address) = &address {
                probe(address.clone()).await;
            }
            std::future::pending().await
        };
        let changed = async { view.wait_for(|view| doubted(view) != address).await.is_ok() };
        tokio::select! {
            () = stop.cancelled() => return,
            () = probing => {}
            alive = changed => if !alive { return },
        }
    }
}

/// This agent's own account, at another member's server.
pub(crate) fn at(own: &ServerConfig, address: &str) -> Option<ServerConfig> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']).to_owned();
    Some(ServerConfig { host, port: port.parse().ok()?, fallback_port: None, ..own.clone() })
}
