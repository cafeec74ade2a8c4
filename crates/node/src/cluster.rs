//! Who is in the cluster, and under which rule: plain data that every part shares.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{Epoch, Incarnation};

/// A text that names one kind of thing.
macro_rules! names {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            /// Checks length and letters.
            ///
            /// # Errors
            /// [`BadName`] names the text.
            pub fn new(text: impl Into<String>) -> Result<$name, BadName> {
                named(text.into()).map($name)
            }

            /// The text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<$name, D::Error> {
                $name::new(String::deserialize(from)?).map_err(serde::de::Error::custom)
            }
        }
    )*};
}

names! {
    /// A member's name: 1 to 63 of `[A-Za-z0-9_.-]`.
    MemberName,
    /// A consumer's name: 1 to 63 of `[A-Za-z0-9_.-]`.
    ConsumerName,
    /// Name of a failure domain, whose members may be lost together: `rack-1`; letters as in a
    /// [`MemberName`].
    DomainName,
}

fn named(text: String) -> Result<String, BadName> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    if text.is_empty() || text.len() > 63 || !text.bytes().all(legal) {
        return Err(BadName(text));
    }
    Ok(text)
}

/// A text that cannot name a member, a consumer or a failure domain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid name: use 1 to 63 letters, digits, '_', '.' or '-'")]
pub struct BadName(String);

/// A member as it counts (I16): its name, and the life of the log folder that was counted in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Voter {
    /// Name from the configuration.
    pub member: MemberName,
    /// The log folder that counts. Another incarnation under the same name counts for nothing.
    pub incarnation: Incarnation,
}

/// One granting of an epoch. Random; two grants of one epoch number are two different shippers (I5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct GrantId(pub u64);

/// An epoch and its grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct Shipper {
    /// The epoch.
    pub epoch: Epoch,
    /// The ID of the coordinator's grant.
    pub grant: GrantId,
}

/// What makes a record committed. What makes a fence follows from it (`quorum::rule`).
///
/// A build that does not know a variant refuses whatever has it: it would commit on less.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuorumPolicy {
    /// `k` members have flushed.
    Any {
        /// Members that must have flushed; `tolerate` + 1.
        k: usize,
    },
    /// `k` members have flushed, and among them they stand in `least` failure domains.
    Domains {
        /// As in `Any`.
        k: usize,
        /// Domains that must have it.
        least: usize,
        /// Where each member stands. One that is not named adds to `k` alone.
        of: BTreeMap<MemberName, DomainName>,
    },
    /// `k` members have flushed, and they hold more than half of all weight. Fewer members make a fence
    /// where they are heavy ones (`quorum::weights`).
    Weighted {
        /// As in `Any`.
        k: usize,
        /// What each member's log weighs. One that is not named adds to `k` alone.
        weights: BTreeMap<MemberName, u32>,
        /// As in `Domains`; 0 where the rule does not ask.
        #[serde(default)]
        least: usize,
        /// As in `Domains`.
        #[serde(default)]
        of: BTreeMap<MemberName, DomainName>,
    },
}

impl QuorumPolicy {
    /// Members that must have flushed.
    pub fn members(&self) -> usize {
        match self {
            QuorumPolicy::Any { k }
            | QuorumPolicy::Domains { k, .. }
            | QuorumPolicy::Weighted { k, .. } => *k,
        }
    }

    /// Failure domains that must have it; 0 where the rule does not ask.
    pub fn domains(&self) -> usize {
        match self {
            QuorumPolicy::Any { .. } => 0,
            QuorumPolicy::Domains { least, .. } | QuorumPolicy::Weighted { least, .. } => *least,
        }
    }

    /// The domain that a member adds.
    pub fn domain(&self, member: &MemberName) -> Option<&DomainName> {
        match self {
            QuorumPolicy::Any { .. } => None,
            QuorumPolicy::Domains { of, .. } | QuorumPolicy::Weighted { of, .. } => of.get(member),
        }
    }

    /// What each member's log weighs, where the rule asks for more than half of it.
    pub fn weights(&self) -> Option<&BTreeMap<MemberName, u32>> {
        match self {
            QuorumPolicy::Any { .. } | QuorumPolicy::Domains { .. } => None,
            QuorumPolicy::Weighted { weights, .. } => Some(weights),
        }
    }

    /// What that member's log weighs; 0 where nothing is weighed.
    pub fn weight(&self, member: &MemberName) -> u64 {
        self.weights().and_then(|weights| weights.get(member)).copied().map_or(0, u64::from)
    }

    /// The same rule, under which every log counts as much as another.
    pub fn unweighted(&self) -> QuorumPolicy {
        match self {
            QuorumPolicy::Weighted { k, least: 0, .. } => QuorumPolicy::Any { k: *k },
            QuorumPolicy::Weighted { k, least, of, .. } => {
                QuorumPolicy::Domains { k: *k, least: *least, of: of.clone() }
            }
            QuorumPolicy::Any { .. } | QuorumPolicy::Domains { .. } => self.clone(),
        }
    }

    /// Whether logs of so much weight together are enough, as far as weight is asked for.
    pub fn outweighs(&self, weight: u64) -> bool {
        let Some(weights) = self.weights() else { return true };
        weight * 2 > weights.values().copied().map(u64::from).sum::<u64>()
    }
}

/// A rule over a set of voters, numbered by the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QuorumConfig {
    /// Grows by one with every change of rule or voters.
    pub generation: u64,
    /// The rule.
    pub rule: QuorumPolicy,
    /// Who counts, each once.
    pub voters: Vec<Voter>,
}

impl QuorumConfig {
    /// Whether a log of this member counts.
    pub fn counts(&self, member: &MemberName) -> bool {
        self.voters.iter().any(|voter| voter.member == *member)
    }

    /// The same voters under [`QuorumPolicy::unweighted`].
    pub fn unweighted(&self) -> QuorumConfig {
        QuorumConfig { rule: self.rule.unweighted(), ..self.clone() }
    }
}

/// When a COMMIT on the source is acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AckWhen {
    /// The record is committed.
    #[default]
    Flushed,
    /// Committed, and applied by as many members as the quorum policy requires, ignoring weights. The
    /// source counts as one once the record is committed; witnesses never count.
    Applied,
}

/// Where a member listens, as the coordinator knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAddress {
    /// Name.
    pub member: MemberName,
    /// `host:port` of its member port.
    pub listen: String,
    /// `false` for a witness.
    pub has_server: bool,
}

/// A granted epoch: all that a shipper needs, so that no commit waits for the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Who ships.
    pub shipper: Shipper,
    /// Commit needs every one of these: one, or old and new during a joint change (I6).
    pub commit: Vec<QuorumConfig>,
    /// The fence must satisfy every one of these: all granted since the last complete epoch (I6).
    pub fence: Vec<QuorumConfig>,
    /// Where the voters listen.
    pub members: Vec<MemberAddress>,
    /// What releases COMMIT.
    pub ack: AckWhen,
    /// For each voter that ever reported: a point that was committed and matched when it reported it.
    /// A log that does not reach it was shortened and does not count (I16).
    pub reached: Vec<(Voter, wal::LogPoint)>,
}

/// A log format version (`wal/FORMAT.md`). One version is active in the cluster, and no shipper uses
/// features of a later one, so members that run different Plimsoll versions stay compatible.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct LogFormat(u16);

impl LogFormat {
    /// What every build reads, and what is meant where nothing is said.
    pub const FIRST: LogFormat = LogFormat(*wal::FORMATS.start());
    /// The newest for a MySQL or MariaDB source: a new cluster starts with it, and an upgrade ends with it.
    pub const CURRENT: LogFormat = LogFormat::ZSTD;
    /// The first with frames compressed by Zstandard.
    pub const ZSTD: LogFormat = LogFormat(2);
    /// The first with PostgreSQL's WAL. It is active only in a cluster whose source is PostgreSQL.
    pub const WAL: LogFormat = LogFormat(3);

    /// Its number.
    pub fn get(self) -> u16 {
        self.0
    }

    /// Whether the source of a cluster with this format is PostgreSQL.
    pub fn is_postgres(self) -> bool {
        self >= LogFormat::WAL
    }
}

/// The `flavor` with which a member registers a PostgreSQL server.
pub const POSTGRES_FLAVOR: &str = "postgresql";

impl Default for LogFormat {
    fn default() -> LogFormat {
        LogFormat::FIRST
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The formats that a build reads: all from the oldest to the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFormats {
    /// The first.
    pub oldest: LogFormat,
    /// The last.
    pub newest: LogFormat,
}

impl LogFormats {
    /// Of this build.
    pub const OURS: LogFormats =
        LogFormats { oldest: LogFormat::FIRST, newest: LogFormat(*wal::FORMATS.end()) };

    /// Whether that one is among them.
    pub fn read(self, format: LogFormat) -> bool {
        (self.oldest..=self.newest).contains(&format)
    }
}

/// Builds from before formats were told read the first one only.
impl Default for LogFormats {
    fn default() -> LogFormats {
        LogFormats { oldest: LogFormat::FIRST, newest: LogFormat::FIRST }
    }
}

/// What a supervisor does about an error; it looks at nothing else.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// Passing: try the same again, after a pause.
    Retry,
    /// The connection is of no more use: make a new one, after a pause.
    Reconnect,
    /// A newer epoch has been promised: this shipper is over.
    Fenced,
    /// Going on would risk data, or cannot work until a person acts: stop and say why.
    Fatal,
}

impl From<wal::ErrorClass> for ErrorClass {
    fn from(class: wal::ErrorClass) -> ErrorClass {
        match class {
            wal::ErrorClass::Retry => ErrorClass::Retry,
            wal::ErrorClass::Reconnect => ErrorClass::Reconnect,
            wal::ErrorClass::Fatal => ErrorClass::Fatal,
        }
    }
}

/// An agent that reaches its server by a loopback address is on the same machine: from elsewhere the
/// server is where the agent is.
pub fn reachable<'a>(server: &'a str, agent: &'a str) -> &'a str {
    let loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: std::net::IpAddr| {
                ip.to_canonical().is_loopback() || ip.is_unspecified()
            })
    };
    let agent = crate::address::host(agent);
    if loopback(server) && !loopback(agent) && !agent.is_empty() { agent } else { server }
}

/// An error and its causes in one line, a cause that only repeats what was said left out.
pub fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let said = error.to_string();
        if !text.contains(&said) {
            text.push_str(": ");
            text.push_str(&said);
        }
        cause = error.source();
    }
    text
}

/// The rule was weakened by hand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Degraded {
    /// When: microseconds since 1970 UTC, by the coordinator's clock.
    pub at: i64,
    /// Before, so many members had each transaction when its COMMIT returned.
    pub members: usize,
    /// In so many failure domains.
    pub domains: usize,
    /// Who does not count since then.
    pub without: Vec<MemberName>,
    /// Who was there: until a record is committed under the new rule, an epoch asks them all.
    #[serde(default)]
    pub asked: Vec<Voter>,
}

impl Degraded {
    /// `rule` asks for no less than the one that was given up.
    pub fn is_undone_by(&self, rule: &QuorumPolicy) -> bool {
        rule.members() >= self.members && rule.domains() >= self.domains
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loopback_address_is_the_agents_own() {
        for (server, agent, expected) in [
            ("127.0.0.1", "10.0.0.5:7400", "10.0.0.5"),
            ("localhost", "db1.example:7400", "db1.example"),
            ("::1", "[fd00::5]:7400", "fd00::5"),
            ("127.0.0.1", "127.0.0.1:7400", "127.0.0.1"),
            ("10.0.0.9", "10.0.0.5:7400", "10.0.0.9"),
            ("db.example", "127.0.0.1:7400", "db.example"),
        ] {
            assert_eq!(reachable(server, agent), expected, "{server} beside {agent}");
        }
    }
}
