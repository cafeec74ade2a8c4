//! `plimsoll mirror`: an embedded cluster, and a PostgreSQL replica that reads its source's log.

mod columns;
mod finish;
mod from;
mod types;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::{MemberStatus, Status};
use plimsoll_mysql_backend::feed::binlog_start::BinlogStart;
use plimsoll_mysql_backend::feed::matches;
use plimsoll_mysql_to_postgres::advice;
use plimsoll_mysql_to_postgres::detach::MASKED;
use plimsoll_node::config::{Config, PostgresConfig};
use plimsoll_replication::report::phase::SEED_STOPPED;

use crate::cli::embedded::{self, Embedded, final_alarm, without_advice};
use crate::cli::filters::Filters;
use crate::cli::inspect::seed_progress::describe;
use crate::cli::recovery::resync;
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::doctor::Verdict;
use crate::explain::{Code, Coded};
use crate::setup::external::Source;
use crate::setup::external::state_dir::{Remembered, SOURCE, StateDir, TARGET};
use crate::setup::host::files::Layout;
use crate::setup::password::GivenPassword;
use crate::setup::postgres_replica::database::{Database, Tables};
use crate::setup::url::{ExternalUrl, PostgresUrl};
use crate::setup::{block_on, host_refused, server_refused};
use crate::terminal::escape::clean;
use crate::terminal::failure::Usage;
use crate::terminal::output::{PROGRESS_EVERY, note};

const WITHIN: Duration = Duration::from_secs(30);
/// The alarms with which some or all tables do not follow the source.
const OBSTACLES: [Code; 6] = [
    Code::POSTGRES_UNAVAILABLE,
    Code::POSTGRES_VALUE,
    Code::POSTGRES_DIVERGED,
    Code::POSTGRES_BLOCKED,
    Code::POSTGRES_REFUSED,
    Code::POSTGRES_DETACHED,
];

/// Copy a MySQL or MariaDB database to PostgreSQL, and keep it current.
///
/// Needs no cluster, and changes nothing at the source. Each database becomes a schema. It runs until you
/// stop it, and a second run resumes (docs/start/external-source.md). `plimsoll status` and `plimsoll verify` take
/// the file plimsoll.toml in its state directory as --config. --finish makes the copy standalone.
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
    #[arg(long, value_enum, value_name = "WHEN", conflicts_with = "finish")]
    until: Option<embedded::Until>,
    /// After the loss of the state directory: go on with the existing copy after this GTID set or FILE:POS,
    /// without copying again. It must be where the copy ends, which a run without this option prints.
    #[arg(long, value_name = "GTIDS|FILE:POS", value_parser = from::parse)]
    from: Option<BinlogStart>,
    #[command(flatten)]
    filters: Filters,
    /// Begin each schema's name with this, such as eu_, so that several mirrors can share the database.
    #[arg(long, value_name = "TEXT", value_parser = PostgresConfig::prefix)]
    schema_prefix: Option<String>,
    #[command(flatten)]
    types: types::Options,
    #[command(flatten)]
    finish: finish::Options,
}

pub fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    let url = ExternalUrl::parse(&args.source).map_err(|why| Usage(format!("SOURCE: {why}")))?;
    if !PostgresUrl::is_meant(&args.target) {
        return Err(Usage("TARGET: the URL must start with postgres://".to_owned()).into());
    }
    let to = PostgresUrl::parse(&args.target).map_err(|why| Usage(format!("TARGET: {why}")))?;
    let (masks, has_tables) = (args.filters.read_key()?, !args.filters.tables.is_empty());
    anyhow::ensure!(masks.is_empty() || !args.finish.finish, finish::refused(MASKED));
    let is_narrowed = args.filters.bound(&url, None)?;
    let (include, exclude) = (args.filters.tables.clone(), args.filters.exclude_tables.clone());
    let entries = [if has_tables { &include[..] } else { &[] }, &exclude].concat();
    let tables = Tables { include, exclude, schema_prefix: args.schema_prefix.clone() };
    let password = GivenPassword {
        file: args.target_password_file.as_deref(),
        flag: "--target-password-file",
        variable: "PGPASSWORD",
    };
    // Once the move is finished, the source may be gone.
    let early =
        args.finish.finish.then(|| block_on(Database::inspect_or_report(&to, &tables, &password)));
    let early = match early.transpose()?.transpose() {
        Ok(target) => target,
        Err(report) => return args.finish.present(&report).map(|()| ExitCode::SUCCESS),
    };
    let source = inspect_source(&url, &args)?;
    let path = state_path(&args, (&url, &source), &to)?;
    let config_file = Layout::in_directory(&path).config;
    advice::for_mirror(&config_file);
    let mut target =
        early.map_or_else(|| block_on(Database::inspect(&to, &tables, &password)), Ok)?;
    let remembered = Remembered::read(&path)?;
    let state = (!args.finish.finish || !remembered.is_running)
        .then(|| StateDir::open(&path))
        .transpose()?;
    target.config.masked = args.filters.masked.clone();
    check_tables(&args, &entries, &source, &remembered)?;
    let copy = block_on(target.existing_copy())?;
    if let Some(state) = &state {
        from::apply(args.from.as_ref(), (state, &source), (&mut target, &copy))?;
    }
    block_on(columns::check(&args.filters, &masks, (&source, &target.config), &copy))?;
    let choice = (target.owner.is_none(), args.filters.allow_missing);
    let has_open_types =
        block_on(args.types.settle(&mut target.config, (&source, &remembered), choice))?;
    let Some(mut state) = state else {
        refuse_other_settings(&target.config, &remembered, &path)?;
        return args.finish.run(&config_file).map(|()| ExitCode::SUCCESS);
    };
    state.has_narrowed_filter = is_narrowed;
    let config = from::start_there(state.configure(&source, Some(&target))?, &target.config);
    state.set_types_open(has_open_types)?;
    follow(args, state, config, (&source, config_file))
}

/// Runs until it is stopped, or `--until` or `--finish` end it.
fn follow(
    args: Args,
    state: StateDir,
    config: Config,
    (source, config_file): (&Source, PathBuf),
) -> anyhow::Result<ExitCode> {
    note(format!("mirroring {}; the state is in {}", source.description, state.path.display()));
    note(format!("check it with {} and {}", advice::command("status"), advice::command("verify")));
    let mut mirror =
        Mirror { may_resync: args.resync, must_end: args.until.is_some(), ..Mirror::default() };
    let past_gap = "pass --resync, which copies the tables again in place".to_owned();
    let cluster = Embedded::start(state, config, past_gap)?;
    let cluster = cluster.with_metrics(&args.embedded)?.until(args.until)?;
    if args.finish.finish {
        let (finish, end) = (args.finish, cluster.end.clone());
        std::thread::spawn(move || drop(end.send(finish.run(&config_file))));
    }
    cluster.watch(|cluster, status| mirror.on_status(cluster, status))?;
    Ok(ExitCode::SUCCESS)
}

fn inspect_source(url: &ExternalUrl, args: &Args) -> anyhow::Result<Source> {
    let source = block_on(Source::inspect(url, args.embedded.password_file.as_deref()))?;
    if !source.missing_settings.is_empty() {
        let settings = source.missing_settings.join("; ");
        let text = format!(
            "PostgreSQL needs full rows in the binlog: have the source's administrator run `{settings}`"
        );
        return Err(server_refused(text).into());
    }
    source.warn(Verdict::Warning);
    if args.finish.finish {
        finish::check_source(&source)?;
    }
    Ok(source)
}

fn state_path(
    args: &Args,
    (url, source): (&ExternalUrl, &Source),
    to: &PostgresUrl,
) -> anyhow::Result<PathBuf> {
    let [database, prefix] =
        [&url.database, &args.schema_prefix].map(|it| it.as_deref().unwrap_or_default());
    let job = format!(
        "{}\n{database}\n{}:{}\n{}\n{prefix}",
        source.address, to.login.host, to.login.port, to.database
    );
    let path = args.embedded.state_dir.clone();
    Ok(std::path::absolute(path.map_or_else(|| StateDir::default_path("mirror", &job), Ok)?)?)
}

/// `entries` are those of the command line.
fn check_tables(
    args: &Args,
    entries: &[String],
    source: &Source,
    remembered: &Remembered,
) -> anyhow::Result<()> {
    // A table that is dropped later does not stop the mirror.
    let accepted = remembered.target.as_ref().map(|it| [&it.include[..], &it.exclude].concat());
    let accepted = accepted.unwrap_or_default();
    let mut added =
        entries.iter().filter(|entry| !args.filters.allow_missing && !accepted.contains(entry));
    if let Some(first) = added.next() {
        let tables = block_on(source.tables())?;
        [first].into_iter().chain(added).try_for_each(|entry| refuse_unmatched(entry, &tables))?;
    }
    Ok(())
}

/// A mirror that runs is finished as it is, so the command must describe it.
fn refuse_other_settings(
    wanted: &PostgresConfig,
    remembered: &Remembered,
    path: &Path,
) -> Result<(), Coded> {
    let is_same = remembered.target.as_ref().is_some_and(|running| {
        let (own, theirs) = (&wanted.connection, &running.connection);
        (&own.host, own.port) == (&theirs.host, theirs.port)
            && *running == PostgresConfig { connection: theirs.clone(), ..wanted.clone() }
    });
    let text = format!(
        "the mirror that runs in {} has another target, other filters or other types than this command would give \
         it. Pass the same options, or stop that mirror and repeat this command",
        path.display()
    );
    if is_same { Ok(()) } else { Err(host_refused(text)) }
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

#[derive(Default)]
struct Mirror {
    may_resync: bool,
    /// It has `--until`.
    must_end: bool,
    /// The source's agent has not acted on the request yet.
    has_resynced: bool,
    /// The last one shown.
    phase: String,
    /// Since when the target has had one of the [`OBSTACLES`], and when that was last shown.
    failing: Option<(Instant, Instant)>,
}

impl Mirror {
    /// Returns whether the target has one of the [`OBSTACLES`]. [`Embedded`] shows its beginning and its end.
    ///
    /// # Errors
    /// The run must end, and the obstacle lasts until a person acts.
    fn repeat_obstacle(&mut self, target: &MemberStatus) -> Result<bool, Coded> {
        let obstacle = target.alarms.iter().find(|alarm| OBSTACLES.contains(&alarm.code));
        let Some(Coded { code, text }) = obstacle else {
            self.failing = None;
            return Ok(false);
        };
        let (since, shown) = self.failing.get_or_insert((Instant::now(), Instant::now()));
        if shown.elapsed() >= PROGRESS_EVERY {
            let is_copying = target.seeding.as_ref().is_some_and(|it| it.error.is_none());
            if self.must_end && !is_copying && *code != Code::POSTGRES_UNAVAILABLE {
                return Err(Coded::new(*code, text));
            }
            *shown = Instant::now();
            let seconds = since.elapsed().as_secs();
            note(format!("warning: for {seconds} s now: {text} ({code})"));
        }
        Ok(true)
    }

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
        let is_stopped = target.seeding.as_ref().is_some_and(|it| it.phase == SEED_STOPPED);
        if self.repeat_obstacle(target)? && !is_stopped {
            // Each new attempt would otherwise print its phases.
            if let Some(seeding) = target.seeding.as_ref().filter(|it| it.error.is_none()) {
                cluster.progress(format!("copy: {}", describe(seeding)));
            }
            self.phase.clear();
            return Ok(());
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
