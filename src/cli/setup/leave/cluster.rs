//! What the rest of the cluster must do before a member's host can leave.

use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_coordinator::{Mode, Status};
use plimsoll_node::config::{AgentConfig, ConfigFile};
use plimsoll_replication::report::BinlogReader;
use serde::de::IgnoredAny;

use super::{list, refused};
use crate::client::api::{Api, CoordinatorAddress};
use crate::client::quorum_change::{ChangeOptions, change};
use crate::explain::Code;
use crate::report::Protection;
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say};

/// For the source to report observe mode.
const SWITCHES_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

pub(super) struct Membership {
    pub is_source: bool,
    pub log: Log,
    /// The clients of the binlog ports that close.
    readers: Vec<String>,
    name: String,
    coordinator: CoordinatorAddress,
    step: Step,
}

/// Whether this host's log may have acknowledged transactions that no server has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Log {
    Redundant,
    /// The cluster is protected, and has no writable source.
    Needed,
    /// No coordinator answers, or the cluster is unprotected and has no writable source.
    Unknown,
}

enum Step {
    Remove {
        is_third: bool,
    },
    Observe,
    /// No coordinator answers.
    Unreachable,
    Nothing,
}

impl Membership {
    /// `all`: the whole cluster is given up.
    pub fn read(file: &ConfigFile, agent: &AgentConfig, all: bool) -> anyhow::Result<Membership> {
        let (name, coordinator) = (agent.name.to_string(), CoordinatorAddress::of(file.path()));
        let status = match Api::new(coordinator.clone())?.status() {
            Ok(found) => found,
            // Other hosts have left already.
            Err(_) if all => {
                let view = crate::agent::last_view(&wal::Disk::system(), &agent.data_dir);
                let is_source =
                    view.is_some_and(|view| view.source == agent.name && view.handover.is_none());
                return Ok(Membership {
                    is_source,
                    log: Log::Unknown,
                    readers: Vec::new(),
                    name,
                    coordinator,
                    step: Step::Unreachable,
                });
            }
            Err(error) => {
                let text = "no coordinator can remove this member; if the cluster is being given up, pass --all";
                return Err(error).context(refused(text));
            }
        };
        let is_source = status.source == name;
        let step = if status.handing_over {
            return Err(refused("a switchover is running; wait for its end").into());
        } else if is_detached(&status) {
            Step::Nothing
        } else if all || is_source && status.members.len() == 1 {
            Step::Observe
        } else if is_source {
            let text = format!(
                "{name} is the source: run `plimsoll switchover` first, or pass --all to give up the cluster"
            );
            return Err(refused(text).into());
        } else if is_only_coordinator(&name, file, &status)? {
            let text = "this host has the only coordinator: run `plimsoll coordinator move --to NAME` first, or pass --all to give up the cluster";
            return Err(refused(text).into());
        } else if status.members.iter().any(|member| member.name == name) {
            Step::Remove { is_third: status.members.len() == 3 }
        } else {
            Step::Nothing
        };
        let log = match step {
            Step::Observe if !status.source_works() && status.mode == Mode::Protect => Log::Needed,
            // Another host's `leave --all` may have turned protection off during a failover.
            Step::Observe if !status.source_works() => Log::Unknown,
            _ => Log::Redundant,
        };
        let closing = status
            .members
            .iter()
            .filter(|member| matches!(step, Step::Observe) || member.name == name);
        let readers = closing.flat_map(|member| {
            member.binlog.iter().flat_map(|port| &port.readers).map(|reader| {
                let BinlogReader { server_id, user, address, position, .. } = reader;
                clean(&format!(
                    "server_id {server_id}, {user} from {address}, at {position} on {}",
                    member.name
                ))
                .to_string()
            })
        });
        let readers = readers.collect();
        Ok(Membership { is_source, log, readers, name, coordinator, step })
    }

    /// Names the native replicas and CDC tools that lose their binlog port, and says where they can continue.
    pub fn list_readers(&self) -> anyhow::Result<()> {
        if self.readers.is_empty() {
            return Ok(());
        }
        list("Binlog readers that lose their port", &self.readers)?;
        let advice = if matches!(self.step, Step::Observe) {
            "Move them to the source's server first. A reader by GTID continues there. Positions in plimsoll.* files end with \
             the cluster: stop writes until such a reader has caught up, then start it at the end of the source's own binlog.\n"
        } else {
            "They continue at the same position on another member's binlog port. A router moves its readers by itself.\n"
        };
        Ok(say(advice)?)
    }

    /// Whether `is_source` is from this host's cached view, which may predate a failover.
    pub fn is_unconfirmed(&self) -> bool {
        matches!(self.step, Step::Unreachable)
    }

    pub fn change(&self) -> Option<String> {
        match self.step {
            Step::Remove { is_third } => {
                let effect = if is_third {
                    " Two members remain, and COMMITs may then need both."
                } else {
                    ""
                };
                Some(format!("Remove the member {} from the cluster.{effect}", self.name))
            }
            Step::Observe => {
                Some("Turn protection and automatic failover off for the whole cluster.".to_owned())
            }
            Step::Unreachable if self.is_source => Some(
                "No coordinator answers. IF ANOTHER SERVER HAS TAKEN OVER AS THE SOURCE, both take writes: \
                 make this one read-only."
                    .to_owned(),
            ),
            Step::Unreachable | Step::Nothing => None,
        }
    }

    /// Afterwards no COMMIT waits for this host. Returns whether the cluster has confirmed that its log is not needed.
    pub fn end(self) -> anyhow::Result<bool> {
        let Membership { name, coordinator, .. } = &self;
        match self.step {
            Step::Remove { .. } => change(
                name,
                &format!("/v1/members/{name}/remove"),
                ChangeOptions::usual(coordinator.clone()),
            )
            .map(|_| true),
            Step::Observe => self.observe(&Api::new(coordinator.clone())?),
            Step::Unreachable => {
                self.warn_of_waits();
                Ok(false)
            }
            Step::Nothing => Ok(true),
        }
    }

    /// Returns whether a healthy source has switched. One that has died a moment ago still looked healthy before.
    fn observe(&self, api: &Api) -> anyhow::Result<bool> {
        if let Err(error) = api.post_json::<IgnoredAny>("/v1/protect/off") {
            note(format!("warning: cannot turn protection off: {error:#}"));
            self.warn_of_waits();
            return Ok(false);
        }
        let began = Instant::now();
        while let Ok(Status { source, protection, members, healthy, reasons, .. }) =
            api.get_json("/v1/status")
        {
            if !members.iter().any(|member| member.name == source && member.live) {
                break;
            }
            let is_confirmed =
                healthy && reasons.iter().any(|reason| reason.code == Code::OBSERVE_MODE);
            let is_late = began.elapsed() > SWITCHES_WITHIN;
            if protection != Protection::Protected
                && (is_confirmed || is_late || self.log != Log::Redundant)
            {
                return Ok(is_confirmed);
            }
            let text = format!(
                "the source is still protected; run `plimsoll leave --all` at {} first",
                clean(&source)
            );
            if is_late {
                anyhow::ensure!(self.is_source, refused(text));
                break;
            }
            std::thread::sleep(POLL);
        }
        self.warn_of_waits();
        Ok(false)
    }

    fn warn_of_waits(&self) {
        if !self.is_source {
            note(
                "warning: nobody has confirmed that protection is off. If COMMITs wait at the source, run `plimsoll release` there",
            );
        }
    }
}

/// After `plimsoll detach` nothing is logged any more, so the members cannot change, and need not.
fn is_detached(status: &Status) -> bool {
    let source = status.members.iter().find(|member| member.name == status.source);
    source.is_some_and(|source| {
        source.live
            && !source.serving
            && source.alarms.iter().any(|alarm| alarm.code == Code::HANDED_BACK)
    })
}

fn is_only_coordinator(name: &str, file: &ConfigFile, status: &Status) -> anyhow::Result<bool> {
    let has_other =
        status.coordinators.iter().any(|one| one.member.as_str() != name && one.state.can_lead());
    Ok(file.addresses()?.coordinator.is_some() && !has_other)
}
