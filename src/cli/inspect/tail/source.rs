//! `plimsoll tail --source`: the feed of the agent in this process.

use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_mysql_backend::schema;
use plimsoll_node::token::Token;
use wal::{LogReader, Lsn};

use super::agents::Agent;
use super::destination::Destination;
use super::full_disk::FullDisk;
use super::script::Script;
use super::{Args, WITHIN, cascades, from, stdout};
use crate::cli::embedded::{Embedded, final_alarm};
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::cluster::ConsumerName;
use crate::doctor::Verdict;
use crate::explain::{Code, Coded};
use crate::setup::block_on;
use crate::setup::external::Source;
use crate::setup::external::state_dir::StateDir;
use crate::setup::url::ExternalUrl;
use crate::terminal::failure::Usage;
use crate::terminal::output::note;

/// After this, the feed starts at the beginning of the log.
const DEFINITIONS_WAIT: Duration = Duration::from_secs(30);
/// The follower notices a closed output at its next progress line. There are none while heartbeats pause on a full disk.
const CLOSED_MAX: Duration = Duration::from_secs(7);

#[derive(serde::Deserialize)]
struct AgentStatus {
    /// The last record that a feed gets.
    visible: Option<u64>,
}

/// The `--from` of a first run. There is none until the log has the table definitions. The columns and foreign keys of
/// earlier rows would be unknown if DDL came in between.
fn first_position(log: &Path) -> Result<Option<String>, wal::Error> {
    let log = LogReader::open(log)?;
    let Some(end) = log.written().filter(|_| log.first_lsn() == Some(Lsn::FIRST)) else {
        return Ok(Some("earliest".to_owned()));
    };
    let mut cursor = log.cursor(Lsn::FIRST)?;
    while let Some(frame) = cursor.next_frame(end.lsn)? {
        let records = frame.records_without_chunks()?;
        let mut exports = records.iter().filter_map(|record| schema::from_record(&record.body));
        if let Some(export) = exports.find(|it| it.tables.iter().all(|table| !table.changing)) {
            let timestamp = export.timestamp;
            let (cluster, epoch) = (log.cluster(), frame.header().epoch);
            return Ok(Some(Token { cluster, epoch, timestamp }.to_string()));
        }
    }
    Ok(None)
}

/// Adds the ways to another position, if the stored one does not fit the options.
fn with_state_dir(mut error: anyhow::Error, path: &Path) -> anyhow::Error {
    if let Some(Coded { code: Code::CONSUMER_OPTIONS, text }) = error.downcast_mut() {
        *text += &format!(
            ". For a separate feed, pass another --state-dir. To give this one up and start anew, delete {}",
            path.display()
        );
    }
    error
}

/// Fills in the consumer and its start. Returns whether a new one starts with the next change.
fn choose_start(args: &mut Args, is_sql: bool) -> anyhow::Result<bool> {
    if !is_sql && args.consumer.is_none() {
        args.consumer = Some(ConsumerName::new("tail")?);
    }
    let starts_now = args.from.is_none() && !args.snapshot;
    if starts_now {
        if is_sql {
            return Err(Usage("--format sql needs --from or --snapshot".to_owned()).into());
        }
        // The log begins with the first run.
        args.from_if_new = Some("earliest".to_owned());
    }
    Ok(starts_now)
}

/// Prints the greeting, unless a first run must read its cascade index before it starts with the next change.
fn in_directory(mut args: Args, path: &Path, greeting: String, is_first: bool) -> Args {
    args.embedded.state_dir = Some(path.to_owned());
    match is_first && cascades::is_strict(&args) {
        true => args.greeting = Some(greeting),
        false => note(greeting),
    }
    args
}

/// `open_at`: when standard output was last seen open.
fn check_output(open_at: &mut Instant) -> std::io::Result<()> {
    match stdout::check_open() {
        Ok(()) => *open_at = Instant::now(),
        Err(error) if open_at.elapsed() > CLOSED_MAX => return Err(error),
        Err(_) => {}
    }
    Ok(())
}

pub(super) fn run(
    url: &str,
    mut args: Args,
    script: Option<Script>,
    destination: Option<Destination>,
) -> anyhow::Result<ExitCode> {
    let url = ExternalUrl::parse(url).map_err(|why| Usage(format!("--source: {why}")))?;
    let is_narrowed = args.content.filters.bound(&url, args.snapshot_tables.as_mut())?;
    let starts_now = choose_start(&mut args, script.is_some())?;
    let source = block_on(Source::inspect(&url, args.embedded.password_file.as_deref()))?;
    source.warn(Verdict::Warning);
    let job = format!("{}\n{}", source.address, url.database.unwrap_or_default());
    let path =
        args.embedded.state_dir.clone().map_or_else(|| StateDir::default_path("tail", &job), Ok)?;
    let mut state = StateDir::open(&path)?;
    (state.keeps_passwords, state.has_narrowed_filter) = (script.is_some(), is_narrowed);
    // An earlier run may have ended before it had a position.
    let has_log = LogReader::open(&state.log_dir()).is_ok_and(|log| log.written().is_some());
    let verb = if has_log { "resuming" } else { "following" };
    let mut config = state.configure(&source, None)?;
    let has_backlog = from::apply(&mut args, (&state, &source), &mut config)?;
    // The agent holds a snapshot or a backlog back by itself.
    let needs_definitions = !has_backlog && (starts_now || state.is_new() && !args.snapshot);
    let (flushed, options) = (args.flushed.clone(), args.embedded.clone());
    let past_gap = format!("delete {}, and pass --snapshot", state.path.display());
    let (log, waits_until) = (state.log_dir(), Instant::now() + DEFINITIONS_WAIT);
    let mut open_at = destination.is_none().then(Instant::now);
    let (mut full_disk, output) = FullDisk::new(&state.path, &mut args, script, destination)?;
    let mut feed = Some((output, args));
    Embedded::start(state, config, past_gap)?.with_metrics(&options)?.watch(|cluster, status| {
        open_at.iter_mut().try_for_each(check_output)?;
        let Some(member) = status.members.first().filter(|member| member.live) else {
            return Ok(());
        };
        let mut is_ready = status.commit_lsn.is_some();
        if let Some((_, args)) = feed.as_mut().filter(|_| is_ready && needs_definitions) {
            match first_position(&log) {
                Ok(Some(start)) => args.from_if_new = starts_now.then_some(start),
                _ if Instant::now() < waits_until => is_ready = false,
                found => note(format!(
                    "warning: the table definitions are not known yet ({}). If this feed stops at DDL, delete its state directory, and start it with --snapshot while no DDL runs",
                    found.err().map_or("they keep changing".to_owned(), |error| error.to_string())
                )),
            }
        }
        if let Some(feeds) = cluster.feeds.get().cloned()
            && let Some((output, args)) = feed.take_if(|_| is_ready)
        {
            let (end, path) = (cluster.end.clone(), cluster.state.path.clone());
            let text = format!("{verb} {}; the state is in {}", source.description, path.display());
            let args = in_directory(args, &path, text, starts_now && !has_log);
            let follow = move || {
                let ended = output.follow(vec![Agent::Own(Box::new(feeds))], args);
                end.send(ended.map_err(|error| with_state_dir(error, &path)))
            };
            std::thread::Builder::new().spawn(follow).context("cannot start a thread")?;
        }
        full_disk.watch(member, cluster.feeds.get());
        if let Some(position) = &member.position {
            cluster.progress(format!("read up to {position}"));
        }
        let Some(alarm) = final_alarm(member) else { return Ok(()) };
        let agents = Agents::of(CoordinatorAddress::of(cluster.state.config_file()), WITHIN)?;
        let AgentStatus { visible } = agents.get(member, "/v1/status")?;
        let is_printed = feed.is_some() || flushed.load(Ordering::Relaxed) >= visible.unwrap_or(0);
        if is_printed { Err(cluster.failure(&alarm)) } else { Ok(()) }
    })?;
    Ok(ExitCode::SUCCESS)
}
