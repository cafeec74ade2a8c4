//! `plimsoll playground`: a whole cluster on this machine, for trying, demonstrating and testing.
//!
//! It takes a server flavor and the number of each role. It runs real servers and every role as separate processes
//! under one folder, and writes a ready file with their addresses. `playground restart` asks the running playground,
//! over a socket in its folder, to restart one of them.
//!
//! Invariants: a child never outlives the playground, however that ends; the folder is deleted after an orderly end;
//! the ready file is only replaced atomically.
//!
//! It does not restart a child by itself, decide anything about the cluster, or write to its servers beyond the
//! accounts. A start goes through `installation` (which programs) -> `template` (a data folder made once) -> `layout`
//! (names, ports, folders) -> `settings`, `roles`, `files` (the children's files) -> `process` (children) -> `view`
//! (readiness and roles) -> `ready` (the file). `cluster` drives these steps. With a PostgreSQL source, the agents
//! also start servers, which `cleanup` ends.

mod args;
mod cleanup;
mod cluster;
mod control;
mod files;
mod folder;
mod hosts;
mod installation;
mod layout;
mod ports;
pub mod postgres;
mod process;
mod ready;
mod roles;
mod settings;
mod template;
mod view;

use std::process::ExitCode;

use anyhow::{Context, Result};
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use self::args::Start;
use self::folder::Folder;
use self::ready::ReadyFile;
pub use args::Args;
pub use installation::ServerFlavor;
pub(crate) use process::die_with_parent;
pub use {
    installation::Installation, ports::Reserved as ReservedPorts,
    template::copy_to as copy_template,
};

/// Runs a playground until it is interrupted, or has a running one restart a child.
pub fn run(args: Args) -> Result<ExitCode> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    match args.verb {
        Some(args::Verb::Restart(restart)) => {
            runtime.block_on(control::ask_restart(&restart.dir, &restart.name))?;
            Ok(ExitCode::SUCCESS)
        }
        Some(args::Verb::Cleanup(leftovers)) => {
            leftovers.remove_after_playground();
            Ok(ExitCode::SUCCESS)
        }
        None => {
            if let Err(refusal) = args.start.check() {
                crate::terminal::output::note(format!("plimsoll: {refusal}"));
                return Ok(ExitCode::from(2));
            }
            let ended = match args.start.cluster_count() {
                Some(count) => runtime.block_on(Box::pin(run_several(args.start, count))),
                None => {
                    let (file, stop) = (
                        ReadyFile::own(args.start.ready_file.as_deref())?,
                        CancellationToken::new(),
                    );
                    runtime.block_on(Box::pin(cluster::run(args.start, file, &stop)))
                }
            };
            // Requests for views that are under way need not be waited for.
            runtime.shutdown_background();
            ended
        }
    }
}

/// `--clusters N`: independent playgrounds in numbered directories, with one ready file.
///
/// Runs until SIGINT or SIGTERM, or until one cluster fails.
async fn run_several(start: Start, count: usize) -> Result<ExitCode> {
    let folder = Folder::prepare(start.dir.as_deref(), start.keep)?;
    let (files, stop) =
        (ReadyFile::shared(start.ready_file.as_deref(), count)?, CancellationToken::new());
    let all = files.into_iter().enumerate().map(|(index, file)| {
        let (start, stop) = (start.of_cluster(index, folder.path()), stop.clone());
        async move {
            let _others_too = stop.clone().drop_guard();
            Box::pin(cluster::run(start, file, &stop)).await
        }
    });
    join_all(all).await.into_iter().collect::<Result<Vec<_>>>().map(|_| ExitCode::SUCCESS)
}
