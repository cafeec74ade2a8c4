//! Messages between agents and the coordinator. The bodies are JSON, as `schemas/wire.md` specifies.

use plimsoll_node::cluster::{
    AckWhen, Degraded, Grant, LogFormat, LogFormats, MemberAddress, MemberName, QuorumConfig,
    Shipper, Voter,
};
use plimsoll_node::explain::Code;
use plimsoll_node::token::GivenUp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{ClusterId, Epoch, Incarnation, LogPoint, Lsn, Timestamp};

use super::{Consumer, ConsumerAsk, Knowledge};
use crate::timestamp::{self, Roster, ServerLocation, Succession};

/// Agent to coordinator: [`Request`].
pub const REQUEST: u8 = 64;
/// Coordinator to agent: [`Answer`] to the request of the same id.
pub const ANSWER: u8 = 65;
/// Coordinator to agent, unasked: [`View`]. At every change, and each second as a sign of life.
pub const VIEW: u8 = 66;
/// Agent to coordinator, unanswered: [`Report`](super::Report).
pub const REPORT: u8 = 67;
/// Agent to a coordinator that refused its registration with PLM752, because a store is to be rebuilt: the agent's
/// newest [`View`], or `null`.
pub const KNOWN: u8 = 68;

/// The largest body either side accepts. A view of 100 members is about 40 KiB.
pub const MAX_BODY: usize = 256 * 1024;

/// A request, numbered by the agent. IDs are not reused on a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Comes back in the answer.
    pub id: u64,
    pub ask: Ask,
}

/// An agent's requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ask {
    /// First on every connection, and again when something in it changes (the log was made).
    Register(Box<Registration>),
    /// A shipper starts: give it an epoch. Every request that is granted takes a new one.
    Grant {
        /// The member that owns the connection.
        member: MemberName,
        /// Its log.
        incarnation: Incarnation,
    },
    /// This shipper's EpochStart is committed under all of its policies.
    EpochComplete {
        shipper: Shipper,
        /// The EpochStart record.
        lsn: Lsn,
    },
    /// The Membership record of this change is committed under both the old and the new policy.
    ConfigCommitted {
        shipper: Shipper,
        /// The new configuration's generation.
        generation: u64,
    },
    /// About named consumers of the change feed.
    Consumer(ConsumerAsk),
    /// The answer to `View::handover`: the source's server is read-only and all its writes are committed, or that
    /// failed and it remains the source.
    HandedOver {
        shipper: Shipper,
        /// The reason, if the handover failed.
        why_not: Option<String>,
    },
}

/// The answer to the [`Request`] of the same id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub id: u64,
    pub reply: Reply,
}

/// The coordinator's reply. The state that it depends on is durable before it is sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// To `Register`. The member's voter status is in the view that follows.
    Registered {
        /// The cluster that a new log folder is to be made for.
        cluster: ClusterId,
    },
    /// To `Grant`.
    Granted(Grant),
    /// To `EpochComplete` and `ConfigCommitted`.
    Noted,
    /// Refused for now. A later request may succeed.
    Refused { code: Code, reason: String },
    /// A newer grant exists: this shipper is over.
    Fenced,
    /// To `Consumer`: those that were asked for, as they are now.
    Consumers(Vec<Consumer>),
}

/// An agent's description of itself, sent when it connects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The name it proved in the handshake.
    pub member: MemberName,
    /// Its log folder; `None` before there is one (the answer says for which cluster to make it).
    pub log: Option<LogIdentity>,
    /// `host:port` of its member port, as configured at the agent.
    pub listen: String,
    /// `host:port` of its HTTP.
    pub http: String,
    /// Its server; `None` for a witness.
    pub server: Option<ServerAddress>,
    /// The last flushed record of its log, as recovered. Once the process has reported, it is the newest report's
    /// `flushed`. A log that is shorter than once reported cannot vote (I16).
    pub tail: Option<LogPoint>,
    /// The highest epoch it has promised. One that the store does not know shows a restored store.
    pub promised: Option<Epoch>,
    /// The log formats that it reads. Older builds omit this, and read only the first.
    #[serde(default)]
    pub log_formats: LogFormats,
    /// The state of its timestamp server; `None` before that runs. It is sent again on each change, which is how a
    /// server reports that it has made way.
    #[serde(default)]
    pub timestamps: Option<timestamp::TimestampState>,
    /// All that the agent has received, promised and been granted. If the store knows less, it is an older copy. Older
    /// builds omit this.
    #[serde(default)]
    pub known: Option<Knowledge>,
    /// Always true. A coordinator of 0.3.0 needs it for a weighted quorum.
    #[serde(default)]
    pub weights: bool,
}

/// A log directory's cluster and incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogIdentity {
    /// The cluster it was made for. Another cluster's log is refused.
    pub cluster: ClusterId,
    /// Made with the folder (I16).
    pub incarnation: Incarnation,
}

/// Where clients reach a member's server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddress {
    pub host: String,
    pub port: u16,
    /// `mysql` or `mariadb`; `None` while the server has not been reached.
    #[serde(rename = "family")]
    pub flavor: Option<String>,
    /// The server's identity, where known.
    pub uuid: Option<String>,
}

/// The stored cluster state, pushed to every agent. Acting on an old view is safe, because promises and grants recheck
/// which member ships and under which policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    pub cluster: ClusterId,
    /// The store's revision. It never decreases between views of one coordinator.
    pub revision: u64,
    /// The member whose server is the source. Only its agent is granted an epoch.
    pub source: MemberName,
    /// The last epoch granted.
    pub epoch: Option<Epoch>,
    /// The last grant.
    pub shipper: Option<Shipper>,
    /// Whether that grant's EpochStart is known to be committed.
    pub complete: bool,
    /// The configured members in their configured order, and those added since.
    pub members: Vec<MemberView>,
    /// Commit needs every one of these: empty before the bootstrap, one, or old and new during a joint
    /// change (I6). With two, the shipper commits under both, writes the Membership record, and says
    /// `ConfigCommitted` with the last one's generation when it is committed under both. Only the
    /// shipper named in this very view may take up a change from it: the fence of a later one may have
    /// been granted before the change began (`coordinator/engine/sim.rs` loses a commit otherwise).
    pub config: Vec<QuorumConfig>,
    /// When the source's COMMIT is acknowledged.
    pub ack: AckWhen,
    /// The named consumers of the change feed.
    #[serde(default)]
    pub consumers: Vec<Consumer>,
    /// The active log format: no log may use features of a later one. Older coordinators omit it, which means the
    /// first. It only grows, so acting on an old view is safe.
    #[serde(default)]
    pub log_format: LogFormat,
    /// The current and the next timestamp servers.
    #[serde(default)]
    pub timestamps: Succession,
    /// The source must make its server read-only and hand over to this member.
    #[serde(default)]
    pub handover: Option<MemberName>,
    /// The source is taking over from this member, and is not writable yet. Used to rebuild a store.
    #[serde(default)]
    pub succeeds: Option<MemberName>,
    /// `host:port` of the source's server, while its agent is silent. Every agent probes that address and reports the
    /// result (`Report::reaches`).
    #[serde(default)]
    pub doubted: Option<String>,
    /// Logs that came back shortened, and cannot vote until replaced (I16). Used to rebuild a store.
    #[serde(default)]
    pub shortened: Vec<Voter>,
    /// An operator weakened the quorum policy, and it has not been restored yet.
    #[serde(default)]
    pub degraded: Option<Degraded>,
    /// Tokens of these writes are refused.
    #[serde(default)]
    pub given_up: Vec<GivenUp>,
}

impl From<&View> for Knowledge {
    fn from(view: &View) -> Knowledge {
        Knowledge::new(view.cluster, view.shipper, &view.config, &view.timestamps)
    }
}

impl View {
    /// The active timestamp servers, with the addresses of their members.
    pub fn roster(&self) -> Option<Roster> {
        let now = self.timestamps.in_force.as_ref()?;
        let place = |seat: &timestamp::ServerEntry| {
            let (member, address) =
                (seat.member.clone(), self.member(&seat.member)?.listen.clone());
            Some(ServerLocation { member, address, id: seat.id, instance: seat.instance })
        };
        let servers = now.servers.iter().map(place).collect::<Option<_>>()?;
        Some(Roster { number: now.number, servers })
    }

    /// The lowest record that a named consumer still needs, if any. An older view gives a lower one, so deleting by it
    /// is safe.
    pub fn lowest_needed(&self) -> Option<Lsn> {
        self.consumers.iter().map(Consumer::needs).min()
    }

    /// The change under way, if one is.
    pub fn joint(&self) -> Option<&QuorumConfig> {
        (self.config.len() > 1).then(|| self.config.last()).flatten()
    }

    /// The entry of one member.
    pub fn member(&self, name: &MemberName) -> Option<&MemberView> {
        self.members.iter().find(|entry| &entry.member == name)
    }
}

/// One member in a [`View`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    pub member: MemberName,
    /// The incarnation of its log, as last registered with this coordinator process.
    pub incarnation: Option<Incarnation>,
    /// Where other members reach it, from the coordinator's configuration.
    pub listen: String,
    /// Its HTTP, as registered.
    pub http: Option<String>,
    /// `false` for a witness.
    pub has_server: bool,
    /// Whether it is a voter.
    pub standing: VoterStatus,
    /// The last record that both its log and its server, if any, have, as last reported to this coordinator process.
    /// `None` if unknown. Other members' retention depends on this.
    #[serde(default)]
    pub reached: Option<Lsn>,
}

impl MemberView {
    pub fn address(&self) -> MemberAddress {
        let MemberView { member, listen, has_server, .. } = self;
        MemberAddress { member: member.clone(), listen: listen.clone(), has_server: *has_server }
    }
}

/// Whether a member votes in commits and fences.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VoterStatus {
    /// It is a voter, or will be once it has registered.
    Counts,
    /// Not yet: it has never registered (bootstrap).
    Unknown,
    /// A joint change that makes it a voter is in progress.
    Joining,
    /// It is not a voter (I16). It still receives the log, so that it can become one later.
    Excluded {
        code: Code,
        /// The cause and its resolution, for an operator.
        reason: String,
    },
}

/// A member's role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberRole {
    /// Captures its server's binlog and ships it.
    Source,
    /// Stores the log and applies it to its server.
    Replica,
    /// Only stores the log.
    #[default]
    Witness,
}

impl MemberRole {
    /// As in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            MemberRole::Source => "source",
            MemberRole::Replica => "replica",
            MemberRole::Witness => "witness",
        }
    }
}

/// A record and its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub lsn: Lsn,
    /// Its timestamp, where known.
    pub timestamp: Option<Timestamp>,
}

/// Whether a COMMIT at the source returns only when the quorum has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Protection {
    /// A COMMIT returns only when the quorum has it.
    Protected,
    /// A COMMIT may return without the quorum, or the state is unknown.
    Unprotected,
}
