//! `plimsoll coordinator enable --all`: has every agent give its host a coordinator with a managed etcd.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::{CoordinatorState, Status};
use plimsoll_node::config::{Config, ConfigFile};
use plimsoll_node::rotation::{Step, Subject};

use super::processes::Processes;
use super::refused;
use crate::cli::setup::enable_coordinator;
use crate::client::api::{Api, CoordinatorAddress};
use crate::terminal::output::say;

const STARTS_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

pub(crate) fn enable_all(path: &Path, port: u16) -> anyhow::Result<ExitCode> {
    let (file, port) = (ConfigFile::read(path)?, port.to_string());
    let config = Config::load(path)?;
    let text =
        "run this on the coordinator's host, with a file that has both [coordinator] and [agent]";
    anyhow::ensure!(config.coordinator.is_some() && config.agent.is_some(), refused(text));
    let processes = Processes::find(&file, Subject::Coordinator)?;
    processes.run(Step::Check, &port)?;
    say("Converting the coordinator's host. Writes go on.")?;
    processes.run(Step::Add, &port)?;
    say(
        "Waiting for its coordinator to restart. If that has a unit of its own, restart plimsoll-coordinator now.",
    )?;
    wait_for(path, |_| 1)?;
    // Without the key and its data directory, this host would start a second cluster.
    enable_coordinator::write(path, enable_coordinator::DEFAULT_PORT)?;
    say(
        "Starting a coordinator on each other host. Where each role has a unit, start plimsoll-coordinator now.",
    )?;
    processes.run(Step::Finish, &port)?;
    wait_for(path, |status| status.members.len())?;
    say(
        "Every member's host has a coordinator. The store moves to etcd once three have that program; see `plimsoll status`.",
    )?;
    Ok(ExitCode::SUCCESS)
}

fn wait_for(path: &Path, wanted: fn(&Status) -> usize) -> anyhow::Result<()> {
    let are_running = |status: Status| {
        status.coordinators.iter().filter(|one| one.state != CoordinatorState::Down).count()
            >= wanted(&status)
    };
    let late = "a coordinator has not started; see `plimsoll status`. On a host with a unit for each role, restart or \
                enable plimsoll-coordinator, and run this again";
    let began = Instant::now();
    while !Api::new(CoordinatorAddress::of(path))?.status().is_ok_and(are_running) {
        anyhow::ensure!(began.elapsed() < STARTS_WITHIN, refused(late));
        std::thread::sleep(POLL);
    }
    Ok(())
}
