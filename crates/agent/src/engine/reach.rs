//! At every member: whether the port of a source whose agent is silent still accepts connections (I19).

use plimsoll_mysql::reach::{port_is_open, probe_pause, reachable};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::health::HealthParts;

/// Tries the port of a source whose agent is silent, as long as the coordinator asks for it.
pub(crate) async fn reach(parts: HealthParts, stop: CancellationToken) {
    let mut view = parts.view.clone();
    let mut since = None;
    loop {
        let doubted = view.borrow_and_update().as_ref().and_then(|view| view.doubted.clone());
        let Some(address) = doubted else {
            parts.shared.change(|state| state.reaches_source = None);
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
        parts.shared.change(|state| state.reaches_source = Some(reached));
        let pause = probe_pause(since.get_or_insert_with(Instant::now).elapsed());
        tokio::select! {
            () = stop.cancelled() => return,
            changed = view.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}
