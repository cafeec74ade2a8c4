//! `plimsoll resync`: continues the log after a gap, and copies the replicas again.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::MemberStatus;

use crate::agent::SeedOptions;
use crate::cli::inspect::seed_progress;
use crate::client::agents::{Agents, has_server};
use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::setup::confirm;
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say};

pub(in crate::cli) const PATH: &str = "/v1/resync";
const WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// Continue after the source has purged or lost transactions, and copy the replicas again.
///
/// For observe mode, after PLM307, PLM308, PLM217 or PLM218. The log continues at the end of the source's binlog, with a
/// marker at the gap. PostgreSQL replicas copy their tables again in place, and keep your views and
/// grants. MySQL and MariaDB replicas are rebuilt. Feeds and binlog readers stop at the gap.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
}

/// The alarm of the source's agent that this command ends.
pub(in crate::cli) fn cause(source: &MemberStatus) -> Option<&Coded> {
    source.alarms.iter().find(|alarm| plimsoll_agent::RESYNC_CAUSES.contains(&alarm.code))
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let agents = Agents::of(args.coordinator.clone(), WITHIN)?;
    let status = &agents.status;
    let source = agents.with_database(&status.source)?;
    let Some(alarm) = cause(source).filter(|_| !status.log_format.is_postgres()) else {
        let text = "capture of a MySQL or MariaDB source has not stopped at purged or lost transactions; see `plimsoll status`";
        return Err(Coded::new(Code::RESYNC, text).into());
    };
    say(format!("{}: {} ({})", source.name, clean(&alarm.text), alarm.code))?;
    say("The log will continue after a gap. Feeds and binlog readers then need a new snapshot.")?;
    let replicas = || status.members.iter().filter(|member| member.name != source.name);
    for replica in replicas().filter(|member| member.is_postgres_replica()) {
        say(format!("{} copies its tables again, in place.", replica.name))?;
    }
    let rebuilt: Vec<&MemberStatus> = replicas().filter(|member| has_server(member)).collect();
    for replica in &rebuilt {
        say(format!(
            "{} is rebuilt. That DELETES its databases, and any transaction that the source has lost.",
            replica.name
        ))?;
    }
    confirm(args.yes, "Go ahead?", "--yes")?;

    let () = agents.post(source, PATH, &())?;
    // An epoch that is still starting may take the request.
    wait_for_capture(&args.coordinator, status.epoch.filter(|_| status.complete))?;
    say("The log continues.")?;
    let options = SeedOptions { overwrite: true, ..SeedOptions::default() };
    let mut is_complete = true;
    for replica in rebuilt {
        let name = &replica.name;
        let done = agents.post::<()>(replica, "/v1/seed", &options);
        match done.and_then(|()| seed_progress::follow(&args.coordinator, name)) {
            Ok(()) => say(format!("{name} is replicating"))?,
            Err(error) => {
                note(format!(
                    "{name} is not rebuilt: {error:#}. Run `plimsoll member rebuild {name}`"
                ));
                is_complete = false;
            }
        }
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// `epoch` is the one that ran at the request, if any did.
fn wait_for_capture(coordinator: &CoordinatorAddress, epoch: Option<u32>) -> anyhow::Result<()> {
    let (api, began) = (Api::new(coordinator.clone())?, Instant::now());
    loop {
        let status = api.status()?;
        let source = status.members.iter().find(|member| member.name == status.source);
        if status.complete && status.epoch > epoch && source.is_some_and(|it| cause(it).is_none()) {
            return Ok(());
        }
        let text = "capture has not continued yet; see `plimsoll status`, and then rebuild each MySQL or MariaDB replica";
        anyhow::ensure!(began.elapsed() < WITHIN, Coded::new(Code::RESYNC, text));
        std::thread::sleep(POLL);
    }
}
