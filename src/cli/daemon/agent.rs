//! `plimsoll agent`.

use std::process::ExitCode;

use plimsoll_node::config::Config;

use super::role;
use crate::setup::host::replacement;
use crate::terminal::default_config;
use crate::terminal::owner::KeepOwner;

pub(crate) fn run(args: role::Args) -> anyhow::Result<ExitCode> {
    let file = default_config::or(args.config.clone())?;
    role::run(
        args,
        "agent",
        |file| Config::load(file)?.into_agent(),
        |config, renewals, stop| async move {
            let _owner = KeepOwner::of(&config.data_dir);
            replacement::start(&file, &config)?;
            plimsoll_agent::run(config, renewals, stop).await
        },
    )
}
