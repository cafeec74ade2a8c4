//! `plimsoll coordinator`: the role, and the actions on its store.

use std::path::Path;
use std::process::ExitCode;

use plimsoll_node::config::{self, Config, CoordinatorConfig};
use tokio_util::sync::CancellationToken;

use super::{recovery_lock, role};
use crate::cli::membership::move_coordinator;
use crate::cli::secrets::coordinators::enable_all;
use crate::cli::setup::enable_coordinator;
use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::renewal::Renewals;
use crate::setup::first_port;
use crate::setup::invitations::service::JoinableCoordinator;
use crate::terminal::default_config;
use crate::terminal::failure::Usage;
use crate::terminal::output::say_lines;
use crate::terminal::owner::KeepOwner;

/// Run the coordinator, move it, add one to this host, or rebuild its store.
#[derive(Debug, clap::Args)]
pub struct CoordinatorArgs {
    /// Do this and exit, instead of running the coordinator.
    #[arg(value_enum, value_name = "ACTION")]
    verb: Option<Verb>,
    #[command(flatten)]
    role: role::Args,
    /// With `recover`: a member that is permanently lost. Recovery waits for all others. Can be
    /// repeated.
    #[arg(long, value_name = "NAME", requires = "verb")]
    lost: Vec<String>,
    /// With `move`: the member whose host gets the coordinator. Default: a witness, or else a replica.
    #[arg(long, value_name = "NAME", requires = "verb")]
    to: Option<String>,
    /// With `enable`, on a host without a coordinator: the first of its five ports. Default: 7100.
    #[arg(long, value_name = "PORT", requires = "verb", value_parser = first_port())]
    coordinator_port: Option<u16>,
    /// With `enable`: convert every member's host, through its running agent.
    #[arg(long, requires = "verb")]
    all: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Verb {
    /// Rebuild a store that was lost, or restored from an old backup, from the members' state. Stop
    /// all coordinators that have a store first, but not the agents.
    Recover,
    /// Move the only coordinator of a cluster without etcd to another host. Writes go on.
    Move,
    /// Let this host of an older cluster take part in a managed etcd. Start on the coordinator's host,
    /// where --all converts every host.
    Enable,
}

pub fn run(args: CoordinatorArgs) -> anyhow::Result<ExitCode> {
    let CoordinatorArgs { verb, role, lost, to, coordinator_port, all } = args;
    let file = || default_config::or(role.config.clone());
    match (verb, &lost[..], to, coordinator_port, all) {
        (None, ..) => return role::run(role, "coordinator", load, serve),
        (Some(Verb::Move), [], to, None, false) => {
            return move_coordinator::run(&file()?, to.map(MemberName::new).transpose()?);
        }
        (Some(Verb::Enable), [], None, port, all) => {
            let enable = if all { enable_all } else { enable_coordinator::run };
            return enable(&file()?, port.unwrap_or(enable_coordinator::DEFAULT_PORT));
        }
        (Some(Verb::Recover), _, None, None, false) => {}
        _ => {
            let text = "--lost is for `recover`, --to for `move`, and --all and --coordinator-port for `enable`";
            return Err(Usage(text.to_owned()).into());
        }
    }
    let lost = lost.into_iter().map(MemberName::new).collect::<Result<_, _>>()?;
    let config = load(&file()?)?;
    let _lock = match &config.managed_etcd {
        Some(managed) => {
            let text = "a coordinator leads, so there is nothing to recover; if its store is outdated, stop it first";
            let api = Api::new(CoordinatorAddress::of(&file()?))?;
            anyhow::ensure!(api.get("/v1/status").is_err(), Coded::new(Code::RECOVER, text));
            Some(recovery_lock::take(managed, &config.listen)?)
        }
        None => None,
    };
    role::run(role, "coordinator", load, |config, _, stop| async move {
        let _owner = keep_owner(&config);
        if let Some(done) = plimsoll_coordinator::recover(config, lost, stop).await? {
            say_lines(done)?;
        }
        Ok(())
    })
}

fn keep_owner(config: &CoordinatorConfig) -> Option<KeepOwner> {
    match &config.store {
        config::StoreConfig::Folder(directory) => KeepOwner::of(directory),
        config::StoreConfig::Etcd(_) => None,
    }
}

fn load(file: &Path) -> Result<CoordinatorConfig, config::Error> {
    Config::load(file)?.into_coordinator()
}

async fn serve(
    config: CoordinatorConfig,
    renewals: Renewals,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let _owner = keep_owner(&config);
    if let Some(managed) = config.managed_etcd.clone() {
        if stop.run_until_cancelled(recovery_lock::until_free(&managed)).await.is_none() {
            return Ok(());
        }
        let stop = stop.clone();
        tokio::spawn(async move {
            recovery_lock::until_wanted(&managed).await;
            tracing::info!("stopping for `plimsoll coordinator recover`");
            stop.cancel();
        });
    }
    JoinableCoordinator::bind(config).await?.run(renewals, stop).await
}
