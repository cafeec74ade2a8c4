//! When the source is dead, and whose server follows it. Pure: what was seen and the time in, acts out.
//!
//! The steps of a change of source, each in a file: **detect** ([`detect`]) and **choose** ([`choose`])
//! here; the successor's agent then **fences** (`ship/fence.rs`), **fetches** the greatest log
//! (`ship/fetch.rs`), **drains** (`agent/source/mysql/drain.rs`) and **opens** (`agent/source/mysql/enable_writes.rs`); views **route**
//! (`coordinator/engine/view.rs`); the old source **rejoins** (`agent/rejoin/demote.rs`). A protected source that was
//! given up too early is fenced and loses nothing; [`veto`] keeps any other from being replaced.

pub mod choose;
pub mod detect;
pub(super) mod durability;
pub(super) mod duration;
pub mod forced;
mod rebalance;
pub(super) mod veto;

use std::time::Duration;

use plimsoll_node::cluster::{MemberName, Shipper, Voter};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::quorum::rule;
use plimsoll_replication::report::MemberRole;
use tokio::time::Instant;

use self::detect::{Cause, Seen, Sight};
use self::rebalance::Rebalance;
use crate::engine::{Fall, Step};
use crate::observed::delays::Delays;
use crate::observed::reports::Board;
use crate::observed::snapshot::Picture;

/// How patient one is with a source.
#[derive(Debug, Clone)]
pub struct Patience {
    /// Promote without asking. Default: true.
    pub automatic: bool,
    /// Without a word of its agent for so long the source is doubted. Default: 600 ms.
    pub silence: Duration,
    /// So long an agent may be away while its server still answers. Default: 10 s.
    pub agent_grace: Duration,
    /// The least time between two promotions. Default: 5 s.
    pub pause: Duration,
    /// Have a source that is well make room for a much better one. Default: false.
    pub rebalance: bool,
}

impl Default for Patience {
    fn default() -> Patience {
        Patience {
            automatic: true,
            silence: Duration::from_millis(600),
            agent_grace: Duration::from_secs(10),
            pause: Duration::from_secs(5),
            rebalance: false,
        }
    }
}

/// A successor that has its quorum, and makes no progress for so long, is given up for another.
const STALLED_FOR: Duration = Duration::from_secs(15);
/// An agent before 0.2.0 reports no progress, and starts its transaction over at each change of source.
const OLDER_AGENT: Duration = Duration::from_secs(16 * 60);

/// What is to be done.
#[derive(Debug, Clone, PartialEq)]
pub enum Act {
    /// Every member, and the coordinator itself, is to try this server's port; `None`: no more.
    Doubt(Option<String>),
    /// This member's server is the source from now on.
    Promote {
        /// Whose.
        to: MemberName,
        /// Why the one before is given up.
        why: String,
        /// The same without the source's name, for the event history.
        cause: String,
        /// All members, the best first, each with its reason.
        ranking: Vec<String>,
    },
    /// What a person must know; `None`: nothing any more.
    Tell(Option<Coded>),
    /// The successor takes writes.
    Opened(Shipper),
    /// The source is well, and is to hand over to a better one.
    Move {
        /// To whom.
        to: MemberName,
        /// Why.
        why: String,
    },
}

/// What was seen so far; lost with the process, and seen again within a second.
#[derive(Debug)]
pub struct Failover {
    patience: Patience,
    /// Nobody can have been heard before.
    began: Instant,
    doubted: Option<(String, Instant)>,
    told: Option<Coded>,
    rebalance: Rebalance,
    /// The source's last `promotion_steps`, and when that changed, or it last waited for its quorum or to hand over.
    progress: (u64, Instant),
}

impl Failover {
    /// Of a coordinator that starts now.
    pub fn new(patience: Patience, now: Instant) -> Failover {
        let rebalance = Rebalance::default();
        Failover { patience, began: now, doubted: None, told: None, rebalance, progress: (0, now) }
    }

    /// Looks at the source. `wall` is the clock that the store's times are by, in microseconds.
    pub fn look(&mut self, picture: &Picture, board: &Board, now: Instant, wall: i64) -> Vec<Act> {
        let mut acts = Vec::new();
        acts.extend(opened(picture, board).map(Act::Opened));
        if let Some(entry) = board.member(&picture.state.source) {
            let steps = entry.details.promotion_steps.unwrap_or_default();
            let waits =
                entry.report.as_ref().is_some_and(|(_, report)| !report.waiting_for.is_empty());
            // A switchover's time counts from its request, and so includes the catching up.
            let is_closing =
                picture.state.succession.as_ref().is_some_and(|known| known.step == Step::Closing);
            if waits || is_closing || steps != self.progress.0 {
                self.progress = (steps, now);
            }
        }
        // Before anything was committed there is nothing to take over; and an old store does not know from whom.
        let begun = picture.registered.values().any(|known| known.tail.is_some());
        let nothing = !begun && picture.state.reached.is_empty() && board.commit().is_none();
        let nothing = nothing || picture.old.is_some();
        let sight = match nothing {
            true => Sight::Well,
            false => detect::detect(&self.seen(picture, board, now, wall), &self.patience),
        };
        self.doubt(sight != Sight::Well, picture, now, &mut acts);
        let trouble = match sight {
            Sight::Dead(cause) => self.replace(cause, picture, board, (now, wall), &mut acts),
            Sight::Well | Sight::Doubted => None,
        };
        if trouble != self.told {
            self.told.clone_from(&trouble);
            acts.push(Act::Tell(trouble));
        }
        let manual =
            !self.patience.automatic || picture.controls.paused || picture.controls.observe;
        if manual || sight != Sight::Well || nothing {
            return acts;
        }
        if veto::of_source(picture, board, now).is_some_and(|source| source.host_stopping) {
            acts.extend(evacuate(picture, board, now, wall));
        } else if self.patience.rebalance {
            let mut ranking = choose::rank(picture, board, now, wall);
            ranking
                .retain(|one| choose::gives_up_nothing(&picture.state.source, &one.member, board));
            let delays = Delays::new(picture, board, now);
            let better = self.rebalance.look(picture, &delays, &ranking, (now, wall));
            acts.extend(better.map(|(to, why)| Act::Move { to, why }));
        }
        acts
    }

    /// Whether the source cannot be asked to hand over. One that ships without being heard here cannot.
    pub fn is_dead(&self, picture: &Picture, board: &Board, now: Instant, wall: i64) -> bool {
        let seen = self.seen(picture, board, now, wall);
        let seen = Seen { still: seen.silence, ..seen };
        matches!(detect::detect(&seen, &self.patience), Sight::Dead(_))
    }

    /// Whether every agent that lives has had the time to find this coordinator.
    pub fn has_heard_all(&self, now: Instant) -> bool {
        now.duration_since(self.began) >= detect::REGISTERS_WITHIN
    }

    fn seen(&self, picture: &Picture, board: &Board, now: Instant, wall: i64) -> Seen {
        let source = &picture.state.source;
        let entry = board.member(source);
        let report = entry.and_then(|entry| entry.report.as_ref());
        let heard = report.map_or(self.began, |(at, _)| *at);
        let silence = now.duration_since(heard);
        let connected = entry.is_some_and(|entry| entry.connected);
        // Of the source before this one the answers say nothing.
        let address = address(picture);
        let doubted =
            self.doubted.as_ref().filter(|(doubted, _)| Some(doubted) == address.as_ref());
        let asked = doubted.map(|(_, since)| now.duration_since(*since));
        let opening = picture.state.succession.as_ref().filter(|known| known.step == Step::Opening);
        // By another coordinator's clock, perhaps; and while nobody led, it could get no epoch.
        let stalled = now.duration_since(self.progress.1);
        let stalled =
            opening.map(|known| Duration::from_micros(wall.abs_diff(known.at)).min(stalled));
        let limit = entry
            .and_then(|entry| entry.details.promotion_steps)
            .map_or(OLDER_AGENT, |_| STALLED_FOR);
        let said = report.map(|(_, report)| report).filter(|_| connected);
        Seen {
            gone: said.is_some_and(|report| report.role == MemberRole::Source && report.gone),
            // That a connection ended is a word of its own.
            silence: if connected { silence } else { silence.max(self.patience.silence) },
            still: now.duration_since(board.grew().unwrap_or(self.began)),
            // A host that starts together with this coordinator gets the time to register.
            reached: asked
                .filter(|_| entry.is_some() || self.has_heard_all(now))
                .and_then(|asked| board.reached_by(source, asked, now)),
            cannot_start: veto::of_source(picture, board, now).is_some_and(|now| now.cannot_start),
            stuck: stalled.is_some_and(|stalled| stalled > limit)
                && said.is_some_and(|report| !report.serving && report.waiting_for.is_empty()),
        }
    }

    fn doubt(&mut self, doubted: bool, picture: &Picture, now: Instant, acts: &mut Vec<Act>) {
        let address = address(picture).filter(|_| doubted);
        if self.doubted.as_ref().map(|(address, _)| address) != address.as_ref() {
            self.doubted = address.clone().map(|address| (address, now));
            acts.push(Act::Doubt(address));
        }
    }

    /// Chooses, or says why not.
    fn replace(
        &self,
        cause: Cause,
        picture: &Picture,
        board: &Board,
        (now, wall): (Instant, i64),
        acts: &mut Vec<Act>,
    ) -> Option<Coded> {
        let source = &picture.state.source;
        if picture.state.loose && cause != Cause::Server {
            let text = format!(
                "{cause}, but COMMITs at {source} do not wait for the quorum during a migration \
                 to or from native replication, so its clients may still be writing. Stop its \
                 server and run `plimsoll switchover`, or start its agent"
            );
            return Some(Coded::new(Code::NO_SUCCESSOR, text));
        }
        if let Some(veto) = veto::automatic(cause, picture, board, now) {
            return Some(veto);
        }
        let why = format!("the source {source} is considered failed: {cause}");
        // A switchover that is under way has chosen already.
        let requested = picture.view.handover.as_ref();
        if !self.patience.automatic && requested.is_none() {
            let text = format!(
                "{why}. promote = \"manual\": list the candidates with `plimsoll status \
                 --if-source-died`, and promote one with `plimsoll switchover`"
            );
            return Some(Coded::new(Code::NO_SUCCESSOR, text));
        }
        let ranking = choose::rank(picture, board, now, wall);
        let eligible = || ranking.iter().filter(|one| one.why_not.is_none());
        let may_choose = self.patience.automatic && !picture.controls.paused;
        let best = ranking.first().filter(|best| may_choose && best.why_not.is_none());
        let Some(best) = eligible().find(|one| Some(&one.member) == requested).or(best) else {
            let text = format!(
                "{why}, and no replica can be promoted: {}",
                choose::lines(&ranking).join("; ")
            );
            return Some(Coded::new(Code::NO_SUCCESSOR, text));
        };
        if let Some(missing) = unfenced(picture, board, now) {
            let text = format!("{why}, but a new epoch would wait for {missing}");
            return Some(Coded::new(Code::NO_SUCCESSOR, text));
        }
        // One that died before it was open has taken no write yet: nothing flaps.
        let open =
            picture.state.succession.as_ref().is_none_or(|known| known.step != Step::Opening);
        let last = picture.state.falls.last().filter(|_| open && requested.is_none());
        if last.is_some_and(|fall| since(fall, wall) < self.patience.pause) {
            let pause = self.patience.pause.as_secs();
            let text =
                format!("{why}; waiting, because the last promotion was less than {pause} s ago");
            return Some(Coded::new(Code::NO_SUCCESSOR, text));
        }
        let (to, ranking) = (best.member.clone(), choose::lines(&ranking));
        acts.push(Act::Promote { to, why, cause: cause.to_string(), ranking });
        None
    }
}

/// Where the source's server is, as its agent last said.
fn address(picture: &Picture) -> Option<String> {
    picture.controls.servers.get(&picture.state.source).cloned()
}

/// A switchover away from a host that shuts down, if a successor is ready.
fn evacuate(picture: &Picture, board: &Board, now: Instant, wall: i64) -> Option<Act> {
    let settled = picture.state.succession.as_ref().is_none_or(|known| known.step == Step::Open);
    let best = choose::rank(picture, board, now, wall).into_iter().next()?;
    let possible = settled && best.why_not.is_none() && unfenced(picture, board, now).is_none();
    let why = "the source's host is shutting down".to_owned();
    possible.then_some(Act::Move { to: best.member, why })
}

/// Between a fall and now; a clock that was set back since says at least that they are apart.
fn since(fall: &Fall, wall: i64) -> Duration {
    Duration::from_micros(wall.abs_diff(fall.at))
}

/// The successor's shipper, when its server takes writes.
fn opened(picture: &Picture, board: &Board) -> Option<Shipper> {
    let state = &picture.state;
    state.succession.as_ref().filter(|known| known.step == Step::Opening)?;
    let shipper = state.granted.as_ref().map(|granted| granted.shipper)?;
    let (_, report) = board.member(&state.source)?.report.as_ref()?;
    let open = report.role == MemberRole::Source && report.serving;
    (open && report.shipper == Some(shipper)).then_some(shipper)
}

/// Whose promises a new epoch would wait for.
fn unfenced(picture: &Picture, board: &Board, now: Instant) -> Option<String> {
    let state = &picture.state;
    let live = |voter: &Voter| {
        let entry = board.member(&voter.member).filter(|entry| entry.live(now));
        !state.shortened.contains(voter)
            && entry.is_some_and(|entry| entry.incarnation == Some(voter.incarnation))
    };
    let mut fences = state.fence.iter().chain(&state.config);
    let missing = fences.find_map(|config| rule::missing_for_fence(config, live));
    let mut commits = state.config.iter().chain(&state.incoming);
    let missing = missing.or_else(|| commits.find_map(|one| rule::missing_for_commit(one, live)));
    missing.map(|missing| missing.to_string())
}

#[cfg(test)]
mod tests;
