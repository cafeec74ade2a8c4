//! Executes the decisions of [`Failover`](crate::failover::Failover), and an operator's switchover.

use plimsoll_mysql::reach::{port_is_open, probe_pause, reachable};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::dns;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::report::Controls;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::engine::{Asker, Event, Step, Switching};
use crate::failover::analysis::{Action, only_choice};
use crate::failover::{Act, durability, veto};
use crate::leader::task::{Answering, Core, SharedReports};
use crate::observed::cluster::Observed;
use crate::store::{DocumentStore, Error};

impl<S: DocumentStore> Core<S> {
    /// Checks the source, and executes the resulting actions.
    pub(crate) async fn watch(&mut self) -> Result<(), Error> {
        self.check_lease()?;
        let wall = Time::now().micros();
        let bypasses_quorum = {
            let snapshot = self.snapshot.borrow();
            let state = &snapshot.state;
            let reported = self.reports.lock().bypasses_quorum(&state.source, Instant::now());
            reported.filter(|reported| *reported != state.bypasses_quorum)
        };
        if let Some(bypasses_quorum) = bypasses_quorum {
            // Stored, so that the next leader knows it too.
            self.handle(Event::BypassesQuorum(bypasses_quorum), Answering::Nobody).await?;
            self.publish();
        }
        if let Some(member) = self.former_external_source() {
            let commands = self.engine.leave_server(&member);
            self.carry_out(commands, Answering::Nobody).await?;
        }
        self.set_controls(self.updated_controls()).await?;
        // A probe of the source may be the first connection there.
        self.snapshot
            .borrow()
            .controls
            .servers
            .values()
            .for_each(|address| dns::keep_resolved(address));
        let acts = {
            let snapshot = self.snapshot.borrow();
            self.failover.check(Observed::now(&snapshot, &self.reports.lock()))
        };
        for act in acts {
            match act {
                Act::Doubt(address) => {
                    self.reports.lock().doubt(address.clone());
                    if let Some(address) = address {
                        info!(
                            server = address,
                            "the source may have failed; asking the members to probe its server"
                        );
                        let postgres = self.snapshot.borrow().state.log_format.is_postgres();
                        tokio::spawn(try_port(address, postgres, self.reports.clone()));
                    }
                    self.publish();
                }
                Act::Promote { to, why, cause, ranking } => {
                    warn!(code = %Code::PROMOTED, %to, why, ranking = ranking.join("; "),
                        "promoting another source");
                    self.reports.lock().causes.decided = Some((wall, cause));
                    let event = Event::Succeeds { to, now: wall };
                    self.handle(event, Answering::Nobody).await?;
                }
                Act::Alarm(failover_alarm) => {
                    if let Some(Coded { code, text }) = &failover_alarm {
                        error!(%code, reason = text, "the failed source is not being replaced");
                    }
                    self.reports.lock().set_failover_alarm(failover_alarm);
                }
                Act::Move { to, why } => {
                    info!(%to, why, "starting a switchover");
                    self.reports.lock().causes.decided = Some((wall, why));
                    let event = Event::AsksSwitchover { asker: Asker(0), to, now: wall };
                    self.handle(event, Answering::Nobody).await?;
                }
                Act::Opened(shipper) => {
                    // Before the step is stored, so that a coordinator that dies in between repeats it.
                    self.opened();
                    self.reports.lock().protected_at = Some(Instant::now());
                    self.handle(Event::Opened(shipper), Answering::Nobody).await?;
                }
            }
        }
        self.cancel_blocked_switchover().await
    }

    /// The member that a cutover has left, while it still counts as having a server.
    fn former_external_source(&self) -> Option<MemberName> {
        let (snapshot, reports) = (self.snapshot.borrow(), self.reports.lock());
        let from = &snapshot.state.succession.as_ref()?.from;
        let is_external = reports.member(from)?.report.external;
        (is_external && *from != snapshot.state.source && snapshot.state.member(from)?.has_server)
            .then(|| from.clone())
    }

    /// The controls as they follow from the latest reports.
    fn updated_controls(&self) -> Controls {
        let (snapshot, reports) = (self.snapshot.borrow(), self.reports.lock());
        let observed = Observed::now(&snapshot, &reports);
        let mut controls = veto::record(observed);
        controls.only_choice = only_choice(observed);
        controls.relaxed = durability::permitted(&snapshot, &controls, &reports, Instant::now());
        let hosts = reports.coordinators.iter();
        controls.coordinators.extend(hosts.map(|one| (one.member.clone(), one.listen.clone())));
        controls.coordinators.retain(|member, _| snapshot.state.member(member).is_some());
        controls
    }

    /// A failed source does not finish its switchover. Left pending, that would run whenever the source returns.
    async fn cancel_blocked_switchover(&mut self) -> Result<(), Error> {
        let shipper = {
            let view = &self.snapshot.borrow().view;
            view.shipper.filter(|_| view.handover.is_some())
        };
        let Some(shipper) = shipper else { return Ok(()) };
        let Some(why) =
            self.reports.lock().failover_alarm().map(|failover_alarm| failover_alarm.text.clone())
        else {
            return Ok(());
        };
        info!(why, "the switchover is canceled");
        self.note_canceled(&why);
        let event = Event::HandedOver { asker: Asker(0), shipper, why_not: Some(why) };
        self.handle(event, Answering::Nobody).await
    }

    /// Tells the event history why the pending switchover is about to be canceled.
    pub(crate) fn note_canceled(&self, why: &str) {
        let pending = self.engine.state().succession.as_ref();
        if let Some(pending) = pending.filter(|change| change.step == Step::Closing) {
            self.reports.lock().causes.canceled = Some((pending.at, why.to_owned()));
        }
    }

    /// An operator's switchover, to the named member or to the best.
    pub(crate) async fn switch(
        &mut self,
        to: Option<MemberName>,
        answer: oneshot::Sender<Switching>,
    ) -> Result<(), Error> {
        let snapshot = self.snapshot.borrow().clone();
        let (from, wall) = (snapshot.state.source.clone(), Time::now().micros());
        let action =
            self.failover.switchover(Observed::now(&snapshot, &self.reports.lock()), to.as_ref());
        if !matches!(action, Action::Stay(_)) {
            self.reports.lock().causes.decided =
                Some((wall, "requested by an operator".to_owned()));
        }
        let outcome = match action {
            Action::Stay(obstacles) => Switching::Refused(obstacles[0].refusal(&from)),
            Action::Promote(_) if snapshot.controls.external => Switching::Refused(Coded::new(
                Code::EXTERNAL_SOURCE,
                format!(
                    "{from} cannot read the external source now, so the log may lack its last writes"
                ),
            )),
            Action::Promote(to) => {
                self.handle(Event::Succeeds { to: to.clone(), now: wall }, Answering::Nobody)
                    .await?;
                Switching::Started { from, to }
            }
            Action::SwitchOver(to) => {
                let event = Event::AsksSwitchover { asker: Asker(0), to, now: wall };
                return self.handle(event, Answering::Switcher(answer)).await;
            }
        };
        // The operator may have stopped waiting.
        drop(answer.send(outcome));
        Ok(())
    }

    /// Runs `on_promoted`. Routers learn the new source from the view; other clients need this hook.
    fn opened(&self) {
        let snapshot = self.snapshot.borrow();
        let Some(known) = snapshot.state.succession.clone() else { return };
        let took = Time::now().micros().saturating_sub(known.at) / 1000;
        info!(source = %known.to, before = %known.from, took_ms = took, "the new source is writable");
        let Some(command) = self.on_promoted.clone() else { return };
        let server = snapshot.registered.get(&known.to).and_then(|known| known.server.clone());
        let (host, port) =
            server.map_or_else(Default::default, |at| (at.host, at.port.to_string()));
        let environment = vec![
            ("PLIMSOLL_SOURCE", known.to.to_string()),
            ("PLIMSOLL_SOURCE_HOST", host),
            ("PLIMSOLL_SOURCE_PORT", port),
            ("PLIMSOLL_FORMER_SOURCE", known.from.to_string()),
        ];
        tokio::spawn(plimsoll_node::hook::run("on_promoted", command, environment));
    }
}

async fn try_port(address: String, postgres: bool, reports: SharedReports) {
    let doubted = Instant::now();
    loop {
        let began = Instant::now();
        let reached =
            if postgres { port_is_open(&address).await } else { reachable(&address).await };
        {
            let mut reports = reports.lock();
            if reports.doubted() != Some(&*address) {
                return;
            }
            reports.tried(reached, Instant::now());
        }
        reports.alert();
        tokio::time::sleep(probe_pause(doubted.elapsed()).saturating_sub(began.elapsed())).await;
    }
}
