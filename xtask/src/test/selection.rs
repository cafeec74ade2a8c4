//! Turns areas, a flavor and skipped tests into a filter for cargo-nextest.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::skipped::Skip;
use crate::cargo;
use crate::servers::Flavor;

/// The tests that start database servers.
pub const REAL_SERVERS: &str = "test(/^(servers|compatibility::cluster)::/)";
/// The tests that need the released binary.
pub const UPGRADE: &str = "test(/^servers::upgrade::/)";
/// The tests that need PHP, Java and Go.
pub const ALL_DRIVERS: &str = "test(/^servers::.*::all_drivers_/)";

/// Modules and tests whose subject is the same on both flavors: the log, the quorum, the coordinator, HTTP.
const SAME_ON_BOTH_FLAVORS: [&str; 25] = [
    "applications::mysql::",
    "changes::consumers::mysql::",
    "changes::script::mysql::a_killed_client",
    "failover::mysql::the_coordinator",
    "router::reads::fleet::mysql::(sessions_never|without_a_quorum)",
    "operations::hostile::mysql::",
    "failover::kill_loop::mysql::",
    "failover::kills::mysql::(a_lost_timestamp|a_replicas_agent|a_wiped_log|the_coordinator)",
    "apply::large::mysql::verified",
    "levels::planted::mysql::",
    "commits::members::mysql::",
    "operations::playground::mysql::(a_killed|restart)",
    "failover::preference::mysql::",
    "router::query::mysql::(the_description|tokens_of|transactions_hold)",
    "storage::recompression::mysql::",
    "operations::refusals::mysql::(a_config|a_new_cluster|an_unreachable)",
    "storage::retention::mysql::(a_source_s_new_log|segments_go|who_is_given_up)",
    "operations::rotation::mysql::",
    "router::header::mysql::",
    "router::hostile::mysql::",
    "operations::throttle::mysql::",
    "commits::tokens::mysql::bad_tokens",
    "operations::verify::mysql::nobody_stays_held",
    "commits::waits::mysql::(a_commit_waits_for_its_timestamp|a_timestamp_server|a_witness)",
    "commits::waits::mysql::(an_idle_source|one_of_three)",
];

/// The tests that take about 30 s of processor time or more.
const LONG: [&str; 19] = [
    "packaging::crates::every_package",
    "servers::applications::.*::(all_stacks|djangos)",
    "servers::binlog_server::failovers::twenty",
    "servers::binlog_server::oracle::.*::every_event",
    "servers::chaos::operator::",
    "servers::clusters::order::fifty",
    "servers::durability::power_loss::",
    "servers::external::.*::twenty_failovers",
    "servers::faults::a_host_returns",
    "servers::native_oracle::seeding::",
    "servers::operations::packages::",
    "servers::apply::parallel_apply::load::",
    "servers::postgres_source::chaos::nothing_is_lost",
    "servers::postgres_source::procedures::(patroni|pgbackrest|pitr|upgrade)::",
    "servers::postgres_source::setup::from_stock_servers",
    "servers::router::query::mariadb::the_description_holds",
    "servers::router::orm::",
    "servers::operations::verify::.*::equal_under_writes",
    "simulation::link_cuts::all_",
];

/// The MySQL runs that take about 10 s of processor time or more. The default run has their MariaDB runs.
const LONG_ON_MYSQL: [&str; 33] = [
    "compatibility::cluster::mysql::a_cluster_of_(c0fcdae|f6488349)",
    "servers::storage::adopt::mysql::",
    "servers::apply::backlog::mysql::",
    "servers::binlog_server::(operating::mysql::|positions::mysql::(a_pos|a_reader|nothing))",
    "servers::source::capture::mysql::",
    "servers::changes::((charsets|snapshot)::mysql::|mysql::values)",
    "servers::changes::script::mysql::a_second_server",
    "servers::chaos::(aging::gtids_stay_exact|nothing_is_lost)_on_mysql",
    "servers::apply::compaction::mysql::",
    "servers::coverage::mysql::statements",
    "servers::ddl::mysql::",
    "servers::durability::mysql::",
    "servers::failover::eligibility::mysql::diverged",
    "servers::gtids::readers::mysql::with_a_replica_binlog",
    "servers::apply::joined::mysql::",
    "servers::apply::large::mysql::",
    "servers::levels::every_level_keeps_its_promise_on_mysql",
    "servers::operations::native::mysql::",
    "servers::native_oracle::replicas_agree_on_mysql",
    "servers::apply::parallel_apply::mysql::",
    "servers::postgres::(random::mysql|(copies|ranges|stops|values|verify)::mysql::)",
    "servers::postgres_ddl::mysql::",
    "servers::commits::protection::mysql::observe",
    "servers::failover::rehearsal::mysql::",
    "servers::apply::replica_binlog::mysql::all_kinds",
    "servers::router::(clients::mysql::nodes|server_oracle::replies_agree_on_mysql)",
    "servers::router::answers::mysql::",
    "servers::scale::chaos::mysql::",
    "servers::scale::failover::mysql::(a_failover_repeats|backups)",
    "servers::seed::((binlog_room|failover|repair)::mysql::|mysql::(an_interrupted|existing_data))",
    "servers::setup::(routine::|unchanged::)?mysql::",
    "servers::apply::statement_format::mysql::",
    "servers::failover::stuck::mysql::",
];

/// The tests of `--long`.
pub fn long() -> String {
    format!("test(/^({}|{})/)", LONG.join("|"), LONG_ON_MYSQL.join("|"))
}

/// The MySQL runs of the tests that do not depend on the flavor.
pub fn repeated_on_mysql() -> String {
    format!("test(/^servers::({})/)", SAME_ON_BOTH_FLAVORS.join("|"))
}

/// The tests that were asked for.
pub struct Selection(String);

impl Selection {
    /// No area means all tests.
    ///
    /// # Errors
    /// An area has characters that no crate or test name has.
    pub fn new(areas: &[String], server: Option<Flavor>, packages: &[String]) -> Result<Selection> {
        let mut any = Vec::new();
        for area in areas {
            let plain = area.chars().all(|c| c.is_ascii_alphanumeric() || "_-:".contains(c));
            ensure!(plain && !area.is_empty(), "{area:?} is no crate, module or test name");
            // `mysql` is a crate, and also the module of every test on that flavor.
            let package = [format!("plimsoll-{area}"), area.clone()]
                .into_iter()
                .find(|name| packages.contains(name));
            any.push(match package {
                Some(package) => format!("package(={package}) | test(/^servers::{area}::/)"),
                None => format!("test(/(^|::){area}(::|$)/)"),
            });
        }
        let mut filter =
            if any.is_empty() { "all()".to_owned() } else { format!("({})", any.join(" | ")) };
        if let Some(server) = server {
            let other =
                if server == Flavor::Mysql { Flavor::Mariadb } else { Flavor::Mysql }.name();
            filter += &format!(
                " & not test(/^(servers|compatibility)::.*(::{other}(::|_[0-9])|_{other}$)/)"
            );
        }
        Ok(Selection(filter))
    }

    /// The filter, without the skipped tests.
    pub fn filter(&self, skips: &[Skip]) -> String {
        skips
            .iter()
            .fold(self.0.clone(), |filter, skip| format!("{filter} & not test(/^{}/)", skip.tests))
    }
}

/// The names of the workspace's packages.
///
/// # Errors
/// Cargo cannot read the workspace.
pub fn packages() -> Result<Vec<String>> {
    let said = cargo::command().args(["metadata", "--no-deps", "--format-version=1"]).output()?;
    ensure!(said.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&said.stderr));
    let metadata: Value = serde_json::from_slice(&said.stdout)?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    Ok(packages.iter().filter_map(|package| package["name"].as_str().map(str::to_owned)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(areas: &[&str], server: Option<Flavor>, skips: &[Skip]) -> Result<String> {
        let areas: Vec<String> = areas.iter().map(|area| (*area).to_owned()).collect();
        Ok(Selection::new(&areas, server, &["plimsoll-router".to_owned()])?.filter(skips))
    }

    #[test]
    fn an_area_is_a_crate_with_its_server_tests_or_a_module() {
        assert_eq!(filter(&[], None, &[]).unwrap(), "all()");
        assert_eq!(
            filter(&["router", "failover"], None, &[]).unwrap(),
            "(package(=plimsoll-router) | test(/^servers::router::/) | test(/(^|::)failover(::|$)/))"
        );
        assert!(filter(&["a/) | all("], None, &[]).is_err());
    }

    #[test]
    fn the_other_flavor_and_skipped_tests_are_left_out() {
        let skip = Skip { tests: "servers::storage::full::".to_owned(), reason: String::new() };
        assert_eq!(
            filter(&[], Some(Flavor::Mariadb), &[skip]).unwrap(),
            "all() & not test(/^(servers|compatibility)::.*(::mysql(::|_[0-9])|_mysql$)/) & not test(/^servers::storage::full::/)"
        );
    }
}
