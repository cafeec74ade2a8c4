//! Picks the server for one read. [pure]
//!
//! Input: the current topology. Output: a server that is fresh enough, or a request to send and how long to wait.
//! Fresh replicas come first: the cheaper of two drawn at random. Otherwise the first to become fresh is taken. The
//! source is accepted after half of the timeout, or at once if every replica lags.
//!
//! It never picks a server that may be older than [`Need`] and [`Seen`] allow. `sim` tests that on clusters that lag,
//! stop and lose messages.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::freshness::message::ServerFreshness;
use tokio::time::Instant;
use wal::Timestamp;

use super::Unserved;
use super::closed::Closed;
use super::server::{PastRead, Seen, Server};
use super::topology::{Found, Topology};

/// How long a read waits for a pushed report before it sends a request to an agent.
const BRIEFLY: Duration = Duration::from_millis(5);

/// What a read must see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Everything whose COMMIT had returned anywhere when the read began: linearizable.
    Strong,
    /// Everything up to a token's timestamp.
    After(Timestamp),
    /// Everything whose COMMIT had returned so long before the read is given to its server, or when it
    /// began.
    Within(Duration),
    /// Anything that was committed.
    Any,
}

/// What the session has seen, as far as the need does not cover it.
#[derive(Debug, Clone)]
enum SeenBound {
    Nothing,
    /// What was visible at this server during the session's last read.
    PastRead(PastRead),
    /// Nothing later than this.
    UpTo(Timestamp),
    /// Everything committed at that moment, because the server's agent can give no ceiling.
    Since(Instant),
}

/// The state of one read's search.
#[derive(Debug)]
pub(super) struct Search {
    need: Need,
    seen_bound: SeenBound,
    began: Instant,
    /// From this moment the source is accepted too.
    source_from: Instant,
    /// No other server will do.
    at_source: bool,
    /// No other server than this replica will do.
    at_replica: Option<MemberName>,
    /// The router's acknowledged writes have yet to be added to `need`.
    acknowledged: bool,
    /// The current step has chosen to wait [`BRIEFLY`].
    brief: bool,
    deadline: Instant,
}

#[derive(Debug)]
pub(super) enum Step {
    /// Read there.
    Go(Found),
    /// Send the request, and step again after any change, at `until` at the latest.
    Wait { request: Option<FreshnessRequest>, until: Instant },
    /// Time is up.
    Fail(Unserved),
}

/// A request that would let the search go on.
#[derive(Debug, Clone)]
pub(super) enum FreshnessRequest {
    /// A closed timestamp that is requested at or after this moment.
    Close(Instant),
    /// A ceiling on what was visible at the server, for [`Search::set_ceiling`].
    Ceiling(PastRead),
    /// The source's confirmation that everything up to this timestamp is visible.
    Show(Arc<Server>, Timestamp),
}

impl Search {
    pub fn new(need: Need, seen: &Seen, began: Instant, deadline: Instant) -> Search {
        // What was seen was committed before this read began: strong covers it.
        let seen_bound = match &seen.0 {
            Some(past_read) if need != Need::Strong => SeenBound::PastRead(past_read.clone()),
            _ => SeenBound::Nothing,
        };
        let timeout = deadline.saturating_duration_since(began);
        Search {
            need,
            seen_bound,
            began,
            source_from: began + timeout / 2,
            at_source: false,
            at_replica: None,
            acknowledged: false,
            brief: false,
            deadline,
        }
    }

    /// Accepts only the source.
    pub fn at_source(self) -> Search {
        Search { at_source: true, source_from: self.began, ..self }
    }

    /// Accepts only this replica. Fails at once if it lags.
    pub fn at_replica(self, name: MemberName) -> Search {
        Search { at_replica: Some(name), seen_bound: SeenBound::Nothing, ..self }
    }

    /// The source is taken after `wait` at the latest.
    pub fn source_after(self, wait: Duration) -> Search {
        Search { source_from: self.source_from.min(self.began + wait), ..self }
    }

    /// Whether the read must also see every write that the router has acknowledged.
    pub fn with_acknowledged(self, acknowledged: bool) -> Search {
        Search { acknowledged, ..self }
    }

    /// Checks the topology once. `dice` are two random numbers.
    pub fn step(
        &mut self,
        topology: &Topology,
        closed: &Closed,
        now: Instant,
        dice: [u32; 2],
    ) -> Step {
        let lags = |name| !topology.servers.get(name).is_some_and(|known| known.keeps_up(now));
        match self.pick_server(topology, closed, now, dice) {
            Ok(found) => Step::Go(found),
            Err(request) if now >= self.deadline || self.at_replica.as_ref().is_some_and(lags) => {
                let waited = now.duration_since(self.began);
                Step::Fail(match request {
                    _ if topology.cluster.is_none() => topology.unknown(now),
                    Some(FreshnessRequest::Close(_)) => {
                        Unserved::NotClosed { why: topology.describe(now), waited }
                    }
                    _ => Unserved::NoneFresh { why: topology.describe(now), waited },
                })
            }
            Err(request) => {
                let next = if now < self.source_from { self.source_from } else { self.deadline };
                let brief = std::mem::take(&mut self.brief);
                Step::Wait {
                    request,
                    until: if brief { next.min(self.began + BRIEFLY) } else { next },
                }
            }
        }
    }

    /// The answer to [`FreshnessRequest::Ceiling`]; `None` where the agent is silent.
    pub fn set_ceiling(&mut self, now: Option<&ServerFreshness>) {
        if let SeenBound::PastRead(past_read) = &self.seen_bound {
            let ceiling = now.and_then(|freshness| past_read.ceiling(freshness));
            self.seen_bound = ceiling.map_or(SeenBound::Since(past_read.at), SeenBound::UpTo);
        }
    }

    /// Whether it is still too early to ask an agent.
    fn waits_briefly(&mut self, now: Instant) -> bool {
        self.brief = now < self.source_from.min(self.began + BRIEFLY);
        self.brief
    }

    /// Raises the need to the router's acknowledged writes, once their timestamps are known.
    fn add_acknowledged(
        &mut self,
        topology: &Topology,
        closed: &Closed,
        now: Instant,
    ) -> Result<(), Option<FreshnessRequest>> {
        let mut floor = topology.acknowledged.up_to();
        if let Some(pending) = topology.acknowledged.pending(self.began) {
            let Some(covering) = closed.covering(pending.since) else {
                let waits = pending.expected && self.waits_briefly(now);
                return Err((!waits).then_some(FreshnessRequest::Close(pending.since)));
            };
            floor = floor.max(Some(covering));
        }
        self.acknowledged = false;
        self.need = match (self.need, floor) {
            (need, None) => need,
            (Need::Any, Some(floor)) => Need::After(floor),
            (Need::After(timestamp), Some(floor)) => Need::After(timestamp.max(floor)),
            (Need::Strong | Need::Within(_), Some(_)) => Need::Strong,
        };
        Ok(())
    }

    fn pick_server(
        &mut self,
        topology: &Topology,
        closed: &Closed,
        now: Instant,
        dice: [u32; 2],
    ) -> Result<Found, Option<FreshnessRequest>> {
        let covering = |at| closed.covering(at).ok_or(Some(FreshnessRequest::Close(at)));
        if self.acknowledged {
            self.add_acknowledged(topology, closed, now)?;
        }
        if self.need == Need::Strong {
            // Keep the first closed timestamp, even if newer ones arrive during the wait.
            self.need = Need::After(covering(self.began)?);
        }
        if let SeenBound::Since(at) = self.seen_bound {
            self.seen_bound = SeenBound::UpTo(covering(at)?);
        }
        let floor = match self.need {
            Need::Any => None,
            Need::After(timestamp) => Some(timestamp),
            Need::Strong => return Err(Some(FreshnessRequest::Close(self.began))),
            // Never stricter than strong: a timestamp requested after the read began is fresh enough, however long it
            // took.
            Need::Within(bound) => {
                let since = now.checked_sub(bound).unwrap_or(self.began);
                Some(covering(since.min(self.began))?)
            }
        };
        if let Some(name) = &self.at_replica {
            return topology
                .servers
                .get(name)
                .and_then(|known| known.fresh(floor, now))
                .ok_or(None);
        }
        let source_too = now >= self.source_from || !topology.has_replica(now);
        let source = topology.source(now).filter(|_| source_too);
        let seen = match &self.seen_bound {
            SeenBound::Nothing => None,
            SeenBound::UpTo(timestamp) => Some(*timestamp),
            SeenBound::Since(at) => return Err(Some(FreshnessRequest::Close(*at))),
            SeenBound::PastRead(past_read) => {
                // Reads at one server are monotonic, so no request is needed.
                let taken = |found: &Found| {
                    !found.source
                        || source.is_some_and(|known| known.server.name == found.target.name)
                };
                if let Some(found) = topology.same_server(past_read, floor, now).filter(taken) {
                    return Ok(found);
                }
                let past_read = past_read.clone();
                let stays = topology.catches_up(&past_read, floor, now) && self.waits_briefly(now);
                return Err((!stays).then_some(FreshnessRequest::Ceiling(past_read)));
            }
        };
        let floor = floor.max(seen);
        if !self.at_source
            && let Some(found) = topology.replica(floor, now, dice)
        {
            return Ok(found);
        }
        let Some(source) = source else {
            // Without its agent, the source's freshness is unknown.
            let any = floor.is_none() && source_too && topology.log_is_stalled(now);
            return topology
                .observed_source()
                .filter(|found| any && !topology.is_avoided(found, now))
                .ok_or(None);
        };
        let shown = source.fresh(floor, now);
        shown.ok_or_else(|| floor.map(|floor| FreshnessRequest::Show(source.server.clone(), floor)))
    }
}

#[cfg(test)]
mod tests {
    use wal::Epoch;

    use super::*;
    use plimsoll_node::freshness::message;

    const LIFE: u64 = 7;

    fn stamp(counter: u64) -> Option<Timestamp> {
        Timestamp::new(counter, 0)
    }

    fn freshness(source: bool, up_to: u64) -> ServerFreshness {
        ServerFreshness {
            answers: 0,
            source,
            serving: true,
            epoch: Epoch::new(1),
            life: LIFE,
            up_to: stamp(up_to),
            ceiling: stamp(up_to),
        }
    }

    /// `s1` is the source and the others are replicas. `shown` has the visible timestamp of each.
    fn cluster(now: Instant, shown: &[u64]) -> Topology {
        let mut topology = Topology::new("c:1".to_owned(), now);
        topology.cluster = Some(wal::ClusterId::from_bytes([1; 16]));
        for (index, up_to) in shown.iter().enumerate() {
            let name = MemberName::new(format!("s{}", index + 1)).unwrap();
            topology.add(Server::alone(&name), "127.0.0.1:1".to_owned(), now);
            topology
                .set_address(&name, &message::Server { host: "127.0.0.1".to_owned(), port: 3306 });
            topology.note_report(&name, freshness(index == 0, *up_to), now);
        }
        topology
    }

    fn outcome(step: Step) -> String {
        match step {
            Step::Go(found) => found.server.name.to_string(),
            Step::Wait { request: None, .. } => "wait".to_owned(),
            Step::Wait { request: Some(FreshnessRequest::Close(_)), .. } => "close".to_owned(),
            Step::Wait { request: Some(FreshnessRequest::Ceiling(_)), .. } => "ceiling".to_owned(),
            Step::Wait { request: Some(FreshnessRequest::Show(..)), .. } => "show".to_owned(),
            Step::Fail(error) => error.code().to_string(),
        }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn each_need_picks_a_server_that_is_fresh_enough() {
        let now = Instant::now();
        let mut closed = Closed::default();
        closed.note(now, stamp(8).unwrap());
        // Visible timestamps; the need; the steps at the start, middle and end of the timeout.
        for (shown, need, expected) in [
            (&[9, 9, 3][..], Need::After(stamp(5).unwrap()), ["s2", "s2", "s2"]),
            (&[9, 4, 3], Need::After(stamp(5).unwrap()), ["wait", "s1", "s1"]),
            (&[4, 4, 3], Need::After(stamp(5).unwrap()), ["wait", "show", "PLM833"]),
            (&[0, 4], Need::Any, ["s2", "s2", "s2"]),
            (&[4], Need::Any, ["s1", "s1", "s1"]),
            (&[4], Need::After(stamp(5).unwrap()), ["show", "show", "PLM833"]),
            (&[9, 9], Need::Strong, ["s2", "s2", "s2"]),
            (&[9, 7], Need::Strong, ["wait", "s1", "s1"]),
            (&[9, 9], Need::Within(ms(500)), ["s2", "s2", "s2"]),
            (&[9, 7], Need::Within(ms(0)), ["wait", "s1", "s1"]),
        ] {
            let mut search = Search::new(need, &Seen::default(), now, now + ms(1000));
            let steps = [0, 500, 1000].map(|at| {
                let mut topology = cluster(now, shown);
                for known in topology.servers.values_mut() {
                    known.last_report =
                        known.last_report.map(|(freshness, _)| (freshness, now + ms(at)));
                }
                outcome(search.step(&topology, &closed, now + ms(at), [0, 0]))
            });
            assert_eq!(steps, expected, "{shown:?} {need:?}");
        }
    }

    #[test]
    fn a_replica_that_lacks_an_acknowledged_write_is_waited_for_only_at_first() {
        let now = Instant::now();
        let mut topology = cluster(now, &[5, 5]);
        let [s1, s2] = ["s1", "s2"].map(|name| MemberName::new(name).unwrap());
        topology.returned(&s1, stamp(6).unwrap());
        topology.acknowledge(&s1, stamp(6).unwrap(), now);
        let read = |topology: &Topology, acknowledged, at| {
            let search = Search::new(Need::Any, &Seen::default(), at, at + ms(1000));
            outcome(search.with_acknowledged(acknowledged).step(
                topology,
                &Closed::default(),
                at,
                [0, 0],
            ))
        };
        assert_eq!(read(&topology, false, now), "s2");
        assert_eq!(read(&topology, true, now), "wait");
        assert_eq!(read(&topology, true, now + ms(101)), "s1");
        topology.note_report(&s2, freshness(false, 6), now + ms(102));
        assert_eq!(read(&topology, true, now + ms(102)), "s2");
        topology.acknowledge(&s1, stamp(7).unwrap(), now + ms(102));
        topology.follow_cluster(wal::ClusterId::from_bytes([2; 16]));
        assert_eq!(
            read(&topology, true, now + ms(102)),
            "s2",
            "a new cluster never has that write"
        );
    }

    #[test]
    fn a_source_only_read_waits_for_the_source() {
        let now = Instant::now();
        for (shown, expected) in [(&[9, 9][..], "s1"), (&[4, 9], "show")] {
            let need = Need::After(stamp(5).unwrap());
            let mut search = Search::new(need, &Seen::default(), now, now + ms(1000)).at_source();
            let step = search.step(&cluster(now, shown), &Closed::default(), now, [0, 0]);
            assert_eq!(outcome(step), expected, "{shown:?}");
        }
    }

    #[test]
    fn a_closed_timestamp_that_is_too_old_is_not_used() {
        let now = Instant::now();
        let mut closed = Closed::default();
        closed.note(now, stamp(8).unwrap());
        let topology = cluster(now, &[9, 9]);
        for (need, later, expected) in [
            (Need::Within(ms(500)), 500, "s2"),
            (Need::Within(ms(500)), 501, "close"),
            (Need::Strong, 1, "close"),
        ] {
            let began = now + ms(later);
            let mut search = Search::new(need, &Seen::default(), began, began + ms(9));
            assert_eq!(
                outcome(search.step(&topology, &closed, began, [0, 0])),
                expected,
                "{need:?}"
            );
            if expected == "close" {
                let failed = outcome(search.step(&topology, &closed, began + ms(9), [0, 0]));
                assert_eq!(failed, "PLM832");
            }
        }
    }

    #[test]
    fn freshness_reports_expire() {
        let now = Instant::now();
        let topology = cluster(now, &[9, 9, 9]);
        let closed = Closed::default();
        let late = now + ms(2001);
        for need in [Need::Any, Need::After(stamp(1).unwrap())] {
            let mut search = Search::new(need, &Seen::default(), late, late);
            assert_eq!(outcome(search.step(&topology, &closed, late, [0, 0])), "PLM833");
        }
        assert!(topology.source(late).is_none() && topology.source(now).is_some());
    }

    #[test]
    fn a_ceiling_is_requested_before_a_session_changes_servers() {
        let now = Instant::now();
        let mut topology = cluster(now, &[9, 5, 5]);
        let closed = Closed::default();
        let s3 = MemberName::new("s3").unwrap();
        let server = topology.servers[&s3].server.clone();
        let seen = Seen(Some(PastRead { server, life: LIFE, at: now }));
        let search = || Search::new(Need::Any, &seen, now, now + ms(1000));
        assert_eq!(outcome(search().step(&topology, &closed, now, [0, 0])), "s3");
        let known = topology.servers[&s3].server.clone();
        (0..4).for_each(|_| known.begin());
        assert_eq!(
            outcome(search().step(&topology, &closed, now, [0, 0])),
            "ceiling",
            "it is busy"
        );
        (0..4).for_each(|_| known.end(ms(0)));
        topology.lost(&s3);
        let mut moving = search();
        assert_eq!(outcome(moving.step(&topology, &closed, now, [0, 0])), "ceiling");
        moving.set_ceiling(Some(&freshness(false, 6)));
        assert_eq!(outcome(moving.step(&topology, &closed, now, [0, 0])), "wait", "s2 is older");
        let mut moving = search();
        moving.set_ceiling(Some(&freshness(false, 5)));
        assert_eq!(outcome(moving.step(&topology, &closed, now, [0, 0])), "s2");
        let mut moving = search();
        moving.set_ceiling(None);
        assert_eq!(outcome(moving.step(&topology, &closed, now, [0, 0])), "close");
        // Another incarnation of the same server may have less data.
        let restored = ServerFreshness { life: LIFE + 1, ..freshness(false, 5) };
        let mut moving = search();
        moving.set_ceiling(Some(&restored));
        assert_eq!(outcome(moving.step(&topology, &closed, now, [0, 0])), "close");
        topology.note_report(&s3, restored, now);
        assert_eq!(outcome(search().step(&topology, &closed, now, [0, 0])), "ceiling");
    }

    #[test]
    fn the_cheaper_of_two_random_replicas_is_picked() {
        let now = Instant::now();
        let topology = cluster(now, &[9, 9, 9, 9]);
        let [_, s2, s3, _] = [1, 2, 3, 4].map(|number| {
            topology.servers[&MemberName::new(format!("s{number}")).unwrap()].server.clone()
        });
        for (server, took) in [(&s2, ms(8)), (&s3, ms(80))] {
            server.begin();
            server.end(took);
        }
        let drawn = |dice| topology.replica(stamp(9), now, dice).unwrap().server.name.to_string();
        assert_eq!(drawn([0, 1]), "s2");
        assert_eq!(drawn([1, 0]), "s2");
        assert_eq!(drawn([1, 1]), "s3");
        (0..10).for_each(|_| s2.begin());
        assert_eq!(drawn([0, 1]), "s3", "ten wait at s2");
    }
}
