//! Whether the source may be used without its agent. [pure]
//!
//! In observe mode and after `plimsoll release`, COMMITs wait for no quorum and there is no automatic failover. The
//! source then stays the source when Plimsoll's processes die, and applications must be able to go on.

use plimsoll_node::cluster::MemberName;
use plimsoll_node::freshness::message::ServerFreshness;

/// What is known of observe mode. It outlives the connections to agents and coordinators.
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// The source in the last view.
    pub named: Option<MemberName>,
    /// That view orders observe mode.
    pub ordered: bool,
    /// That source was seen writable in observe mode. A successor that still applies its backlog was not.
    writable: bool,
}

impl Observed {
    /// The source, if it needs no agent.
    pub fn source(&self) -> Option<&MemberName> {
        self.named.as_ref().filter(|_| self.writable)
    }

    /// A coordinator has sent a view.
    pub fn view(&mut self, source: &MemberName, observe: bool) {
        let protects_again = self.ordered && !observe;
        self.writable &= self.named.as_ref() == Some(source) && !protects_again;
        (self.named, self.ordered) = (Some(source.clone()), observe);
    }

    /// An agent of the newest epoch has reported its server's freshness.
    pub fn note_report(&mut self, name: &MemberName, freshness: &ServerFreshness, observing: bool) {
        if self.named.as_ref() != Some(name) {
            self.writable &= !freshness.source;
        } else if freshness.serving {
            self.writable = freshness.source && observing;
        }
    }

    /// A probe has found that the server is writable, and by the operator's choice waits for no quorum.
    pub fn probed(&mut self, name: &MemberName) {
        self.writable |= self.named.as_ref() == Some(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn freshness(source: bool, serving: bool) -> ServerFreshness {
        ServerFreshness {
            answers: 0,
            source,
            serving,
            epoch: None,
            life: 1,
            up_to: None,
            ceiling: None,
        }
    }

    #[test]
    fn an_observed_source_is_kept_until_protection_or_the_source_changes() {
        let [s1, s2] = ["s1", "s2"].map(|name| MemberName::new(name).unwrap());
        let ends: [&dyn Fn(&mut Observed); 5] = [
            &|state| state.view(&s2, true),
            &|state| state.view(&s1, false),
            &|state| state.note_report(&s1, &freshness(true, true), false),
            &|state| state.note_report(&s1, &freshness(false, true), false),
            &|state| state.note_report(&s2, &freshness(true, false), true),
        ];
        for (index, end) in ends.into_iter().enumerate() {
            let mut state = Observed::default();
            state.view(&s1, true);
            state.note_report(&s1, &freshness(true, false), true);
            state.probed(&s2);
            assert_eq!(state.source(), None, "it was never writable");
            state.note_report(&s1, &freshness(true, true), true);
            state.note_report(&s1, &freshness(false, false), false);
            state.note_report(&s2, &freshness(false, true), false);
            state.view(&s1, true);
            assert_eq!(state.source(), Some(&s1), "its agent has only restarted");
            end(&mut state);
            assert_eq!(state.source(), None, "case {index}");
        }
    }
}
