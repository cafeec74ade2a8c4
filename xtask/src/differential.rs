//! `cargo xtask differential`: generated statements, with a native replica as the oracle for the applier, or
//! generated protocol commands, with a server as the oracle for the router.

use anyhow::Result;

use crate::cargo;
use crate::servers::{self, Flavor, Mysql};

/// Options of `cargo xtask differential`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Statements on each flavor, rounded up to whole rounds of 1,000.
    #[arg(long, default_value_t = 50_000)]
    statements: usize,
    /// Compare the router with a server, instead of a Plimsoll replica with a native one.
    #[arg(long, conflicts_with_all = ["statements", "kinds"])]
    router: bool,
    /// With --router: sequences of commands on each flavor.
    #[arg(long, default_value_t = 50_000)]
    sequences: usize,
    /// Only this flavor.
    #[arg(long, value_enum)]
    server: Option<Flavor>,
    /// The seed of the first round or sequence; each further one adds one. A failure prints its own.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Only these kinds of statements, such as `accounts,roles`. An unknown kind prints the list.
    #[arg(long, value_delimiter = ',')]
    kinds: Vec<String>,
}

/// Runs the differential test of `cargo xtask test` in full size.
///
/// # Errors
/// Our replica stopped or differed where the native replica followed, the router replied differently from
/// the server, or the test could not run.
pub fn run(args: &Args) -> Result<()> {
    let mariadb_only = args.server == Some(Flavor::Mariadb);
    servers::install(if mariadb_only { Mysql::NotNow } else { Mysql::Wanted })?;
    if args.router {
        return compare_router(args);
    }
    let mut variables = vec![
        ("PLIMSOLL_TEST_STATEMENTS", args.statements.to_string()),
        ("PLIMSOLL_TEST_SEED", args.seed.to_string()),
    ];
    if !args.kinds.is_empty() {
        variables.push(("PLIMSOLL_TEST_KINDS", args.kinds.join(",")));
    }
    let flavor = args.server.map_or("", Flavor::name);
    let filter = format!("servers::native_oracle::replicas_agree_on_{flavor}");
    cargo::run_tests(&variables, &["--workspace", "--test", "main", "--"], &filter)
}

/// Tests the binary in `PLIMSOLL_BIN`, or else a release build.
fn compare_router(args: &Args) -> Result<()> {
    let mut variables = vec![
        ("PLIMSOLL_TEST_SEQUENCES", args.sequences.to_string()),
        ("PLIMSOLL_TEST_SEED", args.seed.to_string()),
    ];
    if std::env::var_os("PLIMSOLL_BIN").is_none() {
        cargo::run(&["build", "--release", "--package=plimsoll", "--bin=plimsoll"])?;
        let program = cargo::target_dir()?.join("release/plimsoll");
        variables.push(("PLIMSOLL_BIN", program.display().to_string()));
    }
    let flavor = args.server.map_or("", Flavor::name);
    let filter = format!("servers::router::server_oracle::replies_agree_on_{flavor}");
    let arguments = ["--workspace", "--test", "main", "--"];
    cargo::run_tests(&variables, &arguments, &filter)
}
