//! `plimsoll coordinator`: the role, and how its store is rebuilt.

use std::path::Path;
use std::process::ExitCode;

use tokio_util::sync::CancellationToken;

use super::role;
use crate::cli::setup::service::JoinService;
use crate::cli::terminal::output::say;
use crate::cluster::MemberName;
use crate::config::{self, Config, ConfigFile, CoordinatorConfig};
use crate::coordinator;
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
    role::run(role, load, |Loaded { config, .. }, _, stop| async move {
        if let Some(done) = coordinator::recover(config, lost, stop).await? {
            say(done)?;
        }
        Ok(())
    })
}

/// The coordinator's table, with the keys that [`CoordinatorConfig`] has no field for.
struct Loaded {
    config: CoordinatorConfig,
    /// A new cluster starts in observe mode.
    observe: bool,
    joins: Option<JoinService>,
}

fn load(file: &Path) -> Result<Loaded, config::Error> {
    let (config, observe) = Config::load_with_mode(file)?;
    let joins = JoinService::of(&ConfigFile::read(file)?)?;
    Ok(Loaded { config: config.into_coordinator()?, observe, joins })
}

async fn serve(loaded: Loaded, renewals: Renewals, stop: CancellationToken) -> anyhow::Result<()> {
    let Loaded { config, observe, joins } = loaded;
    let coordinator = coordinator::Coordinator::bind(config).await?;
    let coordinator = coordinator.observing(observe).accepting_joins(joins.is_some());
    if let Some(joins) = joins {
        joins.start(stop.clone()).await?;
    }
    coordinator.run(renewals, stop).await
}
