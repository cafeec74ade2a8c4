//! The state machine for epochs, membership and the quorum policy: events in, commands out.
//!
//! It has no clock, I/O or randomness: cluster and grant ids arrive with the events. A [`Command::Save`]
//! precedes every answer that depends on it. The runtime executes the commands in order and stops at the
//! first failure, so no answer reveals state that is not durable. Invariants: I6 (the fence list), I16 (which
//! log votes), and that epochs and the log format only grow.

mod admit;
mod change;
mod consumer;
mod degrade;
mod finalize;
mod grant;
mod grow;
mod readmit;
mod register;
mod state;
mod succession;
mod timestamps;
mod view;

use std::collections::BTreeMap;

use plimsoll_node::cluster::{GrantId, MemberName, Shipper, Voter};
use plimsoll_node::explain::Coded;
use plimsoll_replication::report::{ConsumerAsk, Registration, Reply, View};
use wal::{ClusterId, Incarnation, LogPoint, Lsn};

pub(crate) use admit::refusal;
pub use change::Wanted;
pub(crate) use finalize::Finalizing;
pub use state::{Granted, Member, Settings, State, Step};
pub(crate) use state::{SourceFailure, SourceTransition};
pub(crate) use succession::Switching;

/// The recipient of an answer, numbered by the runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Asker(pub u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// An agent registers.
    Registers { asker: Asker, registration: Box<Registration> },
    /// A shipper asks for an epoch.
    AsksGrant {
        asker: Asker,
        member: MemberName,
        incarnation: Incarnation,
        /// A random id for the grant.
        fresh: GrantId,
    },
    /// A shipper's EpochStart is committed under all of its quorum policies.
    EpochComplete {
        asker: Asker,
        shipper: Shipper,
        /// The EpochStart record.
        lsn: Lsn,
    },
    /// A Membership record is committed under the old and the new configuration.
    ConfigCommitted { asker: Asker, shipper: Shipper, generation: u64 },
    /// The operator requests a change of the voters or the quorum policy.
    AsksChange {
        asker: Asker,
        wanted: Wanted,
        /// The caught-up logs of live members.
        ready: Vec<Voter>,
    },
    /// The operator requests the replacement of a member's timestamp server.
    AsksTimestamps {
        asker: Asker,
        /// The host of the old server.
        member: MemberName,
        /// The host of the new server, usually the same member.
        with: MemberName,
    },
    /// An agent forwards an HTTP request about named consumers.
    AsksConsumer {
        asker: Asker,
        ask: ConsumerAsk,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
    /// The operator requests the newest log format.
    AsksFinalize { asker: Asker },
    /// The last point that each log reports as committed and matched (I16).
    Reached(Vec<(Voter, LogPoint)>),
    /// The logs that the source of an epoch has found to lack records that they had reported (I16).
    Shortened(Vec<(wal::Epoch, Voter)>),
    /// This member reports that it follows, or is, this shipper.
    Follows(MemberName, Shipper),
    /// The source has failed, and the server of `to` was chosen as its successor.
    Succeeds {
        to: MemberName,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
    /// An operator wants this member's server to become the source.
    AsksSwitchover {
        asker: Asker,
        to: MemberName,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
    /// The source of a switchover has stopped its writes, or could not.
    HandedOver {
        asker: Asker,
        shipper: Shipper,
        /// Why the source could not.
        why_not: Option<String>,
    },
    /// The server of this shipper takes writes.
    Opened(Shipper),
    /// Whether the source's COMMITs bypass the quorum, as during an attach or detach.
    BypassesQuorum(bool),
}

/// The runtime executes commands in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Make this state durable before the next command.
    Save(Box<State>),
    /// Answer an agent.
    Answer(Asker, Reply),
    /// Answer the operator.
    Replacing(Asker, Replacing),
    /// Answer the operator.
    Finalizing(Asker, Finalizing),
    /// Answer the operator.
    Switching(Asker, Switching),
    /// Send the new view to all agents and routers.
    Publish,
}

/// The outcome of a request to change the voters, the quorum policy or the timestamp servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replacing {
    /// The joint change to this generation is in progress.
    Started {
        generation: u64,
    },
    /// The request must be repeated once this reason is resolved. A new member is already listed, and
    /// receives the log.
    Expected(&'static str),
    /// The change is already in effect.
    Counts {
        /// The active configuration's generation.
        generation: u64,
    },
    /// There is no such member.
    Unknown,
    Refused(Coded),
}

/// The durable state, and the agents' registrations since this engine started.
#[derive(Debug, Clone)]
pub struct Engine {
    state: State,
    registered: BTreeMap<MemberName, Registration>,
    differences: Vec<String>,
    /// What a member knows and the store lacks, as text for a message. Set if the store is an older copy.
    ahead: Option<String>,
    /// The number of timestamp servers to appoint.
    timestamp_servers: usize,
    /// Members come through `plimsoll join`, so a third voter brings three timestamp servers.
    grows: bool,
    /// A member that has given up its timestamp server in order to be removed. It must not get one back
    /// before that.
    vacated: Option<MemberName>,
    /// An agent that reads the source's own log. It is in the status, but not in the state or the view, so nothing is
    /// shipped to it and no quorum has it.
    pub(crate) log_reader: Option<Member>,
}

impl Engine {
    /// Loads the stored state, or creates a cluster with the id `fresh`. Addresses and failure domains in the
    /// settings apply at once, unless coordinators share the store. Everything else stays as stored, and is
    /// reported as a difference.
    pub fn start(
        stored: Option<State>,
        settings: &Settings,
        fresh: ClusterId,
    ) -> (Engine, Vec<Command>) {
        let mut commands = Vec::new();
        let known = stored.is_some();
        let mut state = stored.unwrap_or_else(|| State::new(settings, fresh));
        let mut moved = false;
        for member in state.members.iter_mut().filter(|_| !settings.shared) {
            let named = settings.members.iter().find(|named| named.name == member.name);
            if let Some(there) = named.and_then(|named| member.moved_by(named)) {
                *member = there;
                moved = true;
            }
        }
        if !known || moved {
            commands.push(Command::Save(Box::new(state.clone())));
        }
        let differences = state.differences(settings);
        let (registered, timestamp_servers) = (BTreeMap::new(), settings.timestamps);
        let engine = Engine {
            state,
            registered,
            differences,
            ahead: None,
            timestamp_servers,
            grows: false,
            vacated: None,
            log_reader: None,
        };
        (engine, commands)
    }

    pub fn handle(&mut self, event: Event) -> Vec<Command> {
        match event {
            Event::Registers { asker, registration } => self.register(asker, *registration),
            Event::AsksGrant { asker, member, incarnation, fresh } => {
                self.grant(asker, Voter { member, incarnation }, fresh)
            }
            Event::EpochComplete { asker, shipper, lsn: _ } => self.epoch_complete(asker, shipper),
            Event::ConfigCommitted { asker, shipper, generation } => {
                self.config_committed(asker, shipper, generation)
            }
            Event::AsksChange { asker, wanted, ready } => self.change(asker, wanted, &ready),
            Event::AsksTimestamps { asker, member, with } => {
                self.replace_timestamps(asker, &member, &with)
            }
            Event::AsksConsumer { asker, ask, now } => self.consumer(asker, ask, now),
            Event::AsksFinalize { asker } => self.finalize(asker),
            Event::Reached(points) => self.reached(points),
            Event::Shortened(found) => self.shortened(&found),
            Event::Follows(member, shipper) => self.follows(&member, shipper),
            Event::Succeeds { to, now } => self.succeed(to, now),
            Event::AsksSwitchover { asker, to, now } => self.switch(asker, to, now),
            Event::HandedOver { asker, shipper, why_not } => {
                self.handed_over(asker, shipper, why_not)
            }
            Event::Opened(shipper) => self.opened(shipper),
            Event::BypassesQuorum(bypasses_quorum) => {
                self.state.bypasses_quorum = bypasses_quorum;
                vec![self.save()]
            }
        }
    }

    /// The state that is durable once all commands so far have been executed.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Each agent's last registration with this process.
    pub fn registered(&self) -> &BTreeMap<MemberName, Registration> {
        &self.registered
    }

    /// How the configuration file differs from the cluster.
    pub fn differences(&self) -> &[String] {
        &self.differences
    }

    /// The cluster as agents see it.
    pub fn view(&self, revision: u64) -> View {
        view::view(&self.state, &self.registered, revision)
    }

    fn save(&self) -> Command {
        Command::Save(Box::new(self.state.clone()))
    }
}

/// For a step that the engine starts itself. A refusal is dropped, and the step is retried later.
fn if_saved(commands: Vec<Command>) -> Vec<Command> {
    if matches!(commands.first(), Some(Command::Save(_))) { commands } else { Vec::new() }
}

fn refused(asker: Asker, Coded { code, text }: Coded) -> Vec<Command> {
    vec![Command::Answer(asker, Reply::Refused { code, reason: text })]
}

#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;
