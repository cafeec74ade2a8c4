//! The timestamp server that every agent hosts, appointed or not, and the list of appointed servers.

use plimsoll_replication::report::{Handle, View};
use plimsoll_replication::timestamp::{Roster, Server};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What the other parts see of it.
#[derive(Debug, Clone)]
pub(crate) struct Timekeeping {
    /// Serves timestamp clients at the member port.
    pub server: Server,
    /// Whom to ask for timestamps.
    pub rosters: watch::Receiver<Option<Roster>>,
}

/// Carries the coordinator's word to the server and to clients, and the server's to the coordinator,
/// until `stop`. While there is no coordinator, all go on with what they know.
pub(crate) async fn follow(
    server: Server,
    link: Handle,
    mut view: watch::Receiver<Option<View>>,
    rosters: watch::Sender<Option<Roster>>,
    stop: CancellationToken,
) {
    let (mut server_state, mut controls) = (server.current_state(), link.watch_controls());
    loop {
        if let Some(view) = &*view.borrow_and_update() {
            server.observe(&view.timestamps);
            server.set_commit_wait(controls.borrow_and_update().max_clock_skew.is_some());
            rosters.send_if_modified(|known| {
                let now = view.roster();
                let changed = now.is_some() && *known != now;
                if changed {
                    *known = now;
                }
                changed
            });
        }
        link.timestamps(server_state);
        tokio::select! {
            () = stop.cancelled() => return,
            // Its end is the link's, and so the agent's.
            Ok(()) = view.changed() => {}
            Ok(()) = controls.changed() => {}
            moved = server.moved(server_state.configuration) => server_state = moved,
        }
    }
}
