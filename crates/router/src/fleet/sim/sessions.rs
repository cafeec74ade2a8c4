//! Simulated sessions, which write, search for a fresh server and read there, and the checker of their reads.

use super::*;

impl Sim {
    pub(super) fn act(&mut self, at: usize) -> Result<(), String> {
        let doing = std::mem::replace(&mut self.sessions[at].doing, Doing::Nothing);
        let next = match doing {
            Doing::Nothing if self.below(10) > 0 => Doing::Nothing,
            Doing::Nothing if self.below(4) == 0 => Doing::Writing(self.ship(true), self.epoch),
            Doing::Nothing => self.begin(at),
            Doing::Writing(_, epoch) if epoch != self.epoch => Doing::Nothing,
            Doing::Writing(record, _) => self.written(at, record),
            Doing::Searching(search, asked) => self.search(at, search, asked),
            Doing::Reading(found, asked, until) if until > self.step => {
                Doing::Reading(found, asked, until)
            }
            Doing::Reading(found, asked, _) => self.read(at, &found, asked)?,
        };
        self.sessions[at].doing = next;
        Ok(())
    }

    fn written(&mut self, at: usize, record: usize) -> Doing {
        if self.members[self.source].shown < record {
            return Doing::Writing(record, self.epoch);
        }
        let Record { stamp, writes } = self.log[record - 1];
        self.settle(writes);
        self.acknowledge(stamp, writes);
        let session = &mut self.sessions[at];
        session.floor = session.floor.max(writes);
        session.seen = Seen::default();
        session.token = (self.bug != Bug::TokenDropped).then_some(stamp);
        Doing::Nothing
    }

    /// The OK comes after the timestamp, or before it as in observe mode, or without a GTID.
    fn acknowledge(&mut self, stamp: Timestamp, writes: u64) {
        self.acknowledged = self.acknowledged.max(writes);
        let (now, gtid) =
            (self.now(), Gtid::Mariadb { domain: 0, server: 1, sequence: stamp.bits() });
        match (self.below(4), self.bug) {
            (0, Bug::PendingDropped) | (1, Bug::AnonymousDropped) => {}
            (0, _) => {
                self.topology.acknowledged.add_pending(Some(gtid.clone()), now);
                self.members[self.source].to_router.push_back(ToRouter::Named(gtid, stamp));
            }
            (1, _) => self.topology.acknowledged.add_pending(None, now),
            _ => {
                self.topology.returned(&self.names[self.source], stamp);
                self.topology.acknowledge(&self.names[self.source], stamp, now);
            }
        }
    }

    fn begin(&mut self, at: usize) -> Doing {
        let before = |step: u64| self.settled[usize::try_from(step).unwrap()];
        let session = &self.sessions[at];
        let plain = session.token.map_or(Need::Any, Need::After);
        let (need, least) = match self.step % 4 {
            0 => (Need::Strong, before(self.step)),
            1 => (Need::Within(Duration::from_millis(30)), 0),
            2 => (plain, session.floor),
            _ => (plain, session.floor.max(self.acknowledged)),
        };
        let acknowledged = self.step % 4 == 3 && self.bug != Bug::OtherSessionsIgnored;
        let seen = match need {
            // Only two levels promise monotonic reads.
            Need::Within(_) => Seen::default(),
            _ if self.bug == Bug::SeenDropped => Seen::default(),
            _ => session.seen.clone(),
        };
        let now = self.now();
        let search = Search::new(need, &seen, now, now + Duration::from_millis(READ_TIMEOUT_STEPS));
        Doing::Searching(
            search.with_acknowledged(acknowledged),
            Asked { need, began: self.step, least },
        )
    }

    fn search(&mut self, at: usize, mut search: Search, mut asked: Asked) -> Doing {
        let (now, dice) = (self.now(), [self.random.random(), self.random.random()]);
        let request = match search.step(&self.topology, &self.closed, now, dice) {
            Step::Go(found) => {
                if let Need::Within(bound) = asked.need {
                    let since = self.step.saturating_sub(bound.as_millis() as u64);
                    let since = since.min(asked.began);
                    asked.least = self.settled[since.saturating_sub(1) as usize];
                }
                return Doing::Reading(found, asked, self.step + self.below(4) as u64);
            }
            Step::Fail(_) => return Doing::Nothing,
            Step::Wait { request, .. } => request,
        };
        if self.bug == Bug::WaitSkipped
            && let Some(found) = self.topology.replica(None, now, dice)
        {
            return Doing::Reading(found, asked, self.step);
        }
        match request {
            Some(FreshnessRequest::Close(_)) if self.closing.is_none() => {
                let source = self.topology.shipper(now).map(|known| known.server.name.clone());
                if let Some(index) = source.map(|source| self.index(&source)) {
                    self.closing = Some(now);
                    self.members[index].to_agent.push_back(ToAgent::Close(now));
                }
            }
            Some(FreshnessRequest::Ceiling(past_read)) => {
                self.ask_ceiling(at, &mut search, &past_read)
            }
            Some(FreshnessRequest::Show(server, stamp)) => {
                let index = self.index(&server.name);
                self.members[index].to_agent.push_back(ToAgent::Show(stamp));
            }
            _ => {}
        }
        Doing::Searching(search, asked)
    }

    fn ask_ceiling(&mut self, at: usize, search: &mut Search, past_read: &PastRead) {
        let index = self.index(&past_read.server.name);
        let pushed = self.topology.servers[&past_read.server.name]
            .last_report
            .map(|(freshness, _)| freshness);
        if self.bug == Bug::PushedCeiling
            && let Some(pushed) = pushed
        {
            return search.set_ceiling(Some(&ServerFreshness { ceiling: pushed.up_to, ..pushed }));
        }
        match self.below(20) {
            0 => search.set_ceiling(None),
            1..=5 => self.members[index].to_agent.push_back(ToAgent::AgentRequest(at)),
            _ => {}
        }
    }

    fn read(&mut self, at: usize, found: &Found, asked: Asked) -> Result<Doing, String> {
        let index = self.index(&found.target.name);
        let value = self.writes(self.members[index].shown);
        self.reads += 1;
        let shown_late = self.members[index].life != found.life;
        // A server whose incarnation has changed meanwhile has closed its connections.
        if shown_late {
            return Ok(Doing::Nothing);
        }
        if value < asked.least {
            let (need, least) = (asked.need, asked.least);
            return Err(format!("step {}: {need:?} saw {value} of {least} writes", self.step));
        }
        if value > self.writes(self.committed) {
            return Err(format!("step {}: saw what is not committed", self.step));
        }
        if !matches!(asked.need, Need::Within(_)) {
            self.settle(value);
            let (server, life) = (found.server.clone(), found.life);
            let session = &mut self.sessions[at];
            session.floor = session.floor.max(value);
            session.seen = Seen(Some(PastRead {
                server,
                life,
                at: self.start + Duration::from_millis(self.step),
            }));
        }
        Ok(Doing::Nothing)
    }
}
