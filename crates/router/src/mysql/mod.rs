//! The router's MySQL protocol: applications log in as at a server, and each of their commands goes to
//! the server where it belongs.
//!
//! In: connections of any client of either flavor. Out: what the servers answer, packet by packet, as
//! they send it; only what tells where an answer ends and how the session stands is looked into.
//!
//! The way of a command: `listener` -> `login` -> `session` -> `routing` -> `backend`. `builtin`, `prepared`, `cancel`
//! and `hand_over` take the commands that cannot simply be passed on. The packets are `plimsoll_mysql::protocol::server`'s.
//!
//! Invariants: a session's memory is bounded, whatever passes through it; a slow side slows the other down;
//! a command that is not known is an error,
//! never OK; no commit is acknowledged before the quorum has confirmed it; what may have run is never given twice, unless it certainly only read.
//!
//! Does not: judge SQL (`statement`), know who is fresh (`fleet`), or change an answer but for what the
//! client did not ask to be told.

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
pub use listener::Front;
pub use session::registry::Sessions;

use std::sync::Arc;

use plimsoll_mysql::protocol::server::rsa_key::LazyRsaKey;
use plimsoll_mysql::protocol::server::tls::Tls;
use plimsoll_node::config::RouterConfig;
use tokio::sync::Mutex;

use self::login::greeting::Face;
use self::login::users::Users;
use crate::fleet::{Fleet, Target};
use crate::level::Level;

/// What the sessions of a router share.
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
    /// As of which server the router shows itself.
    face: Mutex<Option<(Target, Arc<Face>)>>,
}

impl Shared {
    fn default_level(&self, user: &str) -> Level {
        Level::of(self.config.consistency_of(user))
    }
}

impl Shared {
    /// What the router shows of itself: as the source, or where there is none as any server.
    async fn face(&self) -> Result<Arc<Face>, Error> {
        let mut known = self.face.lock().await;
        let source = self.fleet.source().ok();
        if let Some((target, face)) = &*known
            && source.as_ref().is_none_or(|source| source == target)
        {
            return Ok(face.clone());
        }
        let learned = login::greeting::learn(self, source).await;
        match (learned, &*known) {
            (Ok((target, face)), _) => {
                let face = Arc::new(face);
                *known = Some((target, face.clone()));
                Ok(face)
            }
            // The cluster still looks as it did.
            (Err(_), Some((_, face))) => Ok(face.clone()),
            (Err(error), None) => Err(error),
        }
    }
}
