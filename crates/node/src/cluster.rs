//! Members and quorum policies: plain data types that all crates share.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{Epoch, Incarnation};

/// Defines validated name types.
macro_rules! names {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            /// Validates the length and the characters.
            pub fn new(text: impl Into<String>) -> Result<$name, BadName> {
                named(text.into()).map($name)
            }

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

/// A voter (I16): a member's name, and the incarnation of its registered log directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Voter {
    /// Name from the configuration.
    pub member: MemberName,
    /// The registered log directory. Another incarnation under the same name is not a voter.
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

/// The condition for committing a record. The fence quorum is derived from it (`quorum::rule`).
///
/// A build must reject data with a variant that it does not know, or it could commit under a weaker policy.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuorumPolicy {
    /// `k` members have flushed.
    Any {
        /// Members that must have flushed; `tolerate` + 1.
        k: usize,
    },
    /// `k` members have flushed, and they span `least` failure domains.
    Domains {
        /// As in `Any`.
        k: usize,
        /// Domains that must have it.
        least: usize,
        /// Each member's domain. An unlisted member counts only toward `k`.
        of: BTreeMap<MemberName, DomainName>,
    },
    /// `k` members have flushed, and they hold more than half of the total weight. Heavy members can form a smaller
    /// fence (`quorum::weights`).
    Weighted {
        /// As in `Any`.
        k: usize,
        /// Each member's weight. An unlisted member counts only toward `k`.
        weights: BTreeMap<MemberName, u32>,
        /// As in `Domains`; 0 if the policy requires no domains.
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

    /// The number of failure domains that must have a record; 0 if the policy requires none.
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

    /// Each member's weight, if the policy is weighted.
    pub fn weights(&self) -> Option<&BTreeMap<MemberName, u32>> {
        match self {
            QuorumPolicy::Any { .. } | QuorumPolicy::Domains { .. } => None,
            QuorumPolicy::Weighted { weights, .. } => Some(weights),
        }
    }

    /// The member's weight; 0 if the policy is not weighted.
    pub fn weight(&self, member: &MemberName) -> u64 {
        self.weights().and_then(|weights| weights.get(member)).copied().map_or(0, u64::from)
    }

    /// The same policy without weights.
    pub fn unweighted(&self) -> QuorumPolicy {
        match self {
            QuorumPolicy::Weighted { k, least: 0, .. } => QuorumPolicy::Any { k: *k },
            QuorumPolicy::Weighted { k, least, of, .. } => {
                QuorumPolicy::Domains { k: *k, least: *least, of: of.clone() }
            }
            QuorumPolicy::Any { .. } | QuorumPolicy::Domains { .. } => self.clone(),
        }
    }

    /// Whether `weight` meets the policy's weight requirement, if it has one.
    pub fn outweighs(&self, weight: u64) -> bool {
        let Some(weights) = self.weights() else { return true };
        weight * 2 > weights.values().copied().map(u64::from).sum::<u64>()
    }
}

/// A quorum policy over a set of voters, numbered by the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QuorumConfig {
    /// Grows by one with every change of policy or voters.
    pub generation: u64,
    pub rule: QuorumPolicy,
    /// Without duplicates.
    pub voters: Vec<Voter>,
}

impl QuorumConfig {
    /// Whether this member is a voter.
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
    pub member: MemberName,
    /// `host:port` of its member port.
    pub listen: String,
    /// `false` for a witness.
    pub has_server: bool,
}

/// A granted epoch: all that a shipper needs, so that no commit waits for the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub shipper: Shipper,
    /// Commit needs every one of these: one, or old and new during a joint change (I6).
    pub commit: Vec<QuorumConfig>,
    /// The fence must satisfy every one of these: all granted since the last complete epoch (I6).
    pub fence: Vec<QuorumConfig>,
    /// Where the voters listen.
    pub members: Vec<MemberAddress>,
    /// When a COMMIT is acknowledged.
    pub ack: AckWhen,
    /// For each voter that ever reported: a point that was committed and matched when it reported it. A log that does
    /// not reach it was shortened, and cannot vote (I16).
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
    /// The format that every build reads, and the default.
    pub const FIRST: LogFormat = LogFormat(*wal::FORMATS.start());
    /// The newest for a MySQL or MariaDB source: a new cluster starts with it, and an upgrade ends with it.
    pub const CURRENT: LogFormat = LogFormat::ZSTD;
    /// The first with frames compressed by Zstandard.
    pub const ZSTD: LogFormat = LogFormat(2);
    /// The first with PostgreSQL's WAL. It is active only in a cluster whose source is PostgreSQL.
    pub const WAL: LogFormat = LogFormat(3);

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
    pub oldest: LogFormat,
    pub newest: LogFormat,
}

impl LogFormats {
    /// The formats that this build reads.
    pub const OURS: LogFormats =
        LogFormats { oldest: LogFormat::FIRST, newest: LogFormat(*wal::FORMATS.end()) };

    /// Whether `format` is in the range.
    pub fn read(self, format: LogFormat) -> bool {
        (self.oldest..=self.newest).contains(&format)
    }
}

/// Builds that report no formats read only the first one.
impl Default for LogFormats {
    fn default() -> LogFormats {
        LogFormats { oldest: LogFormat::FIRST, newest: LogFormat::FIRST }
    }
}

/// How a supervisor handles an error. It uses nothing but the class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// Transient: retry after a pause.
    Retry,
    /// The connection is unusable: reconnect after a pause.
    Reconnect,
    /// A newer epoch has been promised: this shipper is over.
    Fenced,
    /// Continuing would risk data, or needs an operator: stop and report the cause.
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

/// If an agent reaches its server by a loopback address, both are on one machine, so other hosts reach the server at
/// the agent's host.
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

/// An error and its causes in one line, without causes that only repeat earlier text.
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

/// Records that an operator weakened the quorum policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Degraded {
    /// When: microseconds since 1970 UTC, by the coordinator's clock.
    pub at: i64,
    /// The number of members that the previous policy required for a commit.
    pub members: usize,
    /// The number of failure domains that it required.
    pub domains: usize,
    /// The members that are no longer voters.
    pub without: Vec<MemberName>,
    /// The members that were present. Until a record is committed under the new policy, a new epoch asks them all.
    #[serde(default)]
    pub asked: Vec<Voter>,
}

impl Degraded {
    /// Whether `rule` is at least as strict as the previous policy.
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
