//! Keeps `plimsoll release` from making a second server writable.

use std::time::Duration;

use plimsoll_node::config::{AgentConfig, ConfigFile};
use serde::de::IgnoredAny;

use crate::client::api::Api;
use crate::client::discovery::{Discovery, Leader, wire_addresses};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::http::Credentials;
use crate::terminal::output::note;

/// A silent host costs this much, and so does a standby that knows no leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Refuses a member that is not the source, and stops a running cluster from replacing one that is. `is_replica` is
/// reported by the member's server.
pub(super) async fn claim_source(
    file: &ConfigFile,
    agent: &AgentConfig,
    is_replica: bool,
) -> anyhow::Result<()> {
    let (file, agent) = (file.clone(), agent.clone());
    tokio::task::spawn_blocking(move || claim(&file, &agent, is_replica)).await?
}

fn claim(file: &ConfigFile, agent: &AgentConfig, is_replica: bool) -> anyhow::Result<()> {
    let addresses = wire_addresses(file)?;
    let find = || Leader::find(&agent.cluster, &addresses, LOOKUP_TIMEOUT);
    let check = |roles| check(&agent.name, roles, is_replica);
    let Ok(leader) = find() else {
        let last = crate::agent::last_view(&wal::Disk::system(), &agent.data_dir);
        check(last.map(|view| (view.source, view.handover)))?;
        note(
            "warning: no coordinator leads, so a failover that this host has missed is not ruled out",
        );
        return Ok(());
    };
    check(leader.roles())?;
    if let Err(error) = stop_failover(file, &leader) {
        note(format!(
            "warning: cannot switch the cluster to observe mode, so check afterwards that {} is still \
             its source: {error:#}",
            agent.name
        ));
        return Ok(());
    }
    note("the cluster is now in observe mode; `plimsoll protect on` turns protection back on");
    // A failover may have begun just before.
    let Ok(leader) = find() else {
        note(format!(
            "warning: the coordinator has stopped answering, so check afterwards that {} is still the source",
            agent.name
        ));
        return Ok(());
    };
    check(leader.roles()).map_err(Into::into)
}

/// The release would lead to observe mode too, but only when the source's agent reports it.
fn stop_failover(file: &ConfigFile, leader: &Leader) -> anyhow::Result<()> {
    let discovery = Discovery::with_file(&Credentials::of(file.path()), file.clone())?;
    Api::with(discovery, Some(leader.http()?))?.post_json::<IgnoredAny>("/v1/protect/off")?;
    Ok(())
}

/// `roles` are the source, and the target of a switchover.
fn check(
    name: &MemberName,
    roles: Option<(MemberName, Option<MemberName>)>,
    is_replica: bool,
) -> Result<(), Coded> {
    let why = match roles {
        Some((source, _)) if source != *name => format!("the cluster's source is {source}"),
        Some((_, Some(to))) => format!("a switchover to {to} may have completed"),
        _ if is_replica => "it is a replica".to_owned(),
        _ => return Ok(()),
    };
    let text = format!(
        "{name} was not released: {why}, so it may lack committed transactions and two servers could take \
         writes. Release the source instead, or pass --force if no other server can take writes"
    );
    Err(Coded::new(Code::RELEASE, text))
}
