//! What must change on a server before it can be a member: doctor's fixes, and those of a new host. [pure]

use std::net::IpAddr;

use plimsoll_mysql::mysql_5_7::without_removed_modes;
use plimsoll_mysql_backend::doctor::protection;
use plimsoll_mysql_backend::gtids;
use serde::{Deserialize, Serialize};

use super::late_address::AddedAddress;
use crate::doctor::{Facts, Finding, Fix, Role, Verdict};
use crate::server::version::{is_mysql_5_7, numbers};
use crate::server::{Flavor, Variables};

/// Doctor's topics that are not for the plan: the agent's account does not exist yet, the agent and
/// `startup` see to the next two, and the rest are planned here.
const ELSEWHERE: [&str; 6] =
    ["privileges", "read_only", "event_scheduler", "spare_port", "gtid_mode", "server_id"];
/// With one of these, a replica would silently differ from the source.
const BLOCKING: [&str; 3] = ["native_replication", "binlog_filter", "replication_filter"];
const TRUST_CREATORS: &str = "loose-log_bin_trust_function_creators=ON";
/// No server accepts a larger packet.
const PACKET_MAX: u64 = 1 << 30;

/// The source's settings that a replica must match.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SourceSettings {
    #[serde(rename = "family")]
    pub flavor: Flavor,
    pub version: String,
    pub gtid_mode: bool,
    pub lower_case_table_names: String,
    pub max_allowed_packet: u64,
    /// The cluster has binlog readers of its own, or is set up for them.
    #[serde(default)]
    pub replica_binlog: bool,
    /// The inviting member has a binlog port.
    #[serde(default)]
    pub binlog_port: bool,
    /// The inviting member has a router.
    #[serde(default)]
    pub router: bool,
    /// The variables that a new replica copies.
    #[serde(default)]
    pub defaults: std::collections::BTreeMap<String, String>,
}

/// Each variable that `join` copies, and its name in an option file.
fn copied() -> impl Iterator<Item = (&'static str, &'static str)> {
    let all = plimsoll_mysql::server::SHARED_SETTINGS.into_iter();
    all.filter_map(|(name, option)| Some((name, option?)))
}

impl SourceSettings {
    pub fn of(flavor: Flavor, version: &str, variables: &Variables) -> SourceSettings {
        let get = |name| variables.get(name).unwrap_or_default();
        let usable = |name: &str, value: &str| match name {
            "sql_mode" if is_mysql_5_7(flavor, version) => without_removed_modes(value),
            _ => value.to_owned(),
        };
        SourceSettings {
            flavor,
            version: version.to_owned(),
            gtid_mode: variables.is_on("gtid_mode"),
            lower_case_table_names: get("lower_case_table_names").to_owned(),
            max_allowed_packet: get("max_allowed_packet").parse().unwrap_or(0),
            replica_binlog: false,
            binlog_port: false,
            router: false,
            defaults: copied()
                .filter_map(|(name, _)| Some((name.to_owned(), usable(name, variables.get(name)?))))
                .collect(),
        }
    }

    /// Why a server with the settings `own` cannot replicate from this source.
    pub fn mismatch(&self, own: &SourceSettings) -> Option<String> {
        let series =
            |one: &SourceSettings| numbers(&one.version).map(|(major, minor, _)| (major, minor));
        let both = format!(
            "this server is {} {}, but the source is {} {}",
            own.flavor, own.version, self.flavor, self.version
        );
        if own.flavor != self.flavor {
            Some(format!("{both}: a cluster has one flavor"))
        } else if series(own) < series(self) {
            Some(format!("{both}: a replica must not be an older release series"))
        } else if own.lower_case_table_names != self.lower_case_table_names {
            Some(format!(
                "lower_case_table_names is {} here, but {} on the source: initialize this server \
                 with the source's value",
                own.lower_case_table_names, self.lower_case_table_names
            ))
        } else {
            None
        }
    }
}

/// Requirements that cannot be read from the server.
pub(crate) struct Needs<'a> {
    /// Unique in the cluster. A source keeps its own, unless that is 0.
    pub server_id: u32,
    /// For a replica.
    pub source: Option<&'a SourceSettings>,
    /// The member's address, unless the server accepts connections there already.
    pub unbound: Option<IpAddr>,
    /// A free port for `extra_port` or `admin_port`.
    pub spare_port: Option<u16>,
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Why the server needs each change.
    pub reasons: Vec<String>,
    pub statements: Vec<String>,
    /// Lines of the option file.
    pub options: Vec<String>,
    /// The settings that wait for a restart.
    pub restart: Vec<&'static str>,
    /// Problems that only the operator can fix, before set-up.
    pub blockers: Vec<String>,
    pub warnings: Vec<String>,
    pub added_address: Option<AddedAddress>,
}

impl Plan {
    pub fn new(facts: &Facts, findings: &[Finding], needs: &Needs) -> Plan {
        let mut plan = Plan::default();
        let is_planned = |one: &&Finding| {
            let waits_for_protection = needs.source.is_none()
                && one.verdict != Verdict::Impossible
                && protection::only_protects(one);
            !waits_for_protection && !ELSEWHERE.contains(&one.topic)
        };
        findings.iter().filter(is_planned).for_each(|finding| plan.add(facts, finding));
        plan.server_id(facts, needs.server_id);
        if let Some(source) = needs.source {
            plan.gtid_mode(facts, source);
            plan.packet_size(facts, source);
            plan.defaults(facts, source);
        }
        plan.network(facts, needs);
        plan
    }

    fn add(&mut self, facts: &Facts, finding: &Finding) {
        if finding.verdict > Verdict::Warning {
            return;
        }
        if finding.topic == "log_bin" && !facts.variables.is_on("log_bin") {
            self.reasons.push(finding.what.clone());
            return self.enable_binlog(facts);
        }
        self.options.extend(finding.option.iter().flat_map(|text| text.lines()).map(str::to_owned));
        let blocks = finding.verdict == Verdict::Impossible
            || finding.verdict == Verdict::Wrong && BLOCKING.contains(&finding.topic);
        match &finding.fix {
            Some(Fix::Run(statements)) => {
                self.reasons.push(finding.what.clone());
                self.statements.extend(statements.iter().cloned());
                if finding.option.is_none() {
                    // The option file also lists the settings that `plimsoll leave` reverts.
                    let persisted = statements.iter().filter_map(|one| {
                        one.strip_prefix("SET PERSIST ")
                            .or_else(|| one.strip_prefix("SET PERSIST_ONLY "))
                    });
                    self.options.extend(persisted.map(|setting| format!("loose-{setting}")));
                }
            }
            _ if finding.option.is_some() => {}
            _ if blocks => self.blockers.push(finding.sentence()),
            _ => self.warnings.push(finding.sentence()),
        }
    }

    fn enable_binlog(&mut self, facts: &Facts) {
        // The default name would change with the host's.
        self.options.push("log_bin=binlog".to_owned());
        // Otherwise an account would lose the right to create triggers and functions.
        self.options.push(TRUST_CREATORS.to_owned());
        self.restart.push("log_bin");
        let expires = ["expire_logs_days", "binlog_expire_logs_seconds"].iter().any(|name| {
            facts.variables.get(name).and_then(|value| value.parse::<f64>().ok()) > Some(0.0)
        });
        if !expires {
            self.options.push(match facts.flavor {
                Flavor::Mariadb => "expire_logs_days=7".to_owned(),
                Flavor::Mysql => "binlog_expire_logs_seconds=604800".to_owned(),
            });
        }
    }

    fn set(&mut self, flavor: Flavor, name: &str, value: u64, reason: &str) {
        self.reasons.push(format!("{name} {reason}"));
        // A value that MySQL persisted earlier would override the option file.
        let scope = if flavor == Flavor::Mysql { "PERSIST" } else { "GLOBAL" };
        self.statements.push(format!("SET {scope} {name}={value}"));
        self.options.push(format!("{name}={value}"));
    }

    fn server_id(&mut self, facts: &Facts, id: u32) {
        let now = facts.variables.get("server_id").unwrap_or("0");
        if now == "0" || facts.role == Role::Replica && now != id.to_string() {
            self.set(facts.flavor, "server_id", id.into(), "must be unique in the cluster");
        }
    }

    fn gtid_mode(&mut self, facts: &Facts, source: &SourceSettings) {
        let steps = gtids::mode::steps(facts.variables.get("gtid_mode").unwrap_or("ON"));
        if source.gtid_mode && !steps.is_empty() {
            self.reasons.push("gtid_mode must be ON, as on the source".to_owned());
            self.statements.extend(steps);
            self.options.extend(gtids::mode::OPTIONS.map(str::to_owned));
        }
    }

    fn packet_size(&mut self, facts: &Facts, source: &SourceSettings) {
        let name = "max_allowed_packet";
        let least = source.max_allowed_packet.min(PACKET_MAX);
        if facts.variables.get(name).and_then(|value| value.parse().ok()) < Some(least) {
            self.set(
                facts.flavor,
                name,
                least,
                "must be at least the source's, for its largest rows",
            );
        }
    }

    /// `plimsoll status` shows any remaining differences.
    fn defaults(&mut self, facts: &Facts, source: &SourceSettings) {
        let series = |version: &str| numbers(version).map(|(major, minor, _)| (major, minor));
        for (name, option) in copied() {
            let own = facts.variables.get(name);
            let Some(value) =
                source.defaults.get(name).filter(|value| own.is_some_and(|own| own != *value))
            else {
                continue;
            };
            let is_plain =
                value.chars().all(|one| one.is_ascii_alphanumeric() || "_,+-:".contains(one));
            let is_accepted = match name {
                // A server does not start with a named zone that its tables lack.
                "time_zone" => value == "SYSTEM" || value.starts_with(['+', '-']),
                // Newer versions have removed some modes.
                "sql_mode" => {
                    series(&facts.version) == series(&source.version)
                        || is_mysql_5_7(source.flavor, &source.version)
                }
                _ => true,
            };
            if is_plain && is_accepted {
                self.reasons.push(format!("{name} must be as on the source, for the same results"));
                let quote = if value.parse::<u64>().is_ok() { "" } else { "'" };
                let scope = if facts.flavor == Flavor::Mysql { "PERSIST" } else { "GLOBAL" };
                self.statements.push(format!("SET {scope} {name}={quote}{value}{quote}"));
                self.options.push(format!("{option}={quote}{value}{quote}"));
            }
        }
    }

    /// For a replica of MySQL 5.7, whose accounts use a plugin that 8.4 disables and later versions lack.
    pub fn enable_native_password(&mut self, facts: &Facts) {
        let why = "the source's accounts log in with mysql_native_password";
        if numbers(&facts.version) < Some((9, 0, 0)) {
            self.reasons.push(why.to_owned());
            self.options.push("loose-mysql_native_password=ON".to_owned());
            self.restart.push("mysql_native_password");
        } else {
            self.warnings.push(format!(
                "{why}, which this server lacks. Use MySQL 8.4, or give each a new password after the cutover"
            ));
        }
    }

    /// Adds the member's address to those at which the server listens, and no other.
    fn bind(&mut self, facts: &Facts, address: IpAddr) {
        let has_tcp = !facts.variables.is_on("skip_networking");
        let bound = facts.variables.get("bind_address").filter(|_| has_tcp);
        let takes_list =
            facts.flavor == Flavor::Mysql || numbers(&facts.version) >= Some((10, 11, 1));
        if bound.is_some_and(|bound| !takes_list || bound == "0.0.0.0") {
            return self.blockers.push(format!(
                "other hosts cannot reach the server at {address}, and that address cannot be added to its \
                 bind_address: set one that includes it, and restart the server"
            ));
        }
        self.reasons
            .push(format!("other hosts cannot reach the server. It will also listen at {address}"));
        let before = bound.map(|bound| format!("{bound},")).unwrap_or_default();
        self.options.push(format!("bind_address={before}{address}"));
        self.restart.push("bind_address");
        let without =
            bound.map_or("skip_networking=ON".into(), |bound| format!("bind_address={bound}"));
        self.added_address = Some(AddedAddress { address, without });
        if !has_tcp {
            self.options.push("skip_networking=OFF".to_owned());
        }
    }

    fn network(&mut self, facts: &Facts, needs: &Needs) {
        let variables = &facts.variables;
        if let Some(address) = needs.unbound {
            self.bind(facts, address);
        }
        // A spare port is not worth a restart of its own.
        let Some(port) = needs.spare_port.filter(|_| !self.restart.is_empty()) else { return };
        match facts.flavor {
            Flavor::Mariadb if variables.get("extra_port") == Some("0") => {
                self.options
                    .extend([format!("extra_port={port}"), "extra_max_connections=5".into()]);
            }
            Flavor::Mysql if variables.get("admin_address").is_none_or(str::is_empty) => {
                self.options
                    .extend([format!("admin_port={port}"), "admin_address=127.0.0.1".into()]);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(role: Role, flavor: Flavor, variables: &[(&str, &str)]) -> Facts {
        Facts {
            role,
            flavor,
            version: String::new(),
            variables: variables.iter().copied().collect(),
            status: Variables::default(),
            after_restart: Default::default(),
            readers: Vec::new(),
            own_clients: 0,
        }
    }

    fn plan(facts: &Facts) -> Plan {
        let needs = Needs { server_id: 7, source: None, unbound: None, spare_port: Some(7003) };
        Plan::new(facts, &crate::doctor::quick(facts), &needs)
    }

    #[test]
    fn a_new_binlog_expires_and_needs_a_restart() {
        let variables = [("log_bin", "OFF"), ("server_id", "1"), ("expire_logs_days", "0.000000")];
        let plan = plan(&facts(Role::Source, Flavor::Mariadb, &variables));
        assert_eq!(plan.options, ["log_bin=binlog", TRUST_CREATORS, "expire_logs_days=7"]);
        assert_eq!(plan.restart, ["log_bin"]);
    }

    #[test]
    fn only_the_members_address_is_added() {
        for (version, bound, skip_networking, expected) in [
            ("10.11.14", "127.0.0.1", "OFF", Some("bind_address=127.0.0.1,10.0.0.1")),
            (
                "10.11.14",
                "localhost,10.9.0.1",
                "OFF",
                Some("bind_address=localhost,10.9.0.1,10.0.0.1"),
            ),
            ("10.6.20", "", "ON", Some("bind_address=10.0.0.1")),
            ("10.6.20", "127.0.0.1", "OFF", None),
        ] {
            let variables = [("bind_address", bound), ("skip_networking", skip_networking)];
            let facts = Facts {
                version: version.to_owned(),
                ..facts(Role::Source, Flavor::Mariadb, &variables)
            };
            let mut plan = Plan::default();
            plan.bind(&facts, [10, 0, 0, 1].into());
            assert_eq!(plan.options.first().map(String::as_str), expected);
            assert_eq!(plan.blockers.is_empty(), expected.is_some());
        }
    }

    #[test]
    fn a_source_gets_neither_flushes_nor_gtids_before_protection() {
        let variables = [("gtid_mode", "OFF"), ("sync_binlog", "0"), ("server_id", "1")];
        let facts = facts(Role::Source, Flavor::Mysql, &variables);
        let observed = plan(&facts);
        assert!(observed.statements.is_empty() && observed.options.is_empty(), "{observed:?}");
    }

    #[test]
    fn mysql_persists_a_new_server_id() {
        for (flavor, expected) in [
            (Flavor::Mysql, "SET PERSIST server_id=7"),
            (Flavor::Mariadb, "SET GLOBAL server_id=7"),
        ] {
            let plan = plan(&facts(Role::Source, flavor, &[("server_id", "0")]));
            assert!(plan.statements.iter().any(|one| one == expected), "{plan:?}");
        }
    }

    #[test]
    fn a_replica_must_match_the_source() {
        let settings = |flavor, version, case| {
            let variables = Variables::from_iter([("lower_case_table_names", case)]);
            SourceSettings::of(flavor, version, &variables)
        };
        let source = settings(Flavor::Mysql, "8.4.5", "0");
        for (own, expected) in [
            (
                settings(Flavor::Mariadb, "10.11.1", "0"),
                "is MariaDB 10.11.1, but the source is MySQL",
            ),
            (settings(Flavor::Mysql, "8.0.40", "0"), "older release series"),
            (settings(Flavor::Mysql, "8.4.5", "1"), "lower_case_table_names"),
        ] {
            assert!(source.mismatch(&own).unwrap().contains(expected), "{expected}");
        }
        assert_eq!(source.mismatch(&settings(Flavor::Mysql, "8.4.2", "0")), None);
    }
}
