//! What the long-running roles have in common: configuration, log, signals, the runtime.

use std::collections::BTreeSet;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use plimsoll_node::config::{Config, ConfigFile, Error};
use plimsoll_postgres::directory::pid_file;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::cluster::causes;
use crate::explain::{Code, Coded};
use crate::renewal::{Renewals, Renewer};
use crate::terminal::logging::start_log;
use crate::terminal::signals::cancel_on_signal;

/// Where a role's options come from.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The configuration file. Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Write the log as JSON lines. PLIMSOLL_LOG filters it (default: info).
    #[arg(long)]
    pub(super) log_json: bool,
}

/// Loads the role's configuration and runs `role` until it ends or a signal cancels its token. `table` names the
/// role's table in the file.
pub fn run<C, R, F>(
    args: Args,
    table: &'static str,
    load: fn(&Path) -> Result<C, Error>,
    role: R,
) -> anyhow::Result<ExitCode>
where
    R: FnOnce(C, Renewals, CancellationToken) -> F,
    F: Future<Output = anyhow::Result<()>>,
{
    let file = crate::terminal::default_config::or(args.config)?;
    let config = load(&file)?;
    start_log(args.log_json)?;
    if let Ok(all) = Config::load(&file) {
        avoid_postmaster_id(&all)?;
        for problem in all.warnings() {
            tracing::warn!(code = %Code::CONFIG_SECRET, problem, "a secret has a stray character");
        }
    }
    plimsoll_node::poll::align();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    runtime.block_on(async {
        let stop = CancellationToken::new();
        let signals = cancel_on_signal(stop.clone())?;
        let (renewer, renewals) = Renewals::channel();
        let renewals = renewals.with_editor(file.clone(), crate::cli::secrets::editor::edit);
        let hangups = renew_on_hangup(file, table, renewer)?;
        let ended = Box::pin(role(config, renewals, stop)).await;
        signals.abort();
        hangups.abort();
        ended
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Call before the first thread or child starts.
pub(super) fn avoid_postmaster_id(config: &Config) -> Result<(), Coded> {
    let server = config.agent.as_ref().and_then(|agent| agent.postgres_server());
    server.map_or(Ok(()), |server| pid_file::avoid_id(&server.data_directory))
}

/// Reloads the file at each SIGHUP. An invalid file changes nothing.
fn renew_on_hangup(
    file: PathBuf,
    table: &'static str,
    renewer: Renewer,
) -> anyhow::Result<tokio::task::JoinHandle<()>> {
    let mut hangup = signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?;
    let in_effect = keys_of(&file, table);
    Ok(tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            if let Some((old, new)) = in_effect.as_ref().zip(keys_of(&file, table)) {
                let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
                for key in keys.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
                    tracing::info!(
                        key = format!("{table}.{key}"),
                        "a changed key takes effect only at a restart"
                    );
                }
            }
            match Config::load(&file) {
                Ok(config) => drop(renewer.send_replace(Some(Arc::new(config)))),
                Err(error) => tracing::error!(
                    code = %Code::NOT_RENEWED,
                    error = causes(&error),
                    "SIGHUP: the configuration cannot be used; the previous settings stay active"
                ),
            }
        }
    }))
}

/// `None` if the file cannot be read, or has no such table.
fn keys_of(file: &Path, table: &str) -> Option<toml::Table> {
    let mut all: toml::Table = ConfigFile::read(file).ok()?.text().parse().ok()?;
    all.remove(table)?.try_into().ok()
}
