//! The state that all sessions of a router share.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_mysql::protocol::server::rsa_key::LazyRsaKey;
use plimsoll_mysql::protocol::server::tls::Tls;
use plimsoll_node::config::RouterConfig;
use tokio::sync::{Mutex, Semaphore, watch};

use super::accounts::users::User;
use super::backend::open::Connector;
use super::catalog::Catalogs;
use super::error::Error;
use super::greeting::{ServerProfile, learn};
use super::registry::Sessions;
use crate::fleet::{Fleet, Target};
use crate::level::Level;

pub struct Shared {
    pub config: RouterConfig,
    pub fleet: Fleet,
    pub connector: Connector,
    pub tls: Option<Tls>,
    pub rsa_key: LazyRsaKey,
    pub sessions: Arc<Sessions>,
    pub cancels: Cancels,
    pub catalogs: Catalogs,
    /// The cached greeting, and the server that it came from.
    profile: Mutex<Option<(Target, Arc<ServerProfile>)>>,
}

impl Shared {
    pub fn new(config: RouterConfig, fleet: Fleet, tls: Option<Tls>) -> Shared {
        let connector = Connector::new(&config, fleet.clone());
        let (rsa_key, sessions, cancels, catalogs, profile) = Default::default();
        Shared { config, fleet, connector, tls, rsa_key, sessions, cancels, catalogs, profile }
    }

    pub fn default_level(&self, user: &str) -> Level {
        Level::of(self.config.consistency_of(user))
    }

    /// The greeting to present to clients: the source's, or any server's if there is no source.
    pub async fn profile(&self) -> Result<Arc<ServerProfile>, Error> {
        let mut known = self.profile.lock().await;
        let source = self.fleet.source().ok();
        if let Some((target, profile)) = &*known
            && source.as_ref().is_none_or(|source| source == target)
        {
            return Ok(profile.clone());
        }
        let learned = learn(&self.connector, source, self.config.server_accounts).await;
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

/// Connections that ask a server at one time why another one has ended. A server that closes many at once
/// must not get as many logins.
const PROBES: usize = 4;

/// KILLs whose connections stay open afterwards, so that other routers can find their `killed` locks.
const NOTES: usize = 64;

/// What the sessions of a router share for cancelling.
pub struct Cancels {
    pub probes: Semaphore,
    pub notes: Arc<Semaphore>,
    /// The sessions whose statement has waited inside this router for some time, by id.
    pub waiting: watch::Sender<BTreeMap<u32, User>>,
}

impl Default for Cancels {
    fn default() -> Cancels {
        let (probes, notes) = (Semaphore::new(PROBES), Arc::new(Semaphore::new(NOTES)));
        Cancels { probes, notes, waiting: watch::Sender::default() }
    }
}
