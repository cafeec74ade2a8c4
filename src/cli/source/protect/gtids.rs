//! Asks a protected source's agent to enable MySQL's GTIDs. The replicas follow when they apply one.

use std::time::Duration;

use plimsoll_coordinator::Status;
use plimsoll_mysql_backend::doctor::gtid_mode::{GtidChange, HAS_READERS};

use crate::client::agents::Agents;
use crate::client::api::Api;
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say};

/// The agent waits up to 30 s for the transactions without a GTID.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn enable(api: &Api) -> anyhow::Result<()> {
    let agents = Agents::known(&api.discovery, api.status()?, TIMEOUT)?;
    if agents.status.log_format.is_postgres() {
        return Ok(());
    }
    let source = agents.with_database(&agents.status.source)?;
    let request = serde_json::json!({ "obstacle": obstacle(&agents.status) });
    let change: GtidChange = agents.post(source, "/v1/gtids/enable", &request)?;
    if let Some(why) = change.obstacle {
        let why = clean(&why);
        note(format!(
            "warning: gtid_mode stays as it is, because {why}. See `plimsoll explain PLM914`"
        ));
    } else if change.enabled {
        say(format!(
            "{}: gtid_mode is now ON, and the replicas follow. Statements that are unsafe with GTIDs are refused",
            source.name
        ))?;
    }
    Ok(())
}

/// An obstacle that the source's agent cannot detect by itself.
fn obstacle(status: &Status) -> Option<String> {
    if let Some(absent) = status.members.iter().find(|one| one.server.is_some() && !one.live) {
        return Some(format!("{} is not connected, and may have native replicas", absent.name));
    }
    let has_readers = status.members.iter().any(|member| {
        member.replica_binlog || member.binlog.as_ref().is_some_and(|port| !port.readers.is_empty())
    });
    has_readers.then(|| HAS_READERS.to_owned())
}
