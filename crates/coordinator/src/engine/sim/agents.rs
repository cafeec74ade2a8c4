//! Messages between agents and the coordinator, and the rebuild of the store from the agents.

use super::*;
use crate::recover::rebuild::{MemberAnswer, rebuild};

impl World {
    fn registration(&self, index: usize) -> Registration {
        let (voter, log) = (self.voter(index), &self.logs[index]);
        Registration {
            member: voter.member,
            log: Some(LogIdentity { cluster: CLUSTER, incarnation: voter.incarnation }),
            listen: String::new(),
            http: String::new(),
            server: None,
            tail: log.flushed_tail(),
            promised: self.knows(index).shipper.map(|shipper| shipper.epoch),
            log_formats: LogFormats::OURS,
            timestamps: None,
            weights: true,
            known: (self.bug != Bug::ReportsEpochOnly).then(|| self.knows(index)),
        }
    }

    /// The agent's knowledge from views, promises and grants.
    fn knows(&self, index: usize) -> Knowledge {
        let own = self.ships.iter().filter(|ship| ship.at == index);
        let granted = own.map(|ship| ship.grant.shipper).max_by_key(|shipper| shipper.epoch);
        let of = |shipper| Knowledge::of_grant(CLUSTER, shipper);
        let known = of(granted).and(&of(self.logs[index].gate.promised()));
        self.views[index].as_ref().map_or(known, |view| known.and(&Knowledge::from(view)))
    }

    /// The agent usually gets a view with the answer.
    pub(super) fn register(&mut self, index: usize) {
        let registration = self.registration(index);
        self.handle(Event::Registers { asker: Asker(0), registration: registration.into() });
        self.accepts_view(index);
    }

    /// Whether the agent accepts the current view. An older store sends none, and an agent rejects one that
    /// is older than its own.
    pub(super) fn accepts_view(&mut self, index: usize) -> bool {
        let view = self.engine.view(0);
        let now = Knowledge::from(&view);
        let known = self.views[index].as_ref().map(Knowledge::from);
        let newest = known.is_none_or(|known| known.beyond(&now).is_none());
        let takes = newest && self.engine.store_is_old().is_none() || self.bug == Bug::TakesOlder;
        if takes {
            self.views[index] = Some(view);
        }
        takes
    }

    /// Restores an older copy of the store. Every agent has first received the newer store's last view.
    pub(super) fn restore_copy(&mut self) {
        for index in 0..MEMBERS {
            self.accepts_view(index);
        }
        self.newest = std::mem::replace(&mut self.stored, self.copy.clone());
        (self.engine, _) = Engine::start(self.copy.clone(), &self.settings, CLUSTER);
        self.restored += 1;
    }

    /// Restores the copy, and requests a change and a grant before all members have registered.
    pub(super) fn ask_a_copy(&mut self) {
        if self.copy.is_none() || self.engine.store_is_old().is_some() {
            return;
        }
        self.restore_copy();
        (0..self.below(MEMBERS)).for_each(|index| self.register(index));
        let tolerate = Some(1 + self.below(2));
        self.ask(Wanted::QuorumPolicy { tolerate, domains: None, weights: Weighing::Stays });
        self.ask_grant();
        (0..MEMBERS).for_each(|index| self.register(index));
    }

    fn current(&self, ship: usize) -> bool {
        let view = self.engine.view(0);
        self.bug == Bug::ZombieViews || view.shipper == Some(self.ships[ship].grant.shipper)
    }

    /// The shipper sees the newest view, and tells the coordinator what it has committed.
    pub(super) fn talk(&mut self, ship: usize) {
        let at = self.ships[ship].at;
        let kept = self.views[at].clone();
        if !self.engine.registered().contains_key(&name(at)) {
            self.register(at);
        }
        let accepted = self.accepts_view(at);
        if self.bug == Bug::Forgets {
            self.views[at] = kept;
        }
        let current = accepted && self.current(ship);
        let joint = self.engine.view(0).config;
        let Ship { grant, log, tracker, commit, start, .. } = &mut self.ships[ship];
        let (shipper, epoch) = (grant.shipper, grant.shipper.epoch.get());
        let Some(tracker) = tracker else { return };
        let newer = |a: &[QuorumConfig], b: &[QuorumConfig]| {
            a.last().map(|config| config.generation) > b.last().map(|config| config.generation)
        };
        if current && joint.len() > 1 && newer(&joint, tracker.configs()) {
            log.push((epoch, joint[1].generation));
            tracker.set_configs(joint);
        }
        let under = tracker.configs();
        let complete = *commit > *start;
        let last = under.last().map_or(0, |config| config.generation);
        let written = log.iter().position(|entry| *entry == (epoch, last));
        let changed = under.len() > 1 && written.is_some_and(|at| *commit > at);
        if changed || (self.bug == Bug::NarrowEarly && under.len() > 1) {
            tracker.set_configs(under[1..].to_vec());
        }
        let over = tracker.configs().len() == 1 && written.is_some();
        let opens = complete && !self.ships[ship].open;
        if opens {
            self.open(ship);
        }
        let asker = Asker(0);
        if !accepted {
            return;
        }
        if complete {
            self.handle(Event::EpochComplete { asker, shipper, lsn: Lsn::FIRST });
        }
        if over {
            self.handle(Event::ConfigCommitted { asker, shipper, generation: last });
        }
    }

    /// Rebuilds the store from what the agents know, if that is enough.
    pub(super) fn lose_store(&mut self) {
        let answers = (0..MEMBERS).map(|index| {
            let (registration, view) = (self.registration(index), self.views[index].clone());
            (name(index), MemberAnswer { registration, view })
        });
        let fresh = GrantId(u64::MAX - self.ships.len() as u64);
        let rebuilt = rebuild(&answers.collect(), &BTreeSet::new(), &self.settings, fresh, 0).ok();
        // Where a log is missing, the newest store must be found.
        let old = self.engine.store_is_old().is_some();
        let Some(state) = rebuilt.or(self.newest.clone().filter(|_| old)) else { return };
        let (engine, _) = Engine::start(Some(state.clone()), &self.settings, CLUSTER);
        (self.engine, self.stored) = (engine, Some(state));
        self.recovered += 1;
        (0..MEMBERS).for_each(|index| self.register(index));
    }
}
