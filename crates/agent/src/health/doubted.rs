//! At the other members: what a source does whose agent is silent (I19).

use plimsoll_node::config::ServerConfig;
use tokio_util::sync::CancellationToken;

use super::HealthParts;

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
        parts.link.update(|report| report.probe = None);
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
    let (host, port) = plimsoll_node::address::split(address)?;
    Some(ServerConfig { host: host.to_owned(), port, fallback_port: None, ..own.clone() })
}
