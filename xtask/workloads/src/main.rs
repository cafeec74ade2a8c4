//! The demo and the benchmarks: workloads on clusters of real servers. `cargo xtask` builds and starts this.

#![cfg_attr(not(feature = "bench"), allow(dead_code))]

#[cfg(feature = "bench")]
mod bench;
mod cluster;
mod demo;
mod postgres;
mod session;

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Workload {
    /// Run a cluster of real servers under load, kill its processes, and check the data.
    Demo(demo::Args),
    /// Measure Plimsoll against a peer, alternating in one run.
    #[cfg(feature = "bench")]
    Bench(Box<bench::Args>),
}

fn main() -> ExitCode {
    xtask::exit_code(match Workload::parse() {
        Workload::Demo(args) => demo::run(&args),
        #[cfg(feature = "bench")]
        Workload::Bench(args) => bench::run(&args),
    })
}
