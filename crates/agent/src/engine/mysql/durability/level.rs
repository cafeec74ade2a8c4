//! How much this member's server must flush now. Pure.

use plimsoll_replication::report::{Commits, Controls, MemberRole, Protection};

use crate::state::AgentState;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    /// Every COMMIT flushes.
    Full,
    /// A replica without a binlog: a power loss takes its rows back together with its checkpoint.
    Relaxed,
    /// The server writes a binlog, so it must be seeded after a power loss. `plimsoll.relaxed` says so.
    Marked,
}

/// `controls` is `None` without a coordinator, which alone knows whether another server is promotable, and during
/// an attach or detach.
pub(super) fn wanted(
    state: &AgentState,
    controls: Option<&Controls>,
    replica_binlog: bool,
) -> Level {
    let permitted = controls.is_some_and(|now| !now.observe && now.relaxed.contains(&state.name));
    let protected = state.in_role.commits == Some(Commits::Protected)
        && state.in_role.release_mark.is_none()
        && state.protection().is_some_and(|(now, _)| now == Protection::Protected);
    match state.role {
        _ if !permitted || !state.serves_reads() => Level::Full,
        MemberRole::Source if protected => Level::Marked,
        MemberRole::Replica if replica_binlog => Level::Marked,
        MemberRole::Replica => Level::Relaxed,
        _ => Level::Full,
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_node::explain::{Code, Coded};

    use super::*;
    use crate::state::Shared;

    fn permitted() -> (AgentState, Controls) {
        let state = AgentState { serving: true, ..Shared::of("s1").now() };
        let controls = Controls { relaxed: [state.name.clone()].into(), ..Controls::default() };
        (state, controls)
    }

    #[test]
    fn a_replica_relaxes_only_with_permission_and_while_it_applies() {
        let (state, controls) = permitted();
        assert_eq!(wanted(&state, Some(&controls), false), Level::Relaxed);
        assert_eq!(wanted(&state, Some(&controls), true), Level::Marked);
        let observing = Controls { observe: true, ..controls.clone() };
        for controls in [None, Some(&Controls::default()), Some(&observing)] {
            assert_eq!(wanted(&state, controls, false), Level::Full, "{controls:?}");
        }
        let stopped = AgentState { serving: false, ..state };
        assert_eq!(wanted(&stopped, Some(&controls), false), Level::Full);
    }

    #[test]
    fn a_source_relaxes_only_while_every_commit_waits_for_the_quorum() {
        let (mut source, controls) = permitted();
        (source.role, source.in_role.commits) = (MemberRole::Source, Some(Commits::Protected));
        (source.in_epoch.protection.attached, source.in_epoch.protection.checked) = (true, true);
        assert_eq!(wanted(&source, Some(&controls), false), Level::Marked);
        let faults: [fn(&mut AgentState); 6] = [
            |state| state.serving = false,
            |state| state.in_epoch.protection.attached = false,
            |state| {
                state.in_epoch.protection.reasons = vec![Coded::new(Code::UNPROTECTED_OFF, "off")]
            },
            |state| state.in_role.commits = Some(Commits::Asynchronous),
            |state| state.in_role.commits = Some(Commits::AgentStopped),
            |state| state.in_role.release_mark = Some("now".to_owned()),
        ];
        for (number, fault) in faults.into_iter().enumerate() {
            let mut state = source.clone();
            fault(&mut state);
            assert_eq!(wanted(&state, Some(&controls), false), Level::Full, "fault {number}");
        }
    }
}
