//! All of an agent's shared handles, and the subset that each folder gets.
//!
//! Only the composition root and `http` know [`Parts`]. A part that needs another handle gets a new field
//! in its folder's struct.

use std::sync::Arc;

use plimsoll_mysql_backend::feed::Feeds;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::freshness::Freshness;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::Doors;
use plimsoll_node::token::{self, Token};
use plimsoll_node::wire::Identity;
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::{Handle, View};
use tokio::sync::{Mutex, Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::coordinator::CoordinatorParts;
use crate::coordinator::timestamp_roster::Timekeeping;
use crate::eligibility::EligibilityParts;
use crate::eligibility::handle::Eligibility;
use crate::health::HealthParts;
use crate::mysql::semi_sync::SemiSyncParts;
use crate::native::NativeParts;
use crate::peers::PeerParts;
use crate::postgres_server::server::Server;
use crate::rejoin::RejoinParts;
use crate::rejoin::discarded::Discarded;
use crate::rejoin::held_tail::Slot;
use crate::replica::ReplicaParts;
use crate::replica::pause::Hold;
use crate::seed::SeedParts;
use crate::seed::request::Requests;
use crate::source::SourceParts;
use crate::state::{AppliedWatch, CatchUp, Committed, Custody, Measured, Shared};
use crate::storage::StorageParts;
use crate::storage::archived::Archived;
use crate::storage::held::HeldNow;
use crate::verify::VerifyParts;
use crate::verify::lease::Verifications;

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct Parts {
    pub config: Arc<AgentConfig>,
    pub identity: Identity,
    pub doors: Doors,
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
    /// Somebody has declared where the replica stands: a stopped applier begins anew.
    pub adopted: Arc<Notify>,
    pub held_tail: Slot,
    pub discarded: Discarded,
    pub seed_requests: Requests,
    /// Whether the server is ours, or its own replication's.
    pub custody: Custody,
    /// Who holds it, holds the ACKs back: for milliseconds only.
    pub acks: Arc<Mutex<()>>,
    /// Holds the applier back.
    pub hold: Hold,
    pub verifications: Verifications,
    pub eligibility: Eligibility,
    pub feeds: Feeds,
    /// For routers.
    pub freshness: Freshness,
    pub timekeeping: Timekeeping,
    pub measured: Measured,
    /// In a cluster whose source is PostgreSQL.
    pub postgres_server: Option<Server>,
}

impl Parts {
    /// As an agent begins: nothing is told yet.
    pub fn new(
        config: Arc<AgentConfig>,
        (identity, doors, exporter): (Identity, Doors, Exporter),
        (log, archived): (LogHandle, Option<Archived>),
        (link, view): (Handle, watch::Receiver<Option<View>>),
        timekeeping: Timekeeping,
        stop: &CancellationToken,
    ) -> Parts {
        let shared = Shared::new(&config);
        Parts {
            catch_up: CatchUp::new(shared.clone()),
            discarded: Discarded::new(&config.data_dir, shared.clone()),
            seed_requests: Requests::load(&config.data_dir, shared.clone()),
            shared,
            custody: Custody::new(&config),
            feeds: Feeds::new(&config.data_dir.join("feeds"), stop.clone()),
            config,
            identity,
            doors,
            log,
            link,
            view,
            exporter,
            applied: AppliedWatch::default(),
            committed: Committed::default(),
            held: HeldNow::default(),
            archived,
            adopted: Arc::default(),
            held_tail: Slot::default(),
            acks: Arc::default(),
            hold: Hold::default(),
            verifications: Verifications::default(),
            eligibility: Eligibility::default(),
            freshness: Freshness::default(),
            timekeeping,
            measured: Measured::default(),
            postgres_server: None,
        }
    }

    /// Nothing that a role has told or held outlives it: as source, this member would hand out tokens
    /// for what a successor has never released; as replica, an alarm would stay that nobody clears.
    pub fn role_over(&self) {
        self.verifications.end_all(&self.hold);
        self.shared.role_over();
        self.applied.set(None);
        self.freshness.shown.role_over();
        drop(self.freshness.closings.take());
    }

    /// A client's token, if it names nothing that was given up.
    pub fn token(&self, text: &str) -> Result<Token, token::Error> {
        let view = self.view.borrow();
        let given_up = view.as_ref().map_or(&[][..], |view| &view.given_up);
        Token::parse(text, self.log.cluster())?.kept(given_up)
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
            custody: self.custody.clone(),
            acks: self.acks.clone(),
            freshness: self.freshness.clone(),
            timekeeping: self.timekeeping.clone(),
            eligibility: self.eligibility.clone(),
            semi_sync: self.semi_sync(),
            rejoin: self.rejoin(),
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
            adopted: self.adopted.clone(),
            custody: self.custody.clone(),
            hold: self.hold.clone(),
            eligibility: self.eligibility.clone(),
            freshness: self.freshness.clone(),
            measured: self.measured.clone(),
            rejoin: self.rejoin(),
            seed: self.seed(),
        }
    }

    pub fn seed(&self) -> SeedParts {
        SeedParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            log: self.log.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            eligibility: self.eligibility.clone(),
            freshness: self.freshness.clone(),
            requests: self.seed_requests.clone(),
            rejoin: self.rejoin(),
        }
    }

    pub fn rejoin(&self) -> RejoinParts {
        RejoinParts {
            config: self.config.clone(),
            log: self.log.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            held_tail: self.held_tail.clone(),
            identity: self.identity.clone(),
            discarded: self.discarded.clone(),
        }
    }

    pub fn native(&self) -> NativeParts {
        NativeParts {
            config: self.config.clone(),
            log: self.log.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            adopted: self.adopted.clone(),
            custody: self.custody.clone(),
            semi_sync: self.semi_sync(),
        }
    }

    pub fn semi_sync(&self) -> SemiSyncParts {
        SemiSyncParts {
            config: self.config.clone(),
            log: self.log.clone(),
            link: self.link.clone(),
            shared: self.shared.clone(),
            catch_up: self.catch_up.clone(),
            custody: self.custody.clone(),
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
            adopted: self.adopted.clone(),
        }
    }

    pub fn peers(&self) -> PeerParts {
        PeerParts {
            snapshots: self.verify(),
            config: self.config.clone(),
            identity: self.identity.clone(),
            view: self.view.clone(),
            log: self.log.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            catch_up: self.catch_up.clone(),
            eligibility: self.eligibility.clone(),
            freshness: self.freshness.clone(),
            timekeeping: self.timekeeping.clone(),
        }
    }

    pub fn coordinator(&self) -> CoordinatorParts {
        CoordinatorParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            doors: self.doors.clone(),
            log: self.log.clone(),
            link: self.link.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            measured: self.measured.clone(),
        }
    }

    pub fn eligibility(&self) -> EligibilityParts {
        EligibilityParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            log: self.log.clone(),
            view: self.view.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            eligibility: self.eligibility.clone(),
        }
    }

    pub fn verify(&self) -> VerifyParts {
        VerifyParts {
            config: self.config.clone(),
            log: self.log.clone(),
            shared: self.shared.clone(),
            applied: self.applied.clone(),
            catch_up: self.catch_up.clone(),
            acks: self.acks.clone(),
            hold: self.hold.clone(),
            verifications: self.verifications.clone(),
            eligibility: self.eligibility.clone(),
        }
    }
}
