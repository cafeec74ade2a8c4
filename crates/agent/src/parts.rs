//! All of an agent's shared handles, and the subset that each folder gets.
//!
//! Only the composition root, `http` and `engine` know [`Parts`]. A part that needs another handle gets a new field
//! in its folder's struct.

use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use plimsoll_node::explain::Coded;
use plimsoll_node::freshness::Freshness;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::ProcessCredentials;
use plimsoll_node::token::Token;
use plimsoll_node::token_list;
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use plimsoll_replication::ship::latest::LatestCommit;
use tokio::sync::{Mutex, Notify, watch};

use crate::coordinator::CoordinatorParts;
use crate::coordinator::timestamp_roster::Timekeeping;
use crate::health::HealthParts;
use crate::peers::PeerParts;
use crate::peers::interface::LocalServer;
use crate::replica::ReplicaParts;
use crate::replica::pause::Hold;
use crate::replica::seed_request::Requests;
use crate::source::SourceParts;
use crate::state::{AppliedWatch, AttachmentState, CatchUp, Committed, Measured, Shared};
use crate::storage::StorageParts;
use crate::storage::archived::Archived;
use crate::storage::held::HeldNow;

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct Parts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub process_credentials: ProcessCredentials,
    pub log: LogHandle,
    pub link: Handle,
    pub view: watch::Receiver<Option<View>>,
    pub exporter: Exporter,
    pub shared: Shared,
    pub catch_up: CatchUp,
    pub applied: AppliedWatch,
    pub committed: Committed,
    /// What keeps the log from becoming shorter.
    pub held: HeldNow,
    /// Where the log goes on backwards; `None` where it does not.
    pub archived: Option<Archived>,
    /// Restarts a stopped applier, for example after `plimsoll adopt`, a retry or a log repair.
    pub restart_applier: Arc<Notify>,
    pub seed_requests: Requests,
    /// Whether the server is ours, or its own replication's.
    pub attachment: AttachmentState,
    /// Holding this lock delays ACKs, so hold it for milliseconds only.
    pub acks: Arc<Mutex<()>>,
    /// Holds the applier back.
    pub hold: Hold,
    /// For routers.
    pub freshness: Freshness,
    pub latest_commit: LatestCommit,
    pub timekeeping: Timekeeping,
    pub measured: Measured,
}

impl Parts {
    /// The state of an agent that has just started.
    pub fn new(
        config: Arc<AgentConfig>,
        (identity, process_credentials, exporter): (Identity, ProcessCredentials, Exporter),
        (log, archived): (LogHandle, Option<Archived>),
        (link, view): (Handle, watch::Receiver<Option<View>>),
        timekeeping: Timekeeping,
    ) -> Parts {
        let shared = Shared::new(&config);
        Parts {
            latest_commit: LatestCommit::new(&identity),
            catch_up: CatchUp::new(shared.clone()),
            seed_requests: Requests::load(&config.data_dir, shared.clone()),
            shared,
            attachment: AttachmentState::new(&config),
            config,
            identity,
            process_credentials,
            log,
            link,
            view,
            exporter,
            applied: AppliedWatch::default(),
            committed: Committed::default(),
            held: HeldNow::default(),
            archived,
            restart_applier: Arc::default(),
            acks: Arc::default(),
            hold: Hold::default(),
            freshness: Freshness::default(),
            timekeeping,
            measured: Measured::default(),
        }
    }

    /// Clears all that a role has reported or held. Otherwise a former source would issue tokens for transactions
    /// that its successor never acknowledged, and a former replica would keep an alarm that nothing clears.
    pub fn clear_role(&self) {
        self.shared.clear_role();
        self.applied.set(None);
        self.freshness.visibility.clear_role();
        drop(self.freshness.closings.take());
    }

    /// A client's token or header as a position, if it names nothing that was given up.
    pub fn token(&self, text: &str) -> Result<Token, Coded> {
        let view = self.view.borrow();
        let given_up = view.as_ref().map_or(&[][..], |view| &view.given_up);
        token_list::position(text, self.log.cluster(), given_up)
    }

    pub fn source(&self) -> SourceParts {
        SourceParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            log: self.log.clone(),
            link: self.link.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            catch_up: self.catch_up.clone(),
            archived: self.archived.clone(),
            attachment: self.attachment.clone(),
            acks: self.acks.clone(),
            freshness: self.freshness.clone(),
            timekeeping: self.timekeeping.clone(),
        }
    }

    pub fn replica(&self) -> ReplicaParts {
        ReplicaParts {
            config: self.config.clone(),
            log: self.log.clone(),
            link: self.link.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            hold: self.hold.clone(),
            measured: self.measured.clone(),
            identity: self.identity.clone(),
            seed_requests: self.seed_requests.clone(),
        }
    }

    pub fn health(&self) -> HealthParts {
        HealthParts {
            config: self.config.clone(),
            link: self.link.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
        }
    }

    pub fn storage(&self) -> StorageParts {
        StorageParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            log: self.log.clone(),
            link: self.link.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            archived: self.archived.clone(),
            held: self.held.clone(),
            restart_applier: self.restart_applier.clone(),
        }
    }

    pub fn peers(&self, server: Arc<dyn LocalServer>) -> PeerParts {
        PeerParts {
            server,
            config: self.config.clone(),
            identity: self.identity.clone(),
            view: self.view.clone(),
            log: self.log.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            catch_up: self.catch_up.clone(),
            freshness: self.freshness.clone(),
            timekeeping: self.timekeeping.clone(),
        }
    }

    pub fn coordinator(&self) -> CoordinatorParts {
        CoordinatorParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            process_credentials: self.process_credentials.clone(),
            log: self.log.clone(),
            link: self.link.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            measured: self.measured.clone(),
            hold: self.hold.clone(),
        }
    }
}
