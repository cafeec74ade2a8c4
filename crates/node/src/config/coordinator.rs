//! Options of `plimsoll coordinator`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use super::choices::Promote;
use super::error::{Fault, Problem, at};
use super::files::Files;
use super::raw::{RawCoordinator, RawMember, RawMode};
use super::units::{DurationText, in_range};
use super::{AgentConfig, ClusterConfig, EtcdConfig, HttpAccess, address, etcd, http};
use crate::cluster::{AckWhen, DomainName, MemberName, QuorumPolicy};

/// The coordinator's options, and the cluster's initial configuration.
#[derive(Debug, Clone)]
pub struct CoordinatorConfig {
    /// Shared by all processes of the cluster.
    pub cluster: ClusterConfig,
    /// `cluster.encryption`
    pub encryption: super::Encryption,
    /// Where its state is kept.
    pub store: StoreConfig,
    /// `host:port` for the agents.
    pub listen: String,
    /// `host:port` of its HTTP API.
    pub http: String,
    /// Authentication for the HTTP API.
    pub access: HttpAccess,
    /// The member whose server takes writes; one of `members`, not a witness.
    pub source: MemberName,
    /// Members that may be lost; less than the number of members. Default: 1.
    pub tolerate: usize,
    /// Failure domains that must have a transaction; more than 1 only where each member has its domain.
    /// Default: 1.
    pub domains: usize,
    /// When COMMIT returns. Default: `Flushed`.
    pub ack: AckWhen,
    /// How many agents run a timestamp server: odd, and at most the number of members. Default: 3, or 1 with fewer
    /// than three members.
    pub timestamps: usize,
    /// All members; names and addresses differ.
    pub members: Vec<MemberConfig>,
    /// Set by `plimsoll mirror`: its [`AgentConfig::log_reader`], which only reports. It is not stored.
    pub log_reader: Option<MemberConfig>,
    /// Whether failover is automatic. Default: `Auto`.
    pub promote: Promote,
    /// The source is suspected once its agent has been silent for this long. Default: 600 ms.
    pub silence: Duration,
    /// How long the source's agent may be down while its server answers. `Duration::MAX` for "never". Default: 10 s.
    pub agent_grace: Duration,
    /// The least time between two promotions. Default: 5 s.
    pub promote_pause: Duration,
    /// A failover that would take longer raises an alarm. Default: 1 minute.
    pub slow_failover: Duration,
    /// Switch over from a healthy source if COMMITs would long have been much faster elsewhere. Default: false.
    pub rebalance: bool,
    /// Replace a source whose commits take seconds.
    pub replace_slow_source: bool,
    /// Run by `sh -c` when a new source is writable. Default: none.
    pub on_promoted: Option<String>,
    /// A new cluster starts in observe mode. An existing one keeps its mode. Default: false.
    pub starts_observing: bool,
    /// Members are added with `plimsoll join`, and become voters by themselves. Default: none.
    pub join: Option<JoinConfig>,
    /// The coordinators run etcd themselves. `store` is then the embedded store, which etcd replaces. Default: none.
    pub managed_etcd: Option<ManagedEtcd>,
}

/// `coordinator.managed_etcd`.
#[derive(Debug, Clone)]
pub struct ManagedEtcd {
    /// `host:port` for the other etcd nodes.
    pub listen: String,
    /// On 127.0.0.1, for this coordinator.
    pub client_port: u16,
    /// The coordinator's directory.
    pub data_dir: PathBuf,
    /// The member on this host.
    pub member: MemberName,
    /// Its `agent.coordinators`.
    pub coordinators: Vec<String>,
    /// Its `agent.data_dir`.
    pub agent_dir: PathBuf,
    /// Its `agent.auto_repair`.
    pub auto_repair: bool,
    /// This host creates the cluster. On the others, `source` and `members` only name the host's own member.
    pub first: bool,
}

/// The coordinator's side of `plimsoll join`.
#[derive(Debug, Clone)]
pub struct JoinConfig {
    /// `host:port` for new hosts.
    pub listen: String,
    /// The coordinator's directory, which holds the invitations.
    pub data_dir: PathBuf,
    /// The configuration file, whose secrets and settings a new host gets.
    pub file: PathBuf,
}

/// 9 is the largest number that TaaS was measured with.
const TIMESTAMPS_MAX: usize = 9;

const SILENCE: (DurationText, DurationText) =
    (DurationText(Duration::from_millis(500)), DurationText(Duration::from_secs(60)));
const DELAY_RANGE: (DurationText, DurationText) =
    (DurationText(Duration::ZERO), DurationText(Duration::from_secs(86_400)));

impl CoordinatorConfig {
    /// Whether this file describes a new cluster. A host that has joined takes everything from the store.
    pub fn is_first_host(&self) -> bool {
        self.managed_etcd.as_ref().is_none_or(|managed| managed.first)
    }

    /// The quorum policy: `tolerate` + 1 members, in at least `domains` failure domains.
    pub fn rule(&self) -> QuorumPolicy {
        let (k, least) = (self.tolerate + 1, self.domains);
        if least <= 1 {
            return QuorumPolicy::Any { k };
        }
        let domain_of = |member: &MemberConfig| Some((member.name.clone(), member.domain.clone()?));
        QuorumPolicy::Domains { k, least, of: self.members.iter().filter_map(domain_of).collect() }
    }
}

/// Where the coordinator's state is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreConfig {
    /// In this folder, for one coordinator.
    Folder(PathBuf),
    /// For several.
    Etcd(EtcdConfig),
}

/// A member as the coordinator's file names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberConfig {
    pub name: MemberName,
    /// `host:port` at which the other members reach it.
    pub listen: String,
    /// Has no server.
    pub witness: bool,
    /// Its failure domain.
    pub domain: Option<DomainName>,
}

fn member(RawMember { name, listen, witness, domain }: RawMember) -> MemberConfig {
    MemberConfig { name, listen, witness, domain }
}

fn validate_join(raw: &RawCoordinator, files: &Files) -> Result<Option<JoinConfig>, Fault> {
    at("coordinator.join", check_join(raw))?;
    if raw.join.is_some() && raw.data_dir.is_none() {
        let missing = Problem::Empty("coordinator.join keeps its invitations there");
        return at("coordinator.data_dir", Err(missing));
    }
    Ok(raw.join.clone().zip(raw.data_dir.clone()).map(|(listen, data_dir)| JoinConfig {
        listen,
        data_dir: files.path(data_dir),
        file: files.config.to_owned(),
    }))
}

fn validate_managed_etcd(
    raw: &RawCoordinator,
    agent: Option<&AgentConfig>,
    files: &Files,
) -> Result<Option<ManagedEtcd>, Fault> {
    const KEY: &str = "coordinator.managed_etcd";
    let Some(listen) = raw.managed_etcd.clone() else { return Ok(None) };
    at(KEY, address::check(&listen).and_then(|()| address::check_reachable(&listen)))?;
    let client_port = crate::address::port(&listen).and_then(|port| port.checked_add(1));
    let missing = |key, fix| at(key, Err(Problem::Empty(fix)));
    match (client_port, &raw.data_dir, agent) {
        _ if raw.etcd.is_some() => {
            let twice = "the store, as coordinator.etcd and coordinator.managed_etcd";
            at(KEY, Err(Problem::Twice(twice.to_owned())))
        }
        (None, ..) => at(KEY, Err(Problem::Address(listen))),
        (_, None, _) => {
            missing("coordinator.data_dir", "coordinator.managed_etcd keeps its data there")
        }
        (.., None) => {
            missing("agent", "coordinator.managed_etcd needs this host's agent in the same file")
        }
        (Some(client_port), Some(data_dir), Some(agent)) => Ok(Some(ManagedEtcd {
            listen,
            client_port,
            data_dir: files.path(data_dir.clone()),
            member: agent.name.clone(),
            coordinators: agent.coordinators.clone(),
            agent_dir: agent.data_dir.clone(),
            auto_repair: agent.auto_repair,
            first: raw.source.is_some(),
        })),
    }
}

/// A host that has joined has no `source` and `members`. Its own member stands in for both.
fn validate_source(
    raw: &mut RawCoordinator,
    agent: Option<&AgentConfig>,
) -> Result<MemberName, Fault> {
    match (&raw.source, agent) {
        (Some(source), _) => Ok(source.clone()),
        (None, Some(agent)) if raw.managed_etcd.is_some() && raw.members.is_empty() => {
            let (name, listen) = (agent.name.clone(), agent.listen.clone());
            raw.members = vec![RawMember { name, listen, witness: false, domain: None }];
            (raw.tolerate, raw.domains, raw.timestamps) = (0, 1, None);
            Ok(agent.name.clone())
        }
        (None, _) => {
            let missing = Problem::Empty("name the member whose server is the initial source");
            at("coordinator.source", Err(missing))
        }
    }
}

pub(super) fn validate(
    mut raw: RawCoordinator,
    (cluster, encryption): (ClusterConfig, super::Encryption),
    access: Option<HttpAccess>,
    agent: Option<&AgentConfig>,
    files: &Files,
) -> Result<CoordinatorConfig, Fault> {
    let join = validate_join(&raw, files)?;
    let managed_etcd = validate_managed_etcd(&raw, agent, files)?;
    let source = validate_source(&mut raw, agent)?;
    let store = match raw.etcd {
        Some(raw) => StoreConfig::Etcd(etcd::validate(raw, files)?),
        None => {
            let missing = Problem::Empty("set the store's directory, or set coordinator.etcd");
            let folder = at("coordinator.data_dir", raw.data_dir.ok_or(missing))?;
            StoreConfig::Folder(files.path(folder))
        }
    };
    if matches!(store, StoreConfig::Etcd(_)) || managed_etcd.is_some() {
        at("coordinator.listen", address::check_reachable(&raw.listen))?;
        at("coordinator.http", address::check_reachable(&raw.http))?;
    }
    at("coordinator.listen", address::check(&raw.listen))?;
    at("coordinator.http", address::check(&raw.http))?;
    if raw.listen == raw.http {
        let other = "coordinator.listen".to_owned();
        return at("coordinator.http", Err(Problem::SameAddress { address: raw.http, other }));
    }
    let access = http::required(access, "coordinator.http", &raw.http)?;
    at("coordinator.members", check_members(&raw.members))?;
    at("coordinator.source", check_source(&raw.members, &source))?;
    let (tolerate, members) = (raw.tolerate, raw.members.len());
    if tolerate >= members {
        return at("coordinator.tolerate", Err(Problem::TooFewMembers { tolerate, members }));
    }
    at("coordinator.domains", check_domains(&raw.members, raw.domains))?;
    if raw.ack == AckWhen::Applied {
        at("coordinator.ack", check_appliers(&raw.members, tolerate, raw.domains))?;
    }
    let timestamps = raw.timestamps.unwrap_or(if members < 3 { 1 } else { 3 });
    if timestamps.is_multiple_of(2) || timestamps > members.min(TIMESTAMPS_MAX) {
        return at("coordinator.timestamps", Err(Problem::TimestampCount { timestamps, members }));
    }
    at("coordinator.silence", in_range(raw.silence, SILENCE))?;
    let agent_grace = at("coordinator.agent_grace", raw.agent_grace.within(DELAY_RANGE))?;
    at("coordinator.promote_pause", in_range(raw.promote_pause, DELAY_RANGE))?;
    Ok(CoordinatorConfig {
        cluster,
        encryption,
        store,
        listen: raw.listen,
        http: raw.http,
        access,
        source,
        tolerate,
        domains: raw.domains,
        ack: raw.ack,
        timestamps,
        members: raw.members.into_iter().map(member).collect(),
        log_reader: None,
        promote: raw.promote,
        silence: raw.silence.0,
        agent_grace: agent_grace.map_or(Duration::MAX, |grace| grace.0),
        promote_pause: raw.promote_pause.0,
        slow_failover: raw.slow_failover.0,
        rebalance: raw.rebalance,
        replace_slow_source: raw.replace_slow_source,
        on_promoted: raw.on_promoted,
        starts_observing: raw.initial_mode == RawMode::Observe,
        join,
        managed_etcd,
    })
}

fn check_join(raw: &RawCoordinator) -> Result<(), Problem> {
    let Some(join) = &raw.join else { return Ok(()) };
    address::check(join)?;
    address::check_reachable(join)?;
    for (key, other) in [("coordinator.listen", &raw.listen), ("coordinator.http", &raw.http)] {
        if join == other {
            return Err(Problem::SameAddress { address: join.clone(), other: key.to_owned() });
        }
    }
    Ok(())
}

fn check_members(members: &[RawMember]) -> Result<(), Problem> {
    if members.is_empty() {
        return Err(Problem::Empty("list every member, including the source"));
    }
    for (index, member) in members.iter().enumerate() {
        address::check(&member.listen)?;
        for earlier in &members[..index] {
            if earlier.name == member.name {
                return Err(Problem::Twice(member.name.to_string()));
            }
            if earlier.listen == member.listen {
                let other = format!("the address of {:?}", earlier.name.as_str());
                return Err(Problem::SameAddress { address: member.listen.clone(), other });
            }
        }
    }
    Ok(())
}

fn check_domains(members: &[RawMember], least: usize) -> Result<(), Problem> {
    if least == 0 {
        return in_range(least, (1, members.len())).map(drop);
    }
    if least == 1 {
        return Ok(());
    }
    if let Some(without_domain) = members.iter().find(|member| member.domain.is_none()) {
        return Err(Problem::NoDomain(without_domain.name.to_string()));
    }
    let there = count_domains(members.iter());
    if least > there { Err(Problem::TooFewDomains { least, there }) } else { Ok(()) }
}

/// Witnesses apply nothing.
fn check_appliers(members: &[RawMember], tolerate: usize, least: usize) -> Result<(), Problem> {
    let servers = members.iter().filter(|member| !member.witness);
    let (count, there) = (servers.clone().count(), count_domains(servers));
    if tolerate >= count {
        return Err(Problem::TooFewAppliers { tolerate, servers: count });
    }
    if least > there.max(1) { Err(Problem::TooFewAppliedDomains { least, there }) } else { Ok(()) }
}

fn count_domains<'a>(members: impl Iterator<Item = &'a RawMember>) -> usize {
    members.filter_map(|member| member.domain.as_ref()).collect::<BTreeSet<_>>().len()
}

fn check_source(members: &[RawMember], source: &MemberName) -> Result<(), Problem> {
    match members.iter().find(|member| member.name == *source) {
        None => Err(Problem::UnknownSource(source.to_string())),
        Some(member) if member.witness => Err(Problem::WitnessSource(source.to_string())),
        Some(_) => Ok(()),
    }
}
