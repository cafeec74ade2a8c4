//! `plimsoll coordinator`: the role, and how its store is rebuilt.

use std::path::Path;
use std::process::ExitCode;

use plimsoll_node::config::{self, Config, CoordinatorConfig};
use tokio_util::sync::CancellationToken;

use super::role;
use crate::cli::setup::service::JoinableCoordinator;
use crate::cli::terminal::output::say;
use crate::cli::terminal::owner::KeepOwner;
use crate::cluster::MemberName;
use crate::renewal::Renewals;

/// Run the coordinator, or rebuild its store.
#[derive(Debug, clap::Args)]
pub struct CoordinatorArgs {
    /// `recover` rebuilds a store that was lost, or restored from an old backup, from the members'
    /// state, and then exits. Stop all coordinators first.
    #[arg(value_enum, value_name = "ACTION")]
    verb: Option<Verb>,
    #[command(flatten)]
    role: role::Args,
    /// With `recover`: a member that is permanently lost. Recovery waits for all others. Can be
    /// repeated.
    #[arg(long, value_name = "NAME", requires = "verb")]
    lost: Vec<String>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Verb {
    Recover,
}

/// Runs the role, or the verb.
///
/// # Errors
/// The configuration's, the role's, or why the store cannot be rebuilt.
pub fn run(args: CoordinatorArgs) -> anyhow::Result<ExitCode> {
    let CoordinatorArgs { verb, role, lost } = args;
    let Some(Verb::Recover) = verb else {
        return role::run(role, load, serve);
    };
    let lost = lost.into_iter().map(MemberName::new).collect::<Result<_, _>>()?;
    role::run(role, load, |config, _, stop| async move {
        let _owner = keep_owner(&config);
        if let Some(done) = plimsoll_coordinator::recover(config, lost, stop).await? {
            say(done)?;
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
    JoinableCoordinator::bind(config).await?.run(renewals, stop).await
}
