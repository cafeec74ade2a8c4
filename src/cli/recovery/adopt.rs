//! `plimsoll adopt`: sets the position of a replica restored from a backup, and verifies it.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_agent::bodies::Adopted;
use plimsoll_coordinator::MemberStatus;
use plimsoll_mysql_backend::restore::Origin;
use plimsoll_node::explain::MysqlOnly;
use serde::Deserialize;
use serde_json::json;
use wal::Lsn;

use super::backup_position::BackupPosition;
use super::restore::record_bar;
use crate::apply::skip::ApplierStatus;
use crate::cli::inspect::verify;
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::Coded;
use crate::terminal::output::{note, say};

/// The agent scans its whole log to find the position.
const WITHIN: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(250);
/// A replica that applies its backlog within this has caught up.
const NEAR: Duration = Duration::from_secs(10);

/// Set the replication position of a replica that was restored from a backup, and verify it.
///
/// Reads the position from the backup, waits for the replica to catch up, and compares it with the
/// source. The replica cannot be promoted until it has been found equal.
#[derive(Debug, clap::Args)]
#[command(mut_group("position", |group| group.required(true)))]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// The replica's member name.
    #[arg(long, value_name = "NAME")]
    replica: String,
    #[command(flatten)]
    position: BackupPosition,
    /// Return once the position is set. Run `plimsoll verify` or `plimsoll accept` later to make
    /// the replica promotable.
    #[arg(long)]
    no_verify: bool,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let request = match (&args.position.at, args.position.origin()?) {
        (Some(at), _) => json!({ "at": at.to_string() }),
        (None, Origin::Backup(backup)) => json!({ "backup": backup }),
        (None, _) => json!({ "clone": true }),
    };
    let agents = Agents::of_mysql(MysqlOnly::Adopt, args.coordinator.clone(), WITHIN)?;
    let member = agents.with_server(&args.replica)?;
    let name = &member.name;
    let Adopted { lsn, from_checkpoint } = agents
        .post(member, "/v1/adopt", &request)
        .with_context(|| format!("cannot adopt {name}"))?;
    let why = if from_checkpoint { ", by its plimsoll.checkpoint," } else { "" };
    say(format!("{name} is at LSN {lsn}{why} and continues from there"))?;
    let later = format!(
        "{name} cannot be promoted until `plimsoll verify --replica {name}` finds it equal, or you \
         run `plimsoll accept --replica {name}`"
    );
    if args.no_verify {
        say(later)?;
        return Ok(ExitCode::SUCCESS);
    }
    catch_up(&agents, member, lsn.get())?;
    match verify::run(verify::Args::of_replica(args.coordinator, name.clone())) {
        Ok(ExitCode::SUCCESS) => say(format!("{name} is verified"))?,
        Ok(failure) => {
            note(format!("{later}. If it differs, the position or the backup was wrong"));
            return Ok(failure);
        }
        Err(error) => return Err(error.context(later)),
    }
    Ok(ExitCode::SUCCESS)
}

fn catch_up(agents: &Agents, member: &MemberStatus, start: u64) -> anyhow::Result<()> {
    #[derive(Deserialize)]
    struct Status {
        visible: Option<u64>,
    }
    let (name, bar, mut reported) = (&member.name, record_bar(0), None);
    loop {
        let began = Instant::now();
        let goal = agents.get::<Status>(member, "/v1/status")?.visible.unwrap_or(start);
        bar.set_length(goal.saturating_sub(start));
        loop {
            let ApplierStatus { stopped, applied_lsn, error, .. } =
                agents.get(member, "/v1/applier")?;
            match error {
                Some(Coded { code, text }) if stopped => {
                    let text = format!(
                        "{name} cannot apply the log, so the position or the backup is probably \
                         wrong; restore the backup again before another `adopt`: {text}"
                    );
                    return Err(Coded::new(code, text).into());
                }
                Some(why) if reported.replace(why.code) != Some(why.code) => {
                    bar.suspend(|| note(format!("waiting for {name}: {why}")));
                }
                _ => {}
            }
            let applied = applied_lsn.map_or(0, Lsn::get);
            bar.set_position(applied.saturating_sub(start));
            if applied >= goal {
                break;
            }
            std::thread::sleep(POLL);
        }
        if began.elapsed() < NEAR {
            return Ok(());
        }
    }
}
