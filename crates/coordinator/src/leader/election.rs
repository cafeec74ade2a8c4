//! Leads whenever the store's lease is free, and otherwise stands by.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{ErrorClass, causes};
use plimsoll_node::config::{CoordinatorConfig, StoreConfig};
use plimsoll_node::explain::Code;
use plimsoll_replication::report::Knowledge;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::recorder;
use super::task::{self, Core, LeaseDeadline, SharedReports};
use super::term::{Leadership, Term};
use crate::engine::{Member, Settings};
use crate::failover::REGISTERS_WITHIN;
use crate::failover::policy::Policy;
use crate::store::{Configured, DocumentStore, Error, Lease};

/// Between two renewals of the lease: several may fail before it runs out.
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// The interval between checks of another coordinator's lease.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A leader that has lost its lease leaves it free for this long. The others ask several times meanwhile.
const STAND_ASIDE: Duration = Duration::from_secs(1);

/// The channels to the ports, which outlive a change of store.
pub(crate) struct Outputs {
    pub leadership: watch::Sender<Leadership>,
    pub recorded: watch::Sender<recorder::Current>,
}

impl Outputs {
    /// Leads or stands by on `store`, until `stop` or a fatal error.
    pub async fn campaign(
        &self,
        config: CoordinatorConfig,
        store: Configured,
        stop: CancellationToken,
    ) -> Result<(), Error> {
        let (leadership, over) = (self.leadership.clone(), stop.child_token());
        let recording = recorder::record(
            store.clone(),
            leadership.subscribe(),
            self.recorded.clone(),
            over.clone(),
        );
        let turns = async {
            let ended = Box::pin(Turns { config, store, leadership }.take(stop)).await;
            over.cancel();
            ended
        };
        tokio::join!(turns, Box::pin(recording)).0
    }
}

/// Leads whenever the lease is free.
pub(crate) struct Turns<S> {
    pub config: CoordinatorConfig,
    pub store: S,
    pub leadership: watch::Sender<Leadership>,
}

impl<S: DocumentStore> Turns<S> {
    /// Runs until `stop`, or until a fatal error of the store.
    pub async fn take(self, stop: CancellationToken) -> Result<(), Error> {
        let mut known = None;
        // When a coordinator was first and last seen to lead, without a long gap in between.
        let mut followed: Option<(Instant, Instant)> = None;
        // The cause may be this host's disk. It could then win again, and keep a working coordinator from leading.
        let mut has_failed = false;
        let ended = loop {
            let Some(lease) = stop.run_until_cancelled(self.ask(has_failed)).await else {
                break Ok(());
            };
            let now = Instant::now();
            followed = followed.filter(|(_, last)| now - *last < REGISTERS_WITHIN);
            let ended = match lease {
                Ok(Lease::Ours(until)) => {
                    let took_over =
                        followed.is_some_and(|(first, _)| now - first >= REGISTERS_WITHIN);
                    let ended = self.term(until, took_over, &mut known, &stop).await;
                    followed = Some((followed.map_or(now, |(first, _)| first), Instant::now()));
                    has_failed = matches!(ended, Err(Error::Deposed | Error::Etcd { .. }));
                    ended
                }
                Ok(Lease::Theirs(leader)) => {
                    followed = Some((followed.map_or(now, |(first, _)| first), now));
                    // Its own lease is still there if it could not release it.
                    has_failed &=
                        leader.listen == self.config.listen && leader.http == self.config.http;
                    self.set_leadership(Leadership::Standby(leader));
                    Ok(())
                }
                Err(error) => Err(error),
            };
            match ended {
                Err(error) if error.class() == ErrorClass::Fatal => break Err(error),
                // Another coordinator may lead by now. The next check shows that.
                Err(error) if error.class() == ErrorClass::Fenced => {}
                Err(error) => self.set_leadership(Leadership::StoreUnusable(causes(&error))),
                Ok(()) => {}
            }
            if stop.run_until_cancelled(sleep(CHECK_EVERY)).await.is_none() {
                break Ok(());
            }
        };
        self.store.release().await;
        ended
    }

    /// Asks for the lease. `stands_aside`: only after it has been free for [`STAND_ASIDE`].
    async fn ask(&self, stands_aside: bool) -> Result<Lease, Error> {
        let mut free_since = None;
        while stands_aside && free_since.is_none_or(|since: Instant| since.elapsed() < STAND_ASIDE)
        {
            if let Some(leader) = self.store.stand_aside().await? {
                return Ok(Lease::Theirs(leader));
            }
            free_since.get_or_insert_with(Instant::now);
            sleep(CHECK_EVERY).await;
        }
        self.store.lease().await
    }

    /// Publishes the state, and logs it if it has changed.
    fn set_leadership(&self, leadership: Leadership) {
        let before = self.leadership.borrow().clone();
        match (&before, &leadership) {
            (Leadership::Standby(known), Leadership::Standby(leader)) if known == leader => return,
            (_, Leadership::Standby(leader)) => info!(leader = leader.http, "standing by"),
            (Leadership::StoreUnusable(_), Leadership::StoreUnusable(_)) => {}
            (_, Leadership::StoreUnusable(why)) => {
                warn!(code = %Code::ETCD, why, "cannot become the leader: the store is unusable");
            }
            _ => {}
        }
        self.leadership.send_replace(leadership);
    }

    /// Leads until the lease is lost, the store fails, or `stop`.
    async fn term(
        &self,
        until: Instant,
        took_over: bool,
        known: &mut Option<Knowledge>,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let config = &self.config;
        let (renewed, lease_deadline) = watch::channel(until);
        let (lease_deadline, reports) = (LeaseDeadline(lease_deadline), SharedReports::default());
        let parts = task::Parts {
            store: self.store.clone(),
            reports: reports.clone(),
            lease_deadline: lease_deadline.clone(),
            policy: Policy::of(config),
            on_promoted: config.on_promoted.clone(),
            known: *known,
            log_reader: config.log_reader.as_ref().map(member),
            observe: config.starts_observing,
            joins: config.join.is_some() || config.managed_etcd.is_some(),
            // A managed etcd is filled from the embedded store.
            creates: config.managed_etcd.as_ref().is_none_or(|managed| {
                managed.first && matches!(config.store, StoreConfig::Folder(_))
            }),
        };
        let (mut core, handle) = Core::start(parts, &settings(config)).await?;
        core.failover.took_over = took_over;
        // The last leader would have stored a bypass.
        reports.lock().protected_at = took_over.then(Instant::now);
        let over = stop.child_token();
        let snapshots = handle.watch();
        let (http, began) = (config.http.clone(), Instant::now());
        let term = Term { core: handle, reports, lease_deadline, over: over.clone(), http, began };
        self.leadership.send_replace(Leadership::Leads(Arc::new(term)));
        let ended = tokio::select! {
            ended = core.run(stop.clone()) => ended,
            () = self.renew(renewed) => Err(Error::Deposed),
        };
        over.cancel();
        *known = Some(snapshots.borrow().state.knowledge());
        self.leadership.send_replace(Leadership::Begins);
        if let Err(error) = &ended {
            info!(error = causes(error), "this coordinator is no longer the leader");
        }
        ended
    }

    /// Returns when the lease has expired, or another coordinator has it.
    async fn renew(&self, renewed: watch::Sender<Instant>) {
        loop {
            sleep(RENEW_EVERY).await;
            let until = *renewed.borrow();
            match timeout_at(until, self.store.lease()).await {
                Ok(Ok(Lease::Ours(until))) => drop(renewed.send_replace(until)),
                Ok(Ok(Lease::Theirs(_))) | Err(_) => return,
                Ok(Err(error)) if error.class() == ErrorClass::Fenced => return,
                // A retry may succeed before the lease expires.
                Ok(Err(error)) => debug!(error = causes(&error), "cannot renew the lease"),
            }
        }
    }
}

pub(crate) fn settings(config: &CoordinatorConfig) -> Settings {
    Settings {
        source: config.source.clone(),
        rule: config.rule(),
        ack: config.ack,
        members: config.members.iter().map(member).collect(),
        timestamps: config.timestamps,
        shared: matches!(config.store, StoreConfig::Etcd(_)),
    }
}

fn member(member: &plimsoll_node::config::MemberConfig) -> Member {
    Member {
        name: member.name.clone(),
        listen: member.listen.clone(),
        has_server: !member.witness,
        domain: member.domain.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::engine::State;
    use crate::store::{Document, Leader, Revision, Store, load_state, save_state};

    const LEASE: Duration = Duration::from_secs(4);

    #[derive(Default)]
    struct Content {
        holder: Option<Leader>,
        document: Option<(Revision, Document)>,
        /// This coordinator's requests for the lease hang.
        slow: Option<String>,
    }

    /// A store whose lease outlasts a stall, as etcd's does when only the answers are late.
    #[derive(Clone)]
    struct Shared(Arc<Mutex<Content>>, Leader);

    impl Store for Shared {
        async fn lease(&self) -> Result<Lease, Error> {
            if self.0.lock().unwrap().slow.take_if(|slow| *slow == self.1.http).is_some() {
                sleep(2 * LEASE).await;
            }
            let holder = self.0.lock().unwrap().holder.get_or_insert(self.1.clone()).clone();
            Ok(if holder == self.1 {
                Lease::Ours(Instant::now() + LEASE)
            } else {
                Lease::Theirs(holder)
            })
        }

        async fn release(&self) {
            self.0.lock().unwrap().holder.take_if(|holder| *holder == self.1);
        }

        async fn stand_aside(&self) -> Result<Option<Leader>, Error> {
            self.release().await;
            Ok(self.0.lock().unwrap().holder.clone())
        }

        async fn load(&self) -> Result<Option<(Revision, State)>, Error> {
            load_state(self).await
        }

        async fn compare_and_set(
            &self,
            expected: Option<Revision>,
            state: &State,
        ) -> Result<Revision, Error> {
            save_state(self, expected, state).await
        }
    }

    impl DocumentStore for Shared {
        async fn load_document(&self) -> Result<Option<(Revision, Document)>, Error> {
            Ok(self.0.lock().unwrap().document.clone())
        }

        async fn save_document(
            &self,
            expected: Option<Revision>,
            document: &Document,
        ) -> Result<Revision, Error> {
            let next = expected.unwrap_or(0) + 1;
            self.0.lock().unwrap().document = Some((next, document.clone()));
            Ok(next)
        }
    }

    fn start(content: &Arc<Mutex<Content>>, name: &str) -> watch::Receiver<Leadership> {
        let config = crate::tests::config("unused".as_ref(), name, 1);
        let config = CoordinatorConfig { http: name.to_owned(), ..config };
        let store =
            Shared(content.clone(), Leader { http: name.to_owned(), listen: name.to_owned() });
        let (leadership, leaderships) = watch::channel(Leadership::Begins);
        tokio::spawn(Turns { config, store, leadership }.take(CancellationToken::new()));
        leaderships
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_leader_leads_again_only_if_no_other_does() {
        let content = Arc::default();
        let first = start(&content, "first:1");
        sleep(CHECK_EVERY).await;
        let stall = async || {
            content.lock().unwrap().slow = Some("first:1".to_owned());
            sleep(LEASE + Duration::from_secs(2)).await;
        };
        stall().await;
        assert!(first.borrow().term().is_ok(), "a sole coordinator does not lead again");

        let second = start(&content, "second:1");
        stall().await;
        assert!(second.borrow().term().is_ok(), "the slow one has kept the lease");
        assert_eq!(first.borrow().leader().unwrap().http, "second:1");
    }
}
