//! `cargo xtask differential`: generated statements, with a native replica as the oracle.

use anyhow::Result;

use crate::cargo;
use crate::servers::{self, Family, Mysql};

/// Options of `cargo xtask differential`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Statements on each flavor, rounded up to whole rounds of 1,000.
    #[arg(long, default_value_t = 50_000)]
    statements: usize,
    /// Only this flavor.
    #[arg(long, value_enum)]
    server: Option<Family>,
    /// The seed of the first round; each further round adds one. A failed round prints its own.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Only these kinds of statements, such as `accounts,roles`. An unknown kind prints the list.
    #[arg(long, value_delimiter = ',')]
    kinds: Vec<String>,
}

/// Runs the differential test of `cargo xtask test` in full size.
///
/// # Errors
/// Our replica stopped or differed where the native replica followed, or the test could not run.
pub fn run(args: &Args) -> Result<()> {
    let mariadb_only = args.server == Some(Family::Mariadb);
    servers::install(if mariadb_only { Mysql::NotNow } else { Mysql::Wanted })?;
    let mut variables = vec![
        ("PLIMSOLL_TEST_STATEMENTS", args.statements.to_string()),
        ("PLIMSOLL_TEST_SEED", args.seed.to_string()),
    ];
    if !args.kinds.is_empty() {
        variables.push(("PLIMSOLL_TEST_KINDS", args.kinds.join(",")));
    }
    let flavor = args.server.map_or("", Family::name);
    let filter = format!("servers::native_oracle::replicas_agree_on_{flavor}");
    cargo::run_tests(&variables, &["--workspace", "--test", "main", "--"], &filter)
}
