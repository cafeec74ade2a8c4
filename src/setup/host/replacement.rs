//! Lets a reinstalled host replace the member that it was.
//!
//! `join` leaves a marker file. While it exists, the agent's process makes the requests of `plimsoll member replace`
//! and `plimsoll timestamp replace`, which need a running agent. The coordinator checks them like an operator's
//! requests.

use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_coordinator::{Status, Voting};
use plimsoll_node::config::{AgentConfig, ConfigFile};
use plimsoll_replication::report::MemberRole;
use serde::de::IgnoredAny;
use tracing::{info, warn};

use super::files::replace;
use crate::client::api::Api;
use crate::client::discovery::Discovery;
use crate::cluster::{MemberName, causes};
use crate::explain::Code;
use crate::http::Credentials;

/// In the agent's `data_dir`.
const MARKER: &str = "replaces-member";
const POLL: Duration = Duration::from_secs(1);
/// Just after the agent has connected, status can still describe the lost log.
const POLLS_TO_CONFIRM: u32 = 3;

/// For `join`.
pub(crate) fn request(agent_dir: &Path) -> anyhow::Result<()> {
    replace(&agent_dir.join(MARKER), "", 0o644, None)
}

/// Completes a requested replacement in the background. `file` is the agent's configuration file.
pub(crate) fn start(file: &Path, agent: &AgentConfig) -> std::io::Result<()> {
    let marker = agent.data_dir.join(MARKER);
    if marker.exists() {
        let (file, name) = (file.to_owned(), agent.name.clone());
        let thread = std::thread::Builder::new().name("replacement".to_owned());
        thread.spawn(move || complete(&file, &name, marker))?;
    }
    Ok(())
}

fn complete(file: &Path, name: &MemberName, marker: PathBuf) {
    let (mut confirmed, mut last_printed) = (0, String::new());
    while confirmed < POLLS_TO_CONFIRM {
        std::thread::sleep(POLL);
        let done = step(file, name).unwrap_or_else(|error| {
            let reason = causes(error.as_ref());
            if reason != last_printed {
                warn!(code = %Code::LOG_NEW, reason, "this host cannot replace the lost member yet");
                last_printed = reason;
            }
            false
        });
        confirmed = if done { confirmed + 1 } else { 0 };
    }
    // A marker that stays only repeats the check at the next start.
    let _ = std::fs::remove_file(marker);
    info!("this host has replaced the lost member");
}

/// Returns whether nothing is left to do.
fn step(file: &Path, name: &MemberName) -> anyhow::Result<bool> {
    let discovery = Discovery::with_file(&Credentials::of(file), ConfigFile::read(file)?)?;
    let api = Api::with(discovery, None)?;
    let Status { members, timestamps, .. } = api.get_json("/v1/status")?;
    let own = members.iter().find(|member| member.name == name.as_str());
    let Some(own) = own.filter(|own| own.live && own.flushed_lsn.is_some()) else {
        return Ok(false);
    };
    let post = |path: String| api.post_json::<IgnoredAny>(&path).map(drop);
    if own.standing == Voting::Excluded {
        // A member that had been taken out of the quorum has no log to replace.
        let (listen, witness) = (&own.listen, own.role == MemberRole::Witness);
        let add = format!("/v1/members/{name}/add?listen={listen}&witness={witness}");
        post(format!("/v1/members/{name}/replace"))
            .or_else(|refusal| post(add).map_err(|_| refusal))?;
    }
    let is_lost =
        timestamps.servers.iter().any(|one| one.member == own.name && one.state == "lost");
    if is_lost && timestamps.next.is_none() {
        post(format!("/v1/timestamps/{name}/replace?with={name}"))?;
    }
    Ok(own.standing == Voting::Counts && !is_lost)
}
