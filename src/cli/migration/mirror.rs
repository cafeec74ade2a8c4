//! `plimsoll mirror`: an embedded cluster, and a PostgreSQL replica that reads its source's log.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use plimsoll_coordinator::Status;
use plimsoll_mysql_backend::feed::matches;
use plimsoll_replication::report::phase::SEED_STOPPED;

use crate::cli::embedded::{self, Embedded, final_alarm, without_advice};
use crate::cli::inspect::seed_progress::describe;
use crate::cli::recovery::resync;
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::doctor::Verdict;
use crate::explain::{Code, Coded};
use crate::setup::external::Source;
use crate::setup::external::state_dir::{SOURCE, StateDir, TARGET};
use crate::setup::password::GivenPassword;
use crate::setup::postgres_replica::database::{Database, Tables};
use crate::setup::url::{ExternalUrl, PostgresUrl};
use crate::setup::{block_on, server_refused};
use crate::terminal::escape::clean;
use crate::terminal::failure::Usage;
use crate::terminal::output::note;

const WITHIN: Duration = Duration::from_secs(30);

/// Copy a MySQL or MariaDB database to PostgreSQL, and keep it current.
///
/// Needs no cluster, and changes nothing at the source. Each database becomes a schema. It runs until you
/// stop it, and a second run resumes (docs/start/external-source.md).
#[derive(Debug, clap::Args)]
pub struct Args {
    /// `mysql://USER@HOST:PORT/DATABASE`, with an account as for `plimsoll init --external`. Without a
    /// database, all are copied.
    #[arg(value_name = "SOURCE")]
    source: String,
    /// `postgres://USER@HOST:PORT/DATABASE`, with a role that has CREATE on the database. libpq's
    /// parameters and variables apply (docs/reference/server-urls.md).
    #[arg(value_name = "TARGET")]
    target: String,
    #[command(flatten)]
    embedded: embedded::Options,
    /// File with the password of the target's role. Default: the URL's, $PGPASSWORD, ~/.pgpass, or a prompt.
    #[arg(long, value_name = "FILE")]
    target_password_file: Option<PathBuf>,
    /// If the source has purged or lost transactions, copy the tables again in place.
    #[arg(long)]
    resync: bool,
    /// End with status 0 once the tables are copied, and the target has everything that the source had
    /// committed at the start.
    #[arg(long, value_enum, value_name = "WHEN")]
    until: Option<embedded::Until>,
    #[command(flatten)]
    tables: Tables,
    /// Accept an entry of --include or --exclude that matches no table yet, instead of refusing to start.
    #[arg(long)]
    allow_missing: bool,
}

pub fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    let url = ExternalUrl::parse(&args.source).map_err(|why| Usage(format!("SOURCE: {why}")))?;
    if !PostgresUrl::is_meant(&args.target) {
        return Err(Usage("TARGET: the URL must start with postgres://".to_owned()).into());
    }
    let to = PostgresUrl::parse(&args.target).map_err(|why| Usage(format!("TARGET: {why}")))?;
    let is_narrowed = url.bound(&mut args.tables.include).map_err(Usage)?;
    let entries = [args.tables.include.clone(), args.tables.exclude.clone()].concat();
    if args.tables.include.is_empty() {
        args.tables.include.extend(url.tables());
    }
    let source = block_on(Source::inspect(&url, args.embedded.password_file.as_deref()))?;
    if !source.missing_settings.is_empty() {
        let settings = source.missing_settings.join("; ");
        let text = format!(
            "PostgreSQL needs full rows in the binlog: have the source's administrator run `{settings}`"
        );
        return Err(server_refused(text).into());
    }
    source.warn(Verdict::Warning);
    let password = GivenPassword {
        file: args.target_password_file.as_deref(),
        flag: "--target-password-file",
        variable: "PGPASSWORD",
    };
    let target = block_on(Database::inspect(&to, &args.tables, &password))?;
    let (database, prefix) = (url.database.unwrap_or_default(), &target.config.schema_prefix);
    let job = format!(
        "{}\n{database}\n{}:{}\n{}\n{prefix}",
        source.address, to.login.host, to.login.port, to.database
    );
    let path = args
        .embedded
        .state_dir
        .take()
        .map_or_else(|| StateDir::default_path("mirror", &job), Ok)?;
    let mut state = StateDir::open(&path)?;
    state.has_narrowed_filter = is_narrowed;
    if state.is_new() && target.owner.is_some() {
        return Err(server_refused(clean(&format!(
            "database {} is already the target of another mirror or cluster: pass its --state-dir, or a \
             --schema-prefix, or name another database",
            to.database
        )))
        .into());
    }
    // A table that is dropped later does not stop the mirror.
    let accepted = state.mirror_filters()?;
    let mut added = entries.iter().filter(|entry| !args.allow_missing && !accepted.contains(entry));
    if let Some(first) = added.next() {
        let tables = block_on(source.tables())?;
        [first].into_iter().chain(added).try_for_each(|entry| refuse_unmatched(entry, &tables))?;
    }
    if target.owner.is_some() {
        block_on(target.check_filters())?;
    }
    let config = state.configure(&source, Some(&target))?;
    note(format!("mirroring {}; the state is in {}", source.description, state.path.display()));
    let mut mirror = Mirror { may_resync: args.resync, has_resynced: false, phase: String::new() };
    let past_gap = "pass --resync, which copies the tables again in place".to_owned();
    Embedded::start(state, config, past_gap)?
        .with_metrics(&args.embedded)?
        .until(args.until)?
        .watch(|cluster, status| mirror.on_status(cluster, status))?;
    Ok(ExitCode::SUCCESS)
}

/// `tables` has `database.table` for each table, and `database.` for each database.
fn refuse_unmatched(entry: &str, tables: &[String]) -> Result<(), Coded> {
    if tables.iter().any(|table| matches(entry, table)) {
        return Ok(());
    }
    let similar = tables.iter().find(|table| matches(&entry.to_lowercase(), &table.to_lowercase()));
    let hint = similar.map(|table| format!(" (names are case-sensitive; there is {table})"));
    let text = format!(
        "the table filter {entry} matches no table{}. Correct it, or pass --allow-missing",
        hint.unwrap_or_default()
    );
    Err(Coded::new(Code::FEED_FILTER, clean(&text)))
}

struct Mirror {
    may_resync: bool,
    /// The source's agent has not acted on the request yet.
    has_resynced: bool,
    /// The last one shown.
    phase: String,
}

impl Mirror {
    fn on_status(&mut self, cluster: &mut Embedded, status: &Status) -> anyhow::Result<()> {
        let member = |name| status.members.iter().find(|one| one.name == name && one.live);
        let (Some(source), Some(target)) = (member(SOURCE), member(TARGET)) else { return Ok(()) };
        let gap = resync::cause(source);
        self.has_resynced &= gap.is_some();
        if let Some(alarm) = gap.filter(|_| self.may_resync && !self.has_resynced) {
            let agents = Agents::of(CoordinatorAddress::of(cluster.state.config_file()), WITHIN)?;
            // The alarm may have just ended. Otherwise the next status brings it again.
            self.has_resynced = agents.post::<()>(source, resync::PATH, &()).is_ok();
            if self.has_resynced {
                note(format!("copying again, because {} ({})", without_advice(alarm), alarm.code));
            }
        } else if let Some(alarm) = final_alarm(source).filter(|_| !self.may_resync) {
            return Err(cluster.failure(&alarm));
        }
        let (phase, line) = match (&target.seeding, &target.position) {
            (Some(seeding), _) => match &seeding.error {
                Some(error) if seeding.phase == SEED_STOPPED => return Err(error.clone().into()),
                // The source's agent is still starting.
                Some(error)
                    if error.code == Code::SEED_INTERRUPTED && source.position.is_none() =>
                {
                    return Ok(());
                }
                Some(error) => {
                    (error.text.as_str(), format!("warning: {} ({})", error.text, error.code))
                }
                None => (seeding.phase.as_str(), format!("copy: {}", describe(seeding))),
            },
            (None, Some(position)) if target.serving && gap.is_none() => {
                ("applying", format!("applying changes, now at {position}"))
            }
            _ => return Ok(()),
        };
        if phase == self.phase {
            cluster.progress(line);
        } else {
            phase.clone_into(&mut self.phase);
            cluster.show(line);
        }
        Ok(())
    }
}
