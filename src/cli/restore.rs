//! `plimsoll restore`: point-in-time recovery of a stand-alone server.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use plimsoll_mysql_backend::restore::{
    Finished, History, LogDirectory, Plan, Point, Restore, Target,
};
use plimsoll_node::explain::MysqlOnly;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use wal::ClusterId;

use super::backup_position::BackupPosition;
use super::failure::Usage;
use super::log::archive::{only_one, place, runtime};
use super::output::say;
use super::setup::login::{self, Admin};
use super::setup::url::ServerUrl;
use super::{default_config, log, role};
use crate::archive::Archive;
use crate::config::{AgentPart, ConfigFile, ServerConfig, TlsMode};
use crate::explain::{Code, Coded};

/// Replay the log or the archive onto a restored backup, up to a point in time.
///
/// The server must be stand-alone, and the cluster need not run. Only committed transactions are
/// applied. After an interruption, the same command continues. Without --backup, --clone or --at,
/// the replay starts at the server's plimsoll.checkpoint, as in a backup of a replica.
///
/// A POINT is a time (2026-11-21T12:00:00Z; UTC unless it has a zone), one GTID, a token,
/// lsn:NUMBER, or `end`. `plimsoll log find DIR --statement 'drop table'` shows a statement's GTID.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target").required(true))]
pub struct Args {
    /// The server with the restored backup: mysql://USER@HOST:PORT, or
    /// mysql://USER@localhost?socket=PATH.
    #[arg(long, value_name = "URL")]
    server: String,
    /// File with the account's password. Default: $PLIMSOLL_PASSWORD, or a prompt.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use TLS, and verify the server's certificate against this CA.
    #[arg(long, value_name = "FILE")]
    server_ca: Option<PathBuf>,
    #[command(flatten)]
    position: BackupPosition,
    /// Apply everything up to and including this point.
    #[arg(long, value_name = "POINT", group = "target")]
    until: Option<Point>,
    /// Apply everything before this point, and not the transaction at it.
    #[arg(long, value_name = "POINT", group = "target")]
    before: Option<Point>,
    /// A member's log directory, a copy of one, or the result of `plimsoll log fetch`.
    #[arg(long, value_name = "DIR")]
    log: Option<PathBuf>,
    /// The archive: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIR.
    /// With --log, it provides the records that are older than that directory.
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// An agent's configuration file, for its log directory, archive and storage credentials.
    /// Default without --log and --archive: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The ID of the cluster. Needed if the archive holds several and there is no log directory.
    #[arg(long, value_name = "ID")]
    cluster: Option<ClusterId>,
    /// Where to keep the records from the archive during the replay. Default: $TMPDIR, or /tmp.
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Also apply the last records of a crashed member's log, which the quorum may not have
    /// committed.
    #[arg(long)]
    assume_committed: bool,
    /// Check everything and print what would be applied, without changing the server.
    #[arg(long)]
    dry_run: bool,
}

/// Runs the subcommand.
///
/// # Errors
/// The server or the target is refused, the log is unreadable, or a transaction cannot be applied.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let point = args.until.clone().or(args.before.clone()).context("pass --until or --before")?;
    let target = Target { point, inclusive: args.until.is_some() };
    let runtime = runtime()?;
    let _entered = runtime.enter();
    // Before the login, which would fail with a less helpful error.
    let is_wal = |dir: &PathBuf| log::open(dir).is_ok_and(|log| wal::postgres::holds_wal(&log));
    let is_postgres = matches!(args.server.split_once("://"), Some(("postgres" | "postgresql", _)));
    if is_postgres || args.log.as_ref().is_some_and(is_wal) {
        return Err(MysqlOnly::Restore.refusal().into());
    }
    let server = runtime.block_on(Box::pin(log_in(&args)))?;
    let origin = args.position.origin()?;
    let history = history(&args, &runtime)?;
    let temporary = args.temp_dir.unwrap_or_else(std::env::temp_dir);
    let restore =
        Restore::prepare(runtime.handle(), server, origin, (&history, &temporary), &target)?;
    describe(&restore)?;
    if args.dry_run {
        say("dry run: the server was not changed")?;
        return Ok(ExitCode::SUCCESS);
    }
    let (start, last) = (restore.start.get(), restore.plan.last.clone());
    let bar = record_bar(last.as_ref().map_or(0, |last| last.lsn.get() - start));
    let stop = CancellationToken::new();
    role::cancel_on_signal(stop.clone())?;
    let progress = |lsn: wal::Lsn| bar.set_position(lsn.get().saturating_sub(start));
    let finished = runtime.block_on(Box::pin(restore.run(stop, progress)));
    bar.finish_and_clear();
    let unfinished = "the restore is not finished, and the server stays read-only; the same command \
                      continues it";
    let Some(Finished { read_only }) = finished.context(unfinished)? else {
        return Err(Coded::new(Code::STOPPING, format!("interrupted: {unfinished}")).into());
    };
    match last {
        Some(last) => say(format!("restored: the last applied transaction is at {last}"))?,
        None => say(format!("restored: the server was already at the target, LSN {start}"))?,
    }
    say(match read_only {
        true => "the server is read-only, as it was before; `SET GLOBAL read_only=0` changes that",
        false => "the server is writable",
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Tests the login, which may prompt for the password.
async fn log_in(args: &Args) -> anyhow::Result<ServerConfig> {
    // Not parsed by clap, whose errors would quote a password in the URL.
    let url = ServerUrl::parse(&args.server).map_err(|why| Usage(format!("--server: {why}")))?;
    let tls = args.server_ca.clone().map_or(TlsMode::Disabled, |ca| TlsMode::VerifyCa { ca });
    let config = ServerConfig { tls, ..login::any_host(&url)? };
    let Admin { session, config } = Admin::log_in_at(config, args.password_file.as_deref()).await?;
    session.close().await;
    Ok(config)
}

fn history(args: &Args, runtime: &Runtime) -> anyhow::Result<History> {
    let file = match &args.config {
        None if args.log.is_none() && args.archive.is_none() => {
            Some(default_config::existing("--log DIR, --archive URL or --config FILE")?)
        }
        file => file.clone(),
    };
    let agent =
        file.map(|file| ConfigFile::read(&file)?.agent(&[AgentPart::Archive])).transpose()?;
    let configured = agent.as_ref().and_then(|agent| agent.archive.as_ref());
    let has_archive = args.archive.is_some() || configured.is_some();
    let archive = has_archive.then(|| place(args.archive.as_deref(), configured)).transpose()?;
    let own =
        agent.as_ref().map(|agent| agent.log_dir()).filter(|dir| !has_archive || dir.exists());
    let reader = args.log.clone().or(own).map(|dir| log::open(&dir)).transpose()?;
    let cluster = match (&reader, args.cluster) {
        (Some(reader), Some(cluster)) if reader.cluster() != cluster => {
            let text = format!("the log is of cluster {}, not {cluster}", reader.cluster());
            return Err(Coded::new(Code::OTHER_CLUSTER, text).into());
        }
        (Some(reader), _) => reader.cluster(),
        (None, Some(cluster)) => cluster,
        (None, None) => only_one(runtime, archive.as_ref().context("pass --log or --archive")?)?,
    };
    Ok(History {
        cluster,
        log: reader.map(|reader| LogDirectory::new(reader, args.assume_committed)),
        archive: archive.map(|config| Archive::new(&config, cluster)),
    })
}

fn describe(restore: &Restore) -> std::io::Result<()> {
    let Plan { transactions, last, next, next_in_doubt, .. } = &restore.plan;
    let earlier = if restore.continues() { ", where an earlier restore ended" } else { "" };
    say(format!("the server is at LSN {}{earlier}", restore.start))?;
    if let Some(last) = last {
        say(format!("transactions to apply: {transactions}, the last at {last}"))?;
    }
    let Some((next, statement)) = next else { return Ok(()) };
    let statement = statement.as_ref().map(|text| format!(": {text}")).unwrap_or_default();
    let doubt =
        if *next_in_doubt { " (not known to be committed; see --assume-committed)" } else { "" };
    say(format!("stopping before {next}{doubt}{statement}"))
}

/// A bar that counts applied records. It is shown only on a terminal, and cleared when it is dropped.
pub(super) fn record_bar(records: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("[{bar:24}] {pos} of {len} records, {eta} left");
    let style = style.expect("the template is valid").progress_chars("#.");
    ProgressBar::new(records).with_style(style).with_finish(ProgressFinish::AndClear)
}
