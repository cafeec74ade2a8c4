//! Who may ship, and under which rules: event in, commands out.
//!
//! No clock, no I/O, no randomness: cluster and grant ids come in with the events. A [`Command::Save`]
//! stands before every answer that rests on it; the runtime carries the commands out in order and
//! stops at the first that fails, so that nothing is ever told that is not durable.
//! Invariants: I6 (the fence list), I16 (which log counts), and: epochs and the log's format only grow.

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
pub use finalize::Finalizing;
pub use state::{Granted, Member, Settings, State};
pub use succession::{Accession, Fall, Step, Switching};

/// Whom an answer goes to; numbered by the runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Asker(pub u64);

/// What happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// An agent says who it is.
    Registers {
        /// Who asks.
        asker: Asker,
        /// What it says.
        registration: Box<Registration>,
    },
    /// A shipper asks for an epoch.
    AsksGrant {
        /// Who asks.
        asker: Asker,
        /// The member whose agent it is.
        member: MemberName,
        /// Its log.
        incarnation: Incarnation,
        /// Fresh and random, for this grant if it is given.
        fresh: GrantId,
    },
    /// A shipper's EpochStart is committed under all of its rules.
    EpochComplete {
        /// Who asks.
        asker: Asker,
        /// Which.
        shipper: Shipper,
        /// The EpochStart record.
        lsn: Lsn,
    },
    /// A Membership record is committed under the old rule and the new.
    ConfigCommitted {
        /// Who asks.
        asker: Asker,
        /// Who committed it.
        shipper: Shipper,
        /// The new configuration's.
        generation: u64,
    },
    /// The operator wants others to count, or another rule.
    AsksChange {
        /// Who asks.
        asker: Asker,
        /// What.
        wanted: Wanted,
        /// Logs that lack next to nothing, of members that report now.
        ready: Vec<Voter>,
    },
    /// The operator wants another timestamp server in the place of a member's.
    AsksTimestamps {
        /// Who asks.
        asker: Asker,
        /// Who hosts the one that goes.
        member: MemberName,
        /// Who hosts the one that comes; mostly the same.
        with: MemberName,
    },
    /// Somebody at an agent's HTTP asks about named consumers.
    AsksConsumer {
        /// Who asks.
        asker: Asker,
        /// What.
        ask: ConsumerAsk,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
    /// The operator wants the newest format of the log in force.
    AsksFinalize {
        /// Who asks.
        asker: Asker,
    },
    /// How far logs have come: committed and matched there (I16).
    Reached(Vec<(Voter, LogPoint)>),
    /// This member reports that it follows, or is, this shipper.
    Follows(MemberName, Shipper),
    /// The source is dead, and this member's server was chosen to follow it.
    Succeeds {
        /// Who.
        to: MemberName,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
    /// An operator wants this member's server to become the source.
    AsksSwitchover {
        /// Who asks.
        asker: Asker,
        /// Which.
        to: MemberName,
        /// The wall clock, microseconds since 1970 UTC.
        now: i64,
    },
    /// A source that was told to close has done so, or could not.
    HandedOver {
        /// Who asks.
        asker: Asker,
        /// The source's.
        shipper: Shipper,
        /// Why it could not.
        why_not: Option<String>,
    },
    /// The server of this shipper takes writes.
    Opened(Shipper),
    /// COMMITs at the source wait for nobody, or for the quorum again.
    Loose(bool),
}

/// What is to be done, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Make this durable before going on.
    Save(Box<State>),
    /// Answer an agent.
    Answer(Asker, Reply),
    /// Answer the operator.
    Replacing(Asker, Replacing),
    /// Answer the operator.
    Finalizing(Asker, Finalizing),
    /// Answer the operator.
    Switching(Asker, Switching),
    /// Everybody gets the new view.
    Publish,
}

/// What became of a wish to change who counts, the rule, or who gives the time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replacing {
    /// The joint change to this generation is under way.
    Started {
        /// The new configuration's.
        generation: u64,
    },
    /// The member is known now, and shipped to. It is to be asked for again when it has done this.
    Expected(&'static str),
    /// It is so already.
    Counts {
        /// Of the configuration in force.
        generation: u64,
    },
    /// There is no such member.
    Unknown,
    /// Not now, and why.
    Refused(Coded),
}

/// The engine: what is durable, and what the agents said since this process started.
#[derive(Debug, Clone)]
pub struct Engine {
    state: State,
    registered: BTreeMap<MemberName, Registration>,
    differences: Vec<String>,
    /// What somebody knows that the store lacks: it is an older copy. For people.
    ahead: Option<String>,
    /// N, for the first appointment.
    timestamp_servers: usize,
    /// Members come through `plimsoll join`, so a third voter brings three timestamp servers.
    grows: bool,
    /// It has given up its timestamp server to be removed, and must not get one back before that.
    vacated: Option<MemberName>,
}

impl Engine {
    /// Takes up the stored state, or makes a new cluster under the id `fresh`. What the settings say
    /// about addresses and places holds at once, unless coordinators share the store; everything else stays as
    /// stored and is named as a difference.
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
        let (ahead, grows, vacated) = (None, false, None);
        (
            Engine { state, registered, differences, ahead, timestamp_servers, grows, vacated },
            commands,
        )
    }

    /// Takes one event in.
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
            Event::Follows(member, shipper) => self.follows(&member, shipper),
            Event::Succeeds { to, now } => self.succeed(to, now),
            Event::AsksSwitchover { asker, to, now } => self.switch(asker, to, now),
            Event::HandedOver { asker, shipper, why_not } => {
                self.handed_over(asker, shipper, why_not)
            }
            Event::Opened(shipper) => self.opened(shipper),
            Event::Loose(loose) => {
                self.state.loose = loose;
                vec![self.save()]
            }
        }
    }

    /// What is durable once the commands so far are carried out.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// What each agent said when it last registered with this process.
    pub fn registered(&self) -> &BTreeMap<MemberName, Registration> {
        &self.registered
    }

    /// How the configuration file differs from the cluster.
    pub fn differences(&self) -> &[String] {
        &self.differences
    }

    /// The cluster for the agents.
    pub fn view(&self, revision: u64) -> View {
        view::view(&self.state, &self.registered, revision)
    }

    fn save(&self) -> Command {
        Command::Save(Box::new(self.state.clone()))
    }
}

/// For a step that nobody has asked for. A refusal is silent, and the step is tried again.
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
