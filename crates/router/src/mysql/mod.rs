//! The router's MySQL protocol: applications log in as at a server, and each of their commands goes to
//! the server where it belongs.
//!
//! In: connections of any client of either family. Out: what the servers answer, packet by packet, as
//! they send it; only what tells where an answer ends and how the session stands is looked into.
//!
//! The way of a command: `listener` -> `door` (who is it) -> `session` (what is it) -> `places` (where
//! does it run) -> `exchange` and `relay` (there and back). `answer`, `ok`, `state`, `statements`,
//! `attributes`, `held`, `literal`, `own_sql`, `parameters`, `tracking` and `table` are pure.
//!
//! Invariants: a session's memory is bounded, whatever passes through it ([`command::HELD_MAX`],
//! [`pipe`], [`statements`]); a slow side slows the other down; a command that is not known is an error,
//! never OK; no commit is acknowledged before the quorum has confirmed it; what may have run is never given twice, unless it certainly only read.
//!
//! Does not: judge SQL (`statement`), know who is fresh (`fleet`), or change an answer but for what the
//! client did not ask to be told.

mod admission;
#[doc(hidden)]
pub mod answer;
#[doc(hidden)]
pub mod attributes;
mod backend;
mod cancel;
mod catalog;
mod client;
#[doc(hidden)]
pub mod command;
mod commits;
#[doc(hidden)]
pub mod door;
mod error;
mod exchange;
mod face;
#[doc(hidden)]
pub mod fuzzing;
mod hand_over;
mod held;
mod idle;
mod inspect;
mod listener;
mod literal;
#[doc(hidden)]
pub mod ok;
mod own;
mod own_prepared;
#[doc(hidden)]
pub mod own_sql;
#[doc(hidden)]
pub mod parameters;
mod parse_context;
#[doc(hidden)]
pub mod pipe;
mod places;
mod prepared;
mod process_list;
mod read_only;
mod readers;
mod reads;
mod record;
#[doc(hidden)]
pub mod relay;
mod release_probe;
mod replication;
#[doc(hidden)]
pub mod rsa_key;
mod session;
mod session_defaults;
mod sessions;
mod source_connection;
mod state;
#[doc(hidden)]
pub mod statements;
#[doc(hidden)]
pub mod table;
#[doc(hidden)]
pub mod tls;
mod tracking;
mod users;

pub use error::Error;
pub use listener::Front;
pub use sessions::Sessions;

use std::sync::Arc;

use plimsoll_node::config::RouterConfig;
use tokio::sync::Mutex;

use self::face::Face;
use self::tls::Tls;
use self::users::Users;
use super::fleet::{Fleet, Target};
use super::level::Level;

/// What the sessions of a router share.
struct Shared {
    config: RouterConfig,
    fleet: Fleet,
    users: Users,
    tls: Option<Tls>,
    rsa_key: rsa_key::LazyRsaKey,
    sessions: Arc<Sessions>,
    cancels: cancel::Cancels,
    catalogs: catalog::Catalogs,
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
        let learned = face::learn(self, source).await;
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
