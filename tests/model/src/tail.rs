//! A source that answers OK without our ACK: at a shutdown, at a KILL, and while semi-sync is off. Such a
//! transaction may be missing from the log after a failover. Rejoin must never undo it by itself (I20).
//!
//! The quorum is one step, as [`Protocol`](crate::Protocol) justifies. All waiting COMMITs are one commit
//! group. One assumption is about time: see [`Tail::sudden_crash`].

use stateright::{Model, Property};

/// How much happens.
#[derive(Debug, Clone, Copy)]
pub struct Tail {
    /// Clients write this many.
    pub transactions: u8,
    /// The server may crash right after an unacknowledged OK, before the agent's next sample or the dead
    /// man's switch. Nothing on disk tells that from an ordinary crash, and the checker shows the loss.
    pub sudden_crash: bool,
    /// The planted bug.
    pub bug: Option<Bug>,
}

/// A safeguard that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A shutdown counts as a crash.
    IgnoresShutdown,
    /// The agent does not read the counter of unacknowledged commits.
    IgnoresKill,
    /// The agent does not notice that semi-sync is or was off.
    IgnoresSemiSyncOff,
    /// A dead agent's record is trusted although its server ran on.
    IgnoresOutlived,
    /// A watch or a fence vouches for transactions that were committed before it.
    NoBaseline,
    /// The fence releases the commit group before it has closed all connections.
    ReleasesFirst,
    /// The coordinator promotes past a reachable source that commits without us.
    PromotesPastWriter,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Server {
    #[default]
    Writable,
    Fenced,
    Crashed,
    ShutDown,
}

/// With the number of transactions that were committed when it began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Evidence {
    #[default]
    Missing,
    Watching(u8),
    Fenced(u8),
}

/// Everything. Each number is the length of a prefix of the binlog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct State {
    written: u8,
    logged: u8,
    committed: u8,
    /// Clients have heard OK.
    heard: u8,
    server: Server,
    semi_sync_off: bool,
    /// The server's counters have moved since the last sample.
    killed: bool,
    was_off: bool,
    agent_down: bool,
    /// The dead man's switch has tripped.
    outlived: bool,
    evidence: Evidence,
    deposed: bool,
    promoted_past_writer: bool,
    fence_said_ok: bool,
    /// After rejoin: `true` if the tail was undone, `false` if it is held.
    undone: Option<bool>,
}

/// One event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A client's transaction reaches the binlog.
    Write,
    /// The next transaction reaches a quorum.
    Ship,
    /// The agent acknowledges what the quorum has.
    Ack,
    /// Somebody kills a waiting query.
    Kill,
    /// Somebody switches semi-sync off, or on again.
    ToggleSemiSync,
    /// The server shuts down cleanly.
    Shutdown,
    /// The server crashes.
    Crash,
    /// The agent dies, or starts again.
    ToggleAgent,
    /// The agent samples the server's status.
    Sample,
    /// The server notes that it has outlived the agent.
    Trip,
    /// Another server becomes the source.
    Promote,
    /// The agent fences its deposed server.
    Fence,
    /// The agent undoes or holds the tail.
    Rejoin,
}

impl State {
    fn release(&mut self, up_to: u8) {
        (self.committed, self.heard) = (up_to, up_to);
    }
}

impl Tail {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn sample(&self, state: &mut State) {
        let doubt = state.killed && !self.has(Bug::IgnoresKill)
            || state.was_off && !self.has(Bug::IgnoresSemiSyncOff);
        (state.killed, state.was_off) = (false, state.semi_sync_off);
        if doubt {
            state.evidence = Evidence::Missing;
        } else if state.evidence == Evidence::Missing || state.outlived {
            (state.evidence, state.outlived) = (Evidence::Watching(state.committed), false);
        }
    }

    fn may_undo(&self, state: &State) -> bool {
        let logged = |baseline| baseline <= state.logged || self.has(Bug::NoBaseline);
        match state.evidence {
            Evidence::Missing => false,
            Evidence::Fenced(before) => logged(before),
            Evidence::Watching(baseline) => {
                logged(baseline)
                    && (state.server == Server::Crashed || self.has(Bug::IgnoresShutdown))
                    && (!state.outlived || self.has(Bug::IgnoresOutlived))
            }
        }
    }
}

impl Model for Tail {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let (up, agent) = (state.server == Server::Writable, !state.agent_down);
        let ships = up && agent && !state.deposed;
        let noticed = !(state.killed || state.was_off)
            || state.outlived
            || state.evidence == Evidence::Missing;
        let writer = up && state.semi_sync_off && !self.has(Bug::PromotesPastWriter);
        let possible = [
            (Step::Write, up && state.written < self.transactions),
            (Step::Ship, ships && state.logged < state.written),
            (Step::Ack, ships && state.committed < state.logged),
            (Step::Kill, up && state.committed < state.written),
            (Step::ToggleSemiSync, up),
            (Step::Shutdown, up),
            (Step::Crash, up && (noticed || self.sudden_crash)),
            (Step::ToggleAgent, true),
            (Step::Sample, ships),
            (Step::Trip, up && !ships),
            (Step::Promote, !state.deposed && !writer),
            (Step::Fence, up && agent && state.deposed),
            (Step::Rejoin, !up && agent && state.deposed && state.logged < state.written),
        ];
        steps.extend(possible.into_iter().filter_map(|(step, can)| can.then_some(step)));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut state = state.clone();
        match step {
            Step::Write => state.written += 1,
            Step::Ship => state.logged += 1,
            Step::Ack => state.release(state.logged),
            Step::Kill => {
                state.killed = true;
                state.release(state.written);
            }
            Step::ToggleSemiSync => {
                (state.semi_sync_off, state.was_off) = (!state.semi_sync_off, true)
            }
            Step::Shutdown => {
                state.server = Server::ShutDown;
                state.release(state.written);
            }
            Step::Crash => state.server = Server::Crashed,
            Step::ToggleAgent => state.agent_down ^= true,
            Step::Sample => self.sample(&mut state),
            Step::Trip => state.outlived = true,
            Step::Promote => {
                state.deposed = true;
                state.promoted_past_writer =
                    state.server == Server::Writable && state.semi_sync_off;
            }
            Step::Fence => {
                (state.server, state.evidence) =
                    (Server::Fenced, Evidence::Fenced(state.committed));
                // The killed session hears nothing; the others of its group do.
                if self.has(Bug::ReleasesFirst) && state.written - state.committed > 1 {
                    (state.heard, state.fence_said_ok) = (state.written, true);
                }
            }
            Step::Rejoin => state.undone = Some(self.may_undo(&state)),
        }
        if state.server == Server::Writable && state.semi_sync_off {
            state.release(state.written);
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |_, state: &State| {
                state.undone != Some(true) || state.heard <= state.logged
            }),
            Property::always(SILENT, |_, state: &State| !state.fence_said_ok),
            Property::always(ONE_WRITER, |_, state: &State| !state.promoted_past_writer),
            Property::sometimes("a crashed source rejoins by itself", |_, state: &State| {
                state.undone == Some(true) && state.server == Server::Crashed
            }),
            Property::sometimes("a fenced source rejoins by itself", |_, state: &State| {
                state.undone == Some(true) && state.server == Server::Fenced
            }),
            Property::sometimes("a committed write is held", |_, state: &State| {
                state.undone == Some(false) && state.heard > state.logged
            }),
        ]
    }
}

const KEPT: &str = "rejoin undoes nothing that a client heard OK for (I20)";
const SILENT: &str = "fencing a server tells no client OK (I3)";
const ONE_WRITER: &str = "no promotion past a source that commits without us";

#[cfg(test)]
mod tests {
    use stateright::Checker;

    use super::*;

    const SOUND: Tail = Tail { transactions: 4, sudden_crash: false, bug: None };

    #[test]
    fn no_committed_write_is_undone() {
        let found = SOUND.checker().spawn_bfs().join();
        found.assert_properties();
        println!("{} states", found.unique_state_count());
    }

    #[test]
    fn the_assumption_about_time_is_needed() {
        Tail { sudden_crash: true, ..SOUND }
            .checker()
            .spawn_bfs()
            .join()
            .assert_any_discovery(KEPT);
    }

    #[test]
    fn planted_bugs_are_found() {
        for (bug, property) in [
            (Bug::IgnoresShutdown, KEPT),
            (Bug::IgnoresKill, KEPT),
            (Bug::IgnoresSemiSyncOff, KEPT),
            (Bug::IgnoresOutlived, KEPT),
            (Bug::NoBaseline, KEPT),
            (Bug::ReleasesFirst, SILENT),
            (Bug::PromotesPastWriter, ONE_WRITER),
        ] {
            let checker = Tail { bug: Some(bug), ..SOUND }.checker();
            checker.spawn_bfs().join().assert_any_discovery(property);
        }
    }
}
