//! `cargo xtask`: installs what a fresh machine lacks, then builds, tests, demonstrates or measures Plimsoll.

mod audit;
mod chaos;
mod containers;
mod debootstrap;
mod differential;
mod dist;
mod example;
mod faults;
mod fuzz;
mod model;
mod simulation;
mod stages;
mod test;
mod test_compose;
mod test_package;
mod timestamps;
mod wait;
mod workloads;

use std::process::ExitCode;

use clap::Parser;
use xtask::{cargo, released, servers, shell};

/// Installs what is missing, then builds, tests, demonstrates or measures Plimsoll.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Run a cluster of real servers under load, kill its processes, and check the data.
    Demo(workloads::DemoArgs),
    /// Run services that write and read: reads are stale without the Plimsoll-Timestamp header, and fresh with it.
    Example(example::Args),
    /// Check format and lints, and run the tests.
    Test(test::Args),
    /// Install, use, upgrade and remove the .deb under systemd, beside Debian's MariaDB and PostgreSQL.
    TestPackage(test_package::Args),
    /// Build the Dockerfile, and run docker-compose.yml through a failover and a restart, with Docker or Podman.
    TestCompose(test_compose::Args),
    /// Check the dependencies' licenses, sources and security advisories with cargo-deny.
    Audit(audit::Args),
    /// Build a release's packages and their checksums in target/dist.
    Dist(dist::Args),
    /// Install every supported server version and the tests' client libraries, without containers.
    Servers,
    /// Measure Plimsoll against native replication and other peers; `bench --help` lists the benchmarks.
    #[command(disable_help_flag = true)]
    Bench(workloads::BenchArgs),
    /// Inject hundreds of faults and operator actions into real clusters, and check that no commit is lost.
    Chaos(chaos::Args),
    /// Fail each disk, link and process of a cluster in each way, and compare status with what clients see. Needs root.
    Faults(faults::Args),
    /// Compare a Plimsoll replica with a native replica, or the router with a server, on generated input.
    Differential(differential::Args),
    /// Model-check the epoch protocol at full size.
    Model(model::Args),
    /// Simulate whole clusters with seeded network, disk and clock faults.
    Sim(simulation::Args),
    /// Check the order of twenty million timestamps while timestamp servers are killed.
    Timestamps(timestamps::Args),
    /// Fuzz the parsers; prints executions, coverage and findings.
    Fuzz(fuzz::Args),
}

fn main() -> ExitCode {
    xtask::exit_code(match Task::parse() {
        Task::Demo(args) => workloads::demo(&args),
        Task::Example(args) => example::run(&args),
        Task::Test(args) => test::run(&args),
        Task::TestPackage(args) => test_package::run(&args),
        Task::TestCompose(args) => test_compose::run(&args),
        Task::Audit(args) => audit::run(&args),
        Task::Dist(args) => dist::run(&args),
        Task::Servers => servers::install(servers::Mysql::Wanted)
            .and_then(|()| servers::tools::compose())
            .and_then(|_| servers::versions::install().map(drop)),
        Task::Bench(args) => workloads::bench(&args),
        Task::Chaos(args) => chaos::run(&args),
        Task::Faults(args) => faults::run(&args),
        Task::Differential(args) => differential::run(&args),
        Task::Model(args) => model::run(&args),
        Task::Sim(args) => simulation::run(&args),
        Task::Timestamps(args) => timestamps::run(&args),
        Task::Fuzz(args) => fuzz::run(&args),
    })
}
