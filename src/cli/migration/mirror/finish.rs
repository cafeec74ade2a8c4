//! `plimsoll mirror --finish`: waits for a quiet source, verifies, and detaches.
//!
//! It is a client of the mirror, which runs in this process or in another. Only its last request changes anything, in
//! one transaction, so it can be interrupted anywhere.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_mysql_to_postgres::advice;
use plimsoll_mysql_to_postgres::detach::{Report, Request};
use serde::Deserialize;

use crate::cli::inspect::verify;
use crate::cli::migration::standalone::{self, STOP_MIRROR, WAIT_SECONDS};
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::report::Seeding;
use crate::setup::block_on;
use crate::setup::external::state_dir::TARGET;
use crate::setup::external::{IS_REPLICA, Source, replicates};
use crate::terminal::durations::seconds;
use crate::terminal::escape::clean;
use crate::terminal::output::{PROGRESS_EVERY, note};

const POLL: Duration = Duration::from_millis(100);
const WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, clap::Args)]
#[group(id = "finish_options")]
pub(super) struct Options {
    /// End the move: wait until writes have stopped, verify, add the sequences, defaults, unique and foreign keys
    /// and ON UPDATE timestamps, and stop mirroring FOR GOOD. It also finishes a mirror that is running, and can
    /// be repeated (docs/start/move-to-postgresql.md).
    #[arg(long)]
    pub finish: bool,
    /// With --finish: how long the tables must have had no write, in seconds or as a duration such as 1m.
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = seconds, requires = "finish")]
    quiet: u64,
    /// With --finish: how long to wait for that. The time of a copy does not count.
    #[arg(long, default_value_t = 600, value_name = "SECONDS", value_parser = seconds, requires = "finish")]
    wait: u64,
    /// With --finish: where to write what is left for you, such as views and triggers. Default:
    /// DATABASE-remaining.sql.
    #[arg(long, value_name = "FILE", requires = "finish")]
    sql_file: Option<PathBuf>,
}

/// Part of the target's `/v1/status`.
#[derive(Deserialize)]
struct Target {
    quiet_ms: Option<u64>,
    serving: bool,
    seeding: Option<Seeding>,
    alarms: BTreeMap<String, Coded>,
}

impl Target {
    fn read(coordinator: &CoordinatorAddress) -> anyhow::Result<Target> {
        let agents = Agents::of(coordinator.clone(), WITHIN)?;
        agents.get(agents.with_database(TARGET)?, "/v1/status")
    }

    fn quiet(&self) -> Duration {
        Duration::from_millis(self.quiet_ms.unwrap_or(0))
    }
}

pub(super) fn refused(why: &str) -> Coded {
    Coded::new(Code::POSTGRES_NOT_DETACHED, clean(&format!("the move is not finished: {why}")))
}

/// A replica is quiet while it lags, too.
pub(super) fn check_source(source: &Source) -> anyhow::Result<()> {
    block_on(async {
        let mut session = source.session().await?;
        let is_replica = replicates(&mut session).await?;
        session.close().await;
        anyhow::ensure!(!is_replica, refused(IS_REPLICA));
        Ok(())
    })
}

impl Options {
    /// `config` is the file of a mirror that runs, or is starting.
    pub fn run(&self, config: &Path) -> anyhow::Result<()> {
        let coordinator = CoordinatorAddress::of(config);
        let mut patience = Duration::from_secs(self.wait + self.quiet);
        note(format!(
            "waiting until the tables have had no write for {} s; stop your applications now",
            self.quiet
        ));
        while self.wait_until_quiet(&coordinator, &mut patience)? {
            let began = Instant::now();
            let same =
                verify::run(verify::Args::of_replica(coordinator.clone(), TARGET.to_owned()))?;
            let why = format!(
                "the copy is not proven equal to the source. {} copies a table that differs again",
                advice::command(&format!("member rebuild {TARGET} --table DATABASE.TABLE"))
            );
            anyhow::ensure!(same == ExitCode::SUCCESS, refused(&why));
            let took = began.elapsed();
            if Target::read(&coordinator)?.quiet() >= took {
                break;
            }
            let why = "the source still takes writes. Stop them, and repeat the command";
            patience = patience.checked_sub(took).ok_or_else(|| refused(why))?;
            note("the source has taken writes during the comparison; waiting again");
        }
        note("adding the sequences, defaults and keys");
        let agents = Agents::of(coordinator, standalone::WITHIN)?;
        let request = Request { wait_seconds: WAIT_SECONDS, force: false };
        self.present(&standalone::detach(&agents, agents.with_database(TARGET)?, &request)?)
    }

    pub fn present(&self, report: &Report) -> anyhow::Result<()> {
        let point = "point the application at PostgreSQL, and make the source read-only: nothing is replicated any more";
        let last = [point, STOP_MIRROR].map(str::to_owned);
        standalone::present(TARGET, report, self.sql_file.as_deref(), &last)
    }

    /// Uses up `patience`. Returns `false` if another request has detached the database.
    fn wait_until_quiet(
        &self,
        coordinator: &CoordinatorAddress,
        patience: &mut Duration,
    ) -> anyhow::Result<bool> {
        let (mut polled, mut shown) = (Instant::now(), Instant::now());
        loop {
            let (obstacle, counts) = match Target::read(coordinator) {
                Err(error) => (format!("the mirror does not answer: {error:#}"), true),
                Ok(target) => match (&target.seeding, target.alarms.get("applier")) {
                    (_, Some(alarm)) if alarm.code == Code::POSTGRES_DETACHED => return Ok(false),
                    (_, Some(Coded { code, text })) if *code != Code::POSTGRES_COPYING => (
                        format!("{text} ({code})"),
                        target.seeding.as_ref().is_none_or(|it| it.error.is_some()),
                    ),
                    (Some(_), _) | (_, Some(_)) => ("tables are being copied".to_owned(), false),
                    _ if !target.serving => ("the mirror has not connected yet".to_owned(), true),
                    _ if target.quiet().as_secs() >= self.quiet => return Ok(true),
                    _ => ("the source still takes writes".to_owned(), true),
                },
            };
            let passed = std::mem::replace(&mut polled, Instant::now()).elapsed();
            if counts {
                let late = || refused(&format!("{obstacle}. Resolve that, and repeat the command"));
                *patience = patience.checked_sub(passed).ok_or_else(late)?;
            }
            if counts && shown.elapsed() >= PROGRESS_EVERY + Duration::from_secs(self.quiet) {
                note(clean(&format!("cannot finish yet: {obstacle}")));
                shown = Instant::now();
            }
            std::thread::sleep(POLL);
        }
    }
}
