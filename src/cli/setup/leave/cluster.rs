//! What the rest of the cluster must do before a member's host can leave.

use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_coordinator::{CoordinatorState, Extras};
use plimsoll_node::config::{AgentConfig, ConfigFile};
use serde::de::IgnoredAny;

use super::refused;
use crate::cli::client::api::{Api, CoordinatorAddress};
use crate::cli::client::quorum_change::{Patience, change};
use crate::cli::inspect::status::{clean, fetch};
use crate::cli::terminal::output::note;
use crate::coordinator::{Protection, Status};
use crate::explain::Code;

/// For the source to report observe mode.
const SWITCHES_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

pub(super) struct Membership {
    pub is_source: bool,
    name: String,
    coordinator: CoordinatorAddress,
    step: Step,
}

enum Step {
    Remove,
    Observe,
    Nothing,
}

impl Membership {
    /// `all`: the whole cluster is given up.
    pub fn read(file: &ConfigFile, agent: &AgentConfig, all: bool) -> anyhow::Result<Membership> {
        let (name, coordinator) = (agent.name.to_string(), CoordinatorAddress::of(file.path()));
        let (status, extras) = match fetch(&Api::new(coordinator.clone())?) {
            Ok(found) => found,
            // Other hosts have left already.
            Err(_) if all => {
                let view = crate::agent::last_view(&wal::Disk::system(), &agent.data_dir);
                let is_source = view.is_some_and(|view| view.source == agent.name && view.handover.is_none());
                return Ok(Membership { is_source, name, coordinator, step: Step::Nothing });
            }
            Err(error) => {
                let text = "no coordinator can remove this member; if the cluster is being given up, pass --all";
                return Err(error).context(refused(text));
            }
        };
        let is_source = status.source == name;
        let step = if status.handing_over {
            return Err(refused("a switchover is running; wait for its end").into());
        } else if all || is_source && status.members.len() == 1 {
            Step::Observe
        } else if is_source {
            let text = format!("{name} is the source: run `plimsoll switchover` first, or pass --all to give up the cluster");
            return Err(refused(text).into());
        } else if is_only_coordinator(&name, file, &extras)? {
            let text = "this host has the only coordinator: give three hosts etcd first, or pass --all to give up the cluster";
            return Err(refused(text).into());
        } else if status.members.iter().any(|member| member.name == name) {
            Step::Remove
        } else {
            Step::Nothing
        };
        Ok(Membership { is_source, name, coordinator, step })
    }

    pub fn change(&self) -> Option<String> {
        match self.step {
            Step::Remove => Some(format!("Remove the member {} from the cluster.", self.name)),
            Step::Observe => Some("Turn protection and automatic failover off for the whole cluster.".to_owned()),
            Step::Nothing => None,
        }
    }

    /// Afterwards no COMMIT waits for this host.
    pub fn end(self) -> anyhow::Result<()> {
        let Membership { name, coordinator, .. } = &self;
        match self.step {
            Step::Remove => {
                change(name, &format!("/v1/members/{name}/remove"), Patience::usual(coordinator.clone())).map(drop)
            }
            Step::Observe => self.observe(&Api::new(coordinator.clone())?),
            Step::Nothing => Ok(()),
        }
    }

    fn observe(&self, api: &Api) -> anyhow::Result<()> {
        api.post_json::<IgnoredAny>("/v1/protect/off")?;
        let began = Instant::now();
        loop {
            let Status { source, reasons, protection, members, .. } = api.get_json("/v1/status")?;
            let is_live = members.iter().any(|member| member.name == source && member.live);
            if reasons.iter().any(|reason| reason.code == Code::OBSERVE_MODE) || self.is_source && !is_live {
                return Ok(());
            }
            if !is_live || began.elapsed() > SWITCHES_WITHIN {
                let text = format!("if COMMITs wait at {}, run `plimsoll leave --all` there", clean(&source));
                anyhow::ensure!(protection != Protection::Protected, refused(format!("the source is still protected; {text}")));
                note(format!("warning: the source has not confirmed that protection is off; {text}"));
                return Ok(());
            }
            std::thread::sleep(POLL);
        }
    }
}

fn is_only_coordinator(name: &str, file: &ConfigFile, extras: &Extras) -> anyhow::Result<bool> {
    let can_lead = |state| matches!(state, CoordinatorState::Leader | CoordinatorState::Standby);
    let has_other = extras.coordinators.iter().any(|one| one.member.as_str() != name && can_lead(one.state));
    Ok(file.addresses()?.coordinator.is_some() && !has_other)
}
