//! `plimsoll restart`: restarts the PostgreSQL servers one after another.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_agent::{Limit, RestartOutlook};
use plimsoll_coordinator::MemberStatus;
use serde::de::IgnoredAny;

use crate::client::agents::{Agents, has_server};
use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::terminal::output::say;

const POLL: Duration = Duration::from_millis(200);
/// Alarms that waiting does not end. One from before the restart may be reported for [`SETTLES`].
const FATAL: [Code; 2] = [Code::POSTGRES_PROGRAM, Code::POSTGRES_UNFIT];
const SETTLES: Duration = Duration::from_secs(10);
const ROUTE: &str = "/v1/restart";

/// Restart the PostgreSQL servers one after another, to apply settings or a minor upgrade.
///
/// The standbys go first, unless a limit such as max_connections was lowered. The primary restarts in place,
/// with failover paused, and takes no writes meanwhile. The command stops at the first server that does not return.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The members whose servers to restart. Default: all.
    #[arg(value_name = "NAME")]
    members: Vec<String>,
    /// Restart only servers that have a pending setting.
    #[arg(long)]
    pending: bool,
    /// Print the order, and restart nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// How long to wait for each server, in seconds or as a duration such as 5m.
    #[arg(long, default_value_t = 600, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
}

struct Server {
    name: String,
    outlook: RestartOutlook,
    restarts: bool,
}

impl Server {
    fn final_value(&self, limit: &Limit) -> i64 {
        if self.restarts { limit.configured } else { limit.running }
    }
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let restarter = Restarter::new(args.coordinator, args.wait)?;
    let (agents, status) = (&restarter.agents, &restarter.agents.status);
    if !status.log_format.is_postgres() {
        return refuse(
            "only PostgreSQL servers can be restarted this way: restart each replica with its service manager, \
                       then run `plimsoll switchover`, and restart the former source",
        );
    }
    args.members.iter().try_for_each(|name| agents.with_server(name).map(drop))?;
    let mut servers = Vec::new();
    for member in status.members.iter().filter(|member| has_server(member)) {
        let is_named = args.members.is_empty() || args.members.contains(&member.name);
        match agents.get::<RestartOutlook>(member, ROUTE) {
            Ok(outlook) => {
                let restarts = is_named && !(args.pending && outlook.pending.is_empty());
                servers.push(Server { name: member.name.clone(), outlook, restarts });
            }
            Err(error) if is_named => {
                return Err(
                    error.context(format!("nothing was restarted, because of {}", member.name))
                );
            }
            Err(_) => {}
        }
    }
    let primary =
        servers.iter().position(|one| one.name == status.source).map(|index| servers.remove(index));
    let order = order(primary.as_ref(), &servers).or_else(refuse)?;
    say(if order.is_empty() {
        "no restart is pending".to_owned()
    } else {
        format!("restart order: {}", order.join(", "))
    })?;
    let mut primary_is_done = false;
    for name in order.into_iter().filter(|_| !args.dry_run) {
        let member = agents.with_server(name)?;
        if name == status.source {
            restarter.restart_primary(member)?;
            primary_is_done = true;
            continue;
        }
        if primary_is_done {
            restarter.until(member, "replayed the primary's restart", |now| {
                now.delayed || now.limits.values().all(|limit| limit.needed <= limit.configured)
            })?;
        }
        restarter.restart(member)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn refuse<T>(why: impl Into<String>) -> anyhow::Result<T> {
    Err(Coded::new(Code::RESTART, why.into()).into())
}

/// A standby needs at least the primary's limits at all times. If some rise and others fall, it restarts twice.
fn order<'a>(primary: Option<&'a Server>, standbys: &'a [Server]) -> Result<Vec<&'a str>, String> {
    let primary = primary.filter(|primary| primary.restarts);
    let (mut before, mut after) = (Vec::new(), Vec::new());
    for standby in standbys {
        let (mut rises, mut falls) = (false, false);
        for (name, limit) in primary.iter().flat_map(|primary| &primary.outlook.limits) {
            let Some(own) = standby.outlook.limits.get(name) else { continue };
            if standby.final_value(own) < limit.configured {
                return Err(format!(
                    "nothing was restarted: {name} would be {} at the primary, and only {} at {}, which would stop replaying. \
                     Set it on every server, and restart them all",
                    limit.configured,
                    standby.final_value(own),
                    standby.name
                ));
            }
            rises |= own.running < limit.configured;
            falls |= own.configured < limit.running;
        }
        before.extend((standby.restarts && (rises || !falls)).then_some(standby.name.as_str()));
        after.extend((standby.restarts && falls).then_some(standby.name.as_str()));
    }
    Ok(before
        .into_iter()
        .chain(primary.map(|primary| primary.name.as_str()))
        .chain(after)
        .collect())
}

/// Restarts single servers through their agents.
pub(super) struct Restarter {
    api: Api,
    agents: Agents,
    within: Duration,
}

impl Restarter {
    pub fn new(coordinator: CoordinatorAddress, seconds: u64) -> anyhow::Result<Restarter> {
        let within = Duration::from_secs(seconds);
        Ok(Restarter {
            api: Api::new(coordinator.clone())?,
            agents: Agents::of(coordinator, within)?,
            within,
        })
    }

    /// Returns when the server is back in service.
    pub fn restart(&self, member: &MemberStatus) -> anyhow::Result<()> {
        let (name, began) = (&member.name, Instant::now());
        let before: RestartOutlook = self.agents.get(member, ROUTE)?;
        say(format!("restarting {name}"))?;
        let () = self
            .agents
            .post(member, ROUTE, &())
            .with_context(|| format!("cannot restart {name}"))?;
        let after = self.until(member, "returned to service", |now| {
            now.started != before.started && (now.serving || now.delayed || !before.serving)
        })?;
        let pending = match after.pending.join(", ") {
            names if names.is_empty() => names,
            names => format!("; still pending: {names}"),
        };
        Ok(say(format!("{name} is back after {:.1} s{pending}", began.elapsed().as_secs_f64()))?)
    }

    /// If it does not return, a failover follows.
    fn restart_primary(&self, member: &MemberStatus) -> anyhow::Result<()> {
        let status = self.api.status()?;
        if status.source != member.name || !status.healthy {
            return refuse(format!(
                "{} was not restarted: it is not a source that commits now; see `plimsoll status`",
                member.name
            ));
        }
        if status.paused {
            return self.restart(member);
        }
        say("pausing automatic failover; if this command is interrupted, run `plimsoll resume`")?;
        self.api.post_json::<IgnoredAny>("/v1/pause")?;
        let restarted = self.restart(member);
        self.api
            .post_json::<IgnoredAny>("/v1/resume")
            .context("failover is still paused: run `plimsoll resume`")?;
        say("automatic failover is no longer paused")?;
        restarted
    }

    /// Returns only when the coordinator has the new state too, so that the next step is not refused.
    fn until(
        &self,
        member: &MemberStatus,
        what: &str,
        is_done: impl Fn(&RestartOutlook) -> bool,
    ) -> anyhow::Result<RestartOutlook> {
        let (name, began) = (&member.name, Instant::now());
        let mut done: Option<(RestartOutlook, Instant)> = None;
        loop {
            if done.is_none() {
                let outlook = self.agents.get(member, ROUTE).ok().filter(&is_done);
                done = outlook.map(|outlook| (outlook, Instant::now()));
            }
            let asked = Instant::now();
            let members = self.api.status().map(|status| status.members);
            let now = members.into_iter().flatten().find(|one| one.name == *name);
            let age = now.as_ref().and_then(|now| now.report_age_ms).map(Duration::from_millis);
            if let Some((outlook, _)) =
                done.take_if(|(_, at)| age.is_some_and(|age| *at + age < asked))
            {
                return Ok(outlook);
            }
            let alarms = now.map(|now| now.alarms).unwrap_or_default();
            if began.elapsed() > self.within
                || alarms.iter().any(|alarm| FATAL.contains(&alarm.code))
                    && began.elapsed() > SETTLES
            {
                let causes: String =
                    alarms.iter().map(|alarm| format!(": {}", alarm.text)).collect();
                return refuse(format!(
                    "{name} has not {what}, so no more servers are restarted{causes}"
                ));
            }
            std::thread::sleep(POLL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both limits are 100 now.
    fn server(name: &str, configured: [i64; 2]) -> Server {
        let limit = |configured| Limit { running: 100, configured, needed: 100 };
        let limits = ["a", "b"].map(str::to_owned).into_iter().zip(configured.map(limit)).collect();
        Server {
            name: name.to_owned(),
            outlook: RestartOutlook { limits, ..RestartOutlook::default() },
            restarts: true,
        }
    }

    #[test]
    fn a_standby_never_has_less_than_the_primary() {
        let order = |primary, standby| {
            order(Some(&server("p", primary)), &[standby]).map(|names| names.join(" "))
        };
        for (limits, expected) in
            [([100, 100], "s p"), ([200, 100], "s p"), ([50, 100], "p s"), ([50, 200], "s p s")]
        {
            assert_eq!(order(limits, server("s", limits)).unwrap(), expected);
        }
        let left_out = Server { restarts: false, ..server("s", [200, 100]) };
        assert!(
            order([200, 100], left_out)
                .unwrap_err()
                .contains("a would be 200 at the primary, and only 100 at s")
        );
    }
}
