//! The router's MySQL protocol proxy. Applications log in as at a server, and each command is routed to a suitable
//! server.
//!
//! Clients of either flavor can connect. Answers are relayed packet by packet as they arrive. The router parses only
//! enough to find the end of an answer and the session's status.
//!
//! A command passes `listener` -> `login` -> `session` -> `routing` -> `backend`. `builtin`, `prepared`, `cancel` and
//! `hand_over` handle the commands that cannot simply be relayed. The packets are defined in
//! `plimsoll_mysql::protocol::server`.
//!
//! Invariants: a session's memory is bounded, whatever passes through it; a slow side applies backpressure to the
//! other; an unknown command is an error, never OK; no commit is acknowledged before the quorum has confirmed it; a
//! command that may have run is never sent again, unless it certainly only read.
//!
//! `statement` classifies SQL, and `fleet` tracks freshness. Answers are not changed, except to remove session
//! tracking that the client did not ask for.

mod backend;
pub mod builtin;
mod cancel;
mod error;
pub mod fuzzing;
mod hand_over;
mod listener;
pub mod login;
pub mod prepared;
mod routing;
mod session;

pub use error::Error;
pub(crate) use listener::Front;
pub use session::registry::Sessions;

use std::sync::Arc;

use plimsoll_mysql::protocol::server::rsa_key::LazyRsaKey;
use plimsoll_mysql::protocol::server::tls::Tls;
use plimsoll_node::config::RouterConfig;
use tokio::sync::Mutex;

use self::login::greeting::ServerProfile;
use self::login::users::Users;
use crate::fleet::{Fleet, Target};
use crate::level::Level;

struct Shared {
    config: RouterConfig,
    fleet: Fleet,
    users: Users,
    directory: login::directory::Directory,
    repeats: login::repeats::Repeats,
    tls: Option<Tls>,
    rsa_key: LazyRsaKey,
    sessions: Arc<Sessions>,
    cancels: cancel::Cancels,
    catalogs: session::catalog::Catalogs,
    /// The cached greeting, and the server that it came from.
    profile: Mutex<Option<(Target, Arc<ServerProfile>)>>,
}

impl Shared {
    fn default_level(&self, user: &str) -> Level {
        Level::of(self.config.consistency_of(user))
    }
}

impl Shared {
    /// The greeting to present to clients: the source's, or any server's if there is no source.
    async fn profile(&self) -> Result<Arc<ServerProfile>, Error> {
        let mut known = self.profile.lock().await;
        let source = self.fleet.source().ok();
        if let Some((target, profile)) = &*known
            && source.as_ref().is_none_or(|source| source == target)
        {
            return Ok(profile.clone());
        }
        let learned = login::greeting::learn(self, source).await;
        match (learned, &*known) {
            (Ok((target, profile)), _) => {
                let profile = Arc::new(profile);
                *known = Some((target, profile.clone()));
                Ok(profile)
            }
            // Keep the last known greeting.
            (Err(_), Some((_, profile))) => Ok(profile.clone()),
            (Err(error), None) => Err(error),
        }
    }
}
