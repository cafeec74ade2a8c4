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
/// The tests of `--long`. Other packages have no markers, and a name there may end in `too_long`.
pub const LONG: &str = "(package(=plimsoll) & test(/[:_]long$/))";
/// The MySQL runs of the tests that do not depend on the flavor.
pub const SAME_ON_BOTH: &str = "test(/[:_]same_on_both$/)";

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
                " & not test(/^(servers|compatibility)::.*(::{other}(::|_[0-9])|_{other}(_long)?$)/)"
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
            "all() & not test(/^(servers|compatibility)::.*(::mysql(::|_[0-9])|_mysql(_long)?$)/) & not test(/^servers::storage::full::/)"
        );
    }
}
