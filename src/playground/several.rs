//! `playground --clusters N`: independent playgrounds in numbered directories, with one ready file.

use std::process::ExitCode;

use anyhow::Result;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::args::Start;
use super::cluster;
use super::folder::Folder;
use super::ready::ReadyFile;

/// Runs until SIGINT or SIGTERM, or until one cluster fails.
pub async fn run(start: Start, count: usize) -> Result<ExitCode> {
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
