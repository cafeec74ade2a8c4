//! Finds what `plimsoll doctor` needs to check a PostgreSQL member.

use anyhow::Context;
use plimsoll_coordinator::Status;
use plimsoll_mysql_to_postgres::doctor::{Source, examine};
use plimsoll_node::config::{AgentConfig, Config, PostgresConfig};

use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::MemberName;
use crate::doctor::Finding;
use crate::terminal::output::note;
use crate::wire::{Identity, PeerRole};

/// Returns the server's version and the findings.
pub(super) async fn check(
    config: &Config,
    agent: &AgentConfig,
    postgres: &PostgresConfig,
) -> (String, Vec<Finding>) {
    let (path, own) = (config.path.clone(), agent.clone());
    // The lookup blocks, and may start a runtime of its own.
    let source = tokio::task::spawn_blocking(move || source(&path, &own)).await;
    let source = source.map_err(anyhow::Error::new).flatten().map_err(|error| format!("{error:#}"));
    if let Ok(Source { name, .. }) = &source {
        note(format!("reading the tables of {name} whose values may not fit PostgreSQL"));
    }
    let (version, findings) = Box::pin(examine(postgres, &agent.name, source)).await;
    (
        version.map_or_else(|| "PostgreSQL".to_owned(), |version| format!("PostgreSQL {version}")),
        findings,
    )
}

fn source(path: &std::path::Path, agent: &AgentConfig) -> anyhow::Result<Source> {
    let identity = Identity::new(&agent.cluster, PeerRole::Member, agent.name.as_str())?;
    let status: Status = Api::new(CoordinatorAddress::of(path))?.get_json("/v1/status")?;
    let source = status.members.iter().find(|member| member.name == status.source);
    let source = source.context("the cluster has no source now")?;
    Ok(Source { identity, name: MemberName::new(&*source.name)?, address: source.listen.clone() })
}
