//! `plimsoll protect on|off`, `plimsoll pause` and `plimsoll resume`.

mod limits;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::Status;
use plimsoll_mysql_backend::doctor::gtid_mode::{GtidChange, HAS_READERS};
use plimsoll_replication::report::phase::GONE;
use serde::de::IgnoredAny;

use crate::client::agents::Agents;
use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::quorum::explain::Explanation;
use crate::report::Protection;
use crate::setup::mysql::protection::ManagedServer;
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say};

const POLL: Duration = Duration::from_millis(50);
/// The agent waits up to 30 s for the transactions without a GTID.
const GTIDS_TIMEOUT: Duration = Duration::from_secs(60);
/// How long members that have just joined get to become voters, before protection begins.
const GROWTH: Duration = Duration::from_secs(20);
/// A problem that was corrected just before a command may still be reported for this long.
const REPORT_LAG: Duration = Duration::from_secs(3);
/// Reasons that only an operator can remove.
const LASTING: [Code; 3] =
    [Code::POSTGRES_UNFIT, Code::POSTGRES_UNPROTECTED, Code::UNPROTECTED_STARTUP];

/// Make COMMITs wait for the quorum (on), or only observe the source (off).
///
/// Clients keep writing during the switch. The agents set whether their servers start read-only. At a MySQL
/// source that `plimsoll init` or `join` set up, `on` also enables GTIDs.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Whether to protect commits.
    #[arg(value_enum)]
    switch: Switch,
    /// With `on`: also if the quorum tolerates the loss of no member, as with fewer than three.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// How long to wait for the source to confirm, in seconds or as a duration such as 5m. The
    /// change stays in effect after a timeout.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    /// COMMITs wait for the quorum, and a failed source can be replaced without loss.
    On,
    /// Observe mode: COMMITs never wait, and there is no automatic failover.
    Off,
}

/// Stores the mode and waits until the source has switched.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let api = Api::new(args.coordinator)?;
    let on = args.switch == Switch::On;
    let status = if on { once_grown(&api)? } else { api.status()? };
    let own = ManagedServer::on_this_host(api.discovery.file(), &status);
    api.post_json::<IgnoredAny>(match (on, args.force) {
        (true, true) => "/v1/protect/on?force=true",
        (true, false) => "/v1/protect/on",
        (false, _) => "/v1/protect/off",
    })?;
    if let Some(own) = own
        && let Err(error) = own.install_startup(&api.status()?, on)
    {
        note(format!("warning: this host's option file is unchanged: {error:#}"));
    }
    let began = Instant::now();
    loop {
        let Status { source, protection, reasons, members, .. } = api.get_json("/v1/status")?;
        if on && protection == Protection::Protected {
            say(format!("protection is on: COMMITs at {source} wait for the quorum"))?;
            if let Err(error) = enable_gtids(&api) {
                note(format!(
                    "warning: cannot make sure that GTIDs are on; run this command again: {error:#}"
                ));
            }
            if let Err(error) = warn_of_limits(&api) {
                note(format!("warning: cannot check what protection covers: {error:#}"));
            }
            return Ok(ExitCode::SUCCESS);
        }
        if !on && reasons.iter().any(|reason| reason.code == Code::OBSERVE_MODE) {
            say(format!(
                "protection is off: COMMITs at {source} do not wait, and there is no automatic failover"
            ))?;
            return Ok(ExitCode::SUCCESS);
        }
        let is_lasting = |reason: &&Coded| LASTING.contains(&reason.code);
        if let Some(Coded { code, text }) = reasons.iter().find(is_lasting)
            && began.elapsed() > REPORT_LAG
        {
            let state = if on { "is not protected" } else { "has not switched" };
            let text = format!("the mode is stored, but {source} {state}: {text}");
            return Err(Coded::new(*code, text).into());
        }
        let absent = members.iter().any(|member| member.name == source && member.state == GONE);
        if absent || began.elapsed().as_secs() >= args.wait {
            let reasons: Vec<&str> = reasons.iter().map(|reason| &*reason.text).collect();
            let hint = match on {
                true => "It switches when it can; `plimsoll protect off` cancels that",
                false => "If COMMITs wait, run `plimsoll release --config FILE` on its host",
            };
            let text = format!(
                "the mode is stored, but {source} has not switched yet: {}. {hint}",
                reasons.join("; ")
            );
            return Err(Coded::new(Code::OBSERVE_MODE, text).into());
        }
        std::thread::sleep(POLL);
    }
}

/// The status once members that have just joined are voters.
fn once_grown(api: &Api) -> anyhow::Result<Status> {
    let began = Instant::now();
    let mut status = api.status()?;
    while limits::is_growing(&status) && began.elapsed() < GROWTH {
        std::thread::sleep(POLL);
        status = api.status()?;
    }
    Ok(status)
}

fn warn_of_limits(api: &Api) -> anyhow::Result<()> {
    let status = api.status()?;
    let tolerate = api.get_json::<Explanation>("/v1/quorum")?.may_be_lost;
    for warning in limits::warnings(&status, tolerate, &api.discovery.coordinator_addresses()) {
        note(format!("warning: {}: {warning}", Code::PROTECTION_LIMITED));
    }
    Ok(())
}

/// Suspends automatic failover.
pub fn pause(coordinator: CoordinatorAddress) -> anyhow::Result<ExitCode> {
    Api::new(coordinator)?.post_json::<IgnoredAny>("/v1/pause")?;
    say("automatic failover is paused until `plimsoll resume`; `plimsoll switchover` still works")?;
    Ok(ExitCode::SUCCESS)
}

/// Ends [`pause`].
pub fn resume(coordinator: CoordinatorAddress) -> anyhow::Result<ExitCode> {
    let (api, began) = (Api::new(coordinator)?, Instant::now());
    // A source that has just been restarted still counts as failed, and would be replaced at once.
    let is_down =
        |status: Status| status.members.iter().any(|one| one.name == status.source && !one.serving);
    while began.elapsed() < REPORT_LAG && api.get_json("/v1/status").is_ok_and(is_down) {
        std::thread::sleep(POLL);
    }
    api.post_json::<IgnoredAny>("/v1/resume")?;
    say("automatic failover is no longer paused")?;
    Ok(ExitCode::SUCCESS)
}

/// Asks a protected source's agent to enable MySQL's GTIDs. The replicas follow when they apply one.
fn enable_gtids(api: &Api) -> anyhow::Result<()> {
    let agents = Agents::known(&api.discovery, api.status()?, GTIDS_TIMEOUT)?;
    if agents.status.log_format.is_postgres() {
        return Ok(());
    }
    let source = agents.with_database(&agents.status.source)?;
    let request = serde_json::json!({ "obstacle": gtid_obstacle(&agents.status) });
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
fn gtid_obstacle(status: &Status) -> Option<String> {
    if let Some(absent) = status.members.iter().find(|one| one.server.is_some() && !one.live) {
        return Some(format!("{} is not connected, and may have native replicas", absent.name));
    }
    let has_readers = status.members.iter().any(|member| {
        member.replica_binlog || member.binlog.as_ref().is_some_and(|port| !port.readers.is_empty())
    });
    has_readers.then(|| HAS_READERS.to_owned())
}
