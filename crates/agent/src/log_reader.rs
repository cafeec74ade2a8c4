//! The PostgreSQL replica of `plimsoll mirror`, which reads the log of the source's agent in the same process (I32).
//!
//! It has its own state, HTTP port and reports, so the subcommands see a member. It has no log, member port or vote.

use std::sync::Arc;

use plimsoll_node::http::HttpAuth;
use plimsoll_node::renewal::ProcessCredentials;
use plimsoll_node::wire::{Identity, PeerRole};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::Disk;

use crate::coordinator::{link, position, report};
use crate::engine::{self, Engine};
use crate::http::server;
use crate::parts::Parts;
use crate::roles::play_role;

/// Runs until `stop`. Returns at once if the `source` has no log reader.
pub(crate) async fn run(
    source: Parts,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let Some(config) = source.config.log_reader.as_deref() else { return Ok(()) };
    let identity = Identity::new(&config.cluster, PeerRole::Member, config.name.as_str())?;
    identity.set_encryption(config.encryption);
    let http_auth = HttpAuth::open(&config.access)?;
    let listener = server::bind(&config.http, http_auth.clone()).await?;
    let credentials =
        ProcessCredentials { identity: identity.clone(), http: Some(http_auth.clone()) };
    Disk::system().create_folders(&config.data_dir)?;
    let linked = link::link(config, &identity, &Disk::system(), tasks, stop);
    let mut parts = Parts::new(
        Arc::new(config.clone()),
        (identity, credentials, source.exporter.clone()),
        (source.log.clone(), None),
        linked,
        source.timekeeping.clone(),
    );
    // The source's retention and capture follow the applier.
    parts.shared.applier_needs = source.shared.applier_needs.clone();
    parts.committed = source.committed.clone();
    let engine = Engine::open(&parts, stop)?;
    let (routes, document) = engine::http::routes(&engine);
    tasks.spawn(server::serve(listener, http_auth, routes, document, stop.clone()));
    tasks.spawn(report::tell_coordinator(parts.coordinator(), stop.clone()));
    tasks.spawn(position::report(parts.coordinator(), stop.clone()));
    Ok(play_role(parts, engine, stop.clone()).await?)
}
