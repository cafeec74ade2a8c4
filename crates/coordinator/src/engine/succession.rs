//! Changes of the source: failover and switchover.
//!
//! A change is durable before it is announced. From then on only the successor's agent is granted an epoch,
//! and that grant's fence list covers whatever the old source may have committed (I6). So a promotion needs
//! only this step here, and a restarted coordinator continues it.

use plimsoll_node::cluster::{MemberName, Shipper};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::{Reply, VoterStatus};

use super::state::{SourceFailure, SourceTransition, Step};
use super::view::voter_status;
use super::{Asker, Command, Engine};

/// Older failures do not matter, because their penalty decays within hours.
const FALLS_MAX: usize = 32;

/// The outcome of a switchover request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Switching {
    /// The old source is asked to stop its writes.
    Started {
        from: MemberName,
        to: MemberName,
    },
    Refused(Coded),
}

impl Engine {
    /// Why this member's server cannot become the source, as far as the store knows (I16).
    pub(crate) fn why_not_source(&self, to: &MemberName) -> Option<String> {
        if let Some(old) = self.store_is_old() {
            return Some(old.text);
        }
        let Some(member) = self.state.member(to) else {
            return Some(format!("{to} is not a member of this cluster"));
        };
        if !member.has_server {
            return Some(format!("{to} is a witness: it has no server"));
        }
        if *to == self.state.source {
            return Some(format!("{to} is the source"));
        }
        match voter_status(&self.state, &self.registered, to) {
            VoterStatus::Counts if self.state.config.is_some() => None,
            VoterStatus::Counts | VoterStatus::Unknown => {
                Some("the cluster is still being set up".to_owned())
            }
            VoterStatus::Joining => Some(format!("{to} is still joining the cluster")),
            VoterStatus::Excluded { reason, .. } => Some(reason),
        }
    }

    /// The source has failed, and `to` takes over.
    pub(super) fn succeed(&mut self, to: MemberName, now: i64) -> Vec<Command> {
        if self.why_not_source(&to).is_some() {
            return Vec::new();
        }
        let from = std::mem::replace(&mut self.state.source, to.clone());
        self.state.bypasses_quorum = false;
        self.state.falls.push(SourceFailure { member: from.clone(), at: now });
        let more = self.state.falls.len().saturating_sub(FALLS_MAX);
        self.state.falls.drain(..more);
        self.state.succession = Some(SourceTransition { from, to, step: Step::Opening, at: now });
        vec![self.save(), Command::Publish]
    }

    /// Starts a switchover to `to`. The old source stops its writes first.
    pub(super) fn switch(&mut self, asker: Asker, to: MemberName, now: i64) -> Vec<Command> {
        let refused = |text: String| {
            let why = Coded::new(Code::SWITCHOVER, text);
            vec![Command::Switching(asker, Switching::Refused(why))]
        };
        let under_way = self.state.succession.as_ref().filter(|known| known.step != Step::Open);
        if let Some(known) = under_way {
            if known.to == to && known.step == Step::Closing {
                let from = known.from.clone();
                return vec![Command::Switching(asker, Switching::Started { from, to })];
            }
            return refused(format!("{} is already taking over from {}", known.to, known.from));
        }
        if let Some(why) = self.why_not_source(&to) {
            return refused(why);
        }
        if !self.state.granted.as_ref().is_some_and(|granted| granted.complete) {
            return refused("the source has not finished starting its epoch".to_owned());
        }
        let from = self.state.source.clone();
        let step = Step::Closing;
        self.state.succession =
            Some(SourceTransition { from: from.clone(), to: to.clone(), step, at: now });
        let started = Switching::Started { from, to };
        // Published first: the command reads the status as soon as it has the answer.
        vec![self.save(), Command::Publish, Command::Switching(asker, started)]
    }

    /// The old source has stopped its writes and all of them are committed (`why_not` is `None`). Or it could
    /// not stop them, and stays the source.
    pub(super) fn handed_over(
        &mut self,
        asker: Asker,
        shipper: Shipper,
        why_not: Option<String>,
    ) -> Vec<Command> {
        if !self.state.granted.as_ref().is_some_and(|known| known.shipper == shipper) {
            return self.not_granted(asker, shipper);
        }
        let known = self.state.succession.as_mut();
        if known.as_ref().is_some_and(|known| known.step == Step::Opening) && why_not.is_none() {
            // A repeated request: the answer was lost.
            return vec![Command::Answer(asker, Reply::Noted)];
        }
        let Some(closing) = known.filter(|known| known.step == Step::Closing) else {
            let reason = "no switchover is under way".to_owned();
            return vec![Command::Answer(asker, Reply::Refused { code: Code::SWITCHOVER, reason })];
        };
        if why_not.is_some() {
            self.state.succession = None;
        } else {
            closing.step = Step::Opening;
            self.state.source = closing.to.clone();
        }
        vec![self.save(), Command::Answer(asker, Reply::Noted), Command::Publish]
    }

    /// After a cutover: the member goes on as a witness, because its server can never be a replica.
    pub(crate) fn leave_server(&mut self, name: &MemberName) -> Vec<Command> {
        let member = self.state.members.iter_mut().find(|member| member.name == *name);
        let Some(member) = member.filter(|_| *name != self.state.source) else { return Vec::new() };
        member.has_server = false;
        self.registered.entry(name.clone()).and_modify(|known| known.server = None);
        vec![self.save(), Command::Publish]
    }

    /// The source's agent reports that its server takes writes.
    pub(super) fn opened(&mut self, shipper: Shipper) -> Vec<Command> {
        let granted = self.state.granted.as_ref().filter(|known| known.shipper == shipper);
        let ours = granted.is_some_and(|known| known.voter.member == self.state.source);
        let opening = self.state.succession.as_mut().filter(|known| known.step == Step::Opening);
        match opening {
            Some(opening) if ours => {
                opening.step = Step::Open;
                vec![self.save(), Command::Publish]
            }
            _ => Vec::new(),
        }
    }
}
