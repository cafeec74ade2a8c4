//! A cluster inside the process of `plimsoll tail --source` or `plimsoll mirror`.
//!
//! It ends with the process. That is safe at any moment: an external source has nothing to undo, and the rest recovers as
//! after a crash.

mod lag;
mod metrics;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_agent::OwnFeeds;
use plimsoll_coordinator::{MemberStatus, Status};
use plimsoll_mysql::capture_filter::UNCHECKED_FILE;
use plimsoll_node::config::Config;
use plimsoll_node::cut::Cut;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use wal::{Lsn, Timestamp};

use crate::cli::progress::{Origin, Progress};
use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::renewal::Renewals;
use crate::setup::external::state_dir::{StateDir, TARGET};
use crate::setup::invitations::service::JoinableCoordinator;
use crate::terminal::escape::clean;
use crate::terminal::logging::start_log;
use crate::terminal::output::{PROGRESS_EVERY, note};

/// The polling interval until capture has started.
const STARTING_POLL: Duration = Duration::from_millis(20);
const POLL: Duration = Duration::from_millis(200);
/// An alarm that passes sooner is not shown.
const ALARM_AFTER: Duration = Duration::from_secs(2);
/// After these, the source can never send the log's next transaction. Another server may still catch up.
const FINAL: [Code; 3] = [Code::BINLOG_PURGED, Code::BINLOG_POSITION, Code::LOST_ITS_TAIL];
/// These name tables, so another text is news.
const OF_TABLES: [Code; 2] = [Code::POSTGRES_DIVERGED, Code::POSTGRES_VALUE];
/// A full disk causes these too. They are about a cluster's quorum.
const OF_FULL_DISK: [Code; 2] = [Code::OWN_LOG_ASIDE, Code::QUORUM_LACKS];

/// The options that both commands share.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "embedded_options")]
pub(super) struct Options {
    /// File with the password of the source's account. Default: $PLIMSOLL_PASSWORD, or a prompt.
    #[arg(long, value_name = "FILE", requires = "source")]
    pub password_file: Option<PathBuf>,
    /// Directory for the log and the position, from which the command resumes. Default: one for each
    /// URL, in ~/.local/state/plimsoll. For `tail` in a cluster, it has only the cascade index.
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Serve the lag and lasting errors at /metrics, for Prometheus, and a health check at /healthz. They
    /// need no token.
    #[arg(long, value_name = "HOST:PORT", requires = "source", value_parser = address)]
    pub metrics: Option<String>,
    #[arg(skip)]
    pub progress: Progress,
}

fn address(text: &str) -> Result<String, String> {
    let expected = || "expected HOST:PORT, such as 127.0.0.1:9187".to_owned();
    plimsoll_node::address::split(text).map(|_| text.to_owned()).ok_or_else(expected)
}

/// When a run ends by itself.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Until {
    /// Once it has caught up with the source as of its start.
    Now,
}

pub(super) struct Embedded {
    pub state: StateDir,
    /// Advice to the user about a gap.
    past_gap: String,
    api: Api,
    /// Set once the agent has started.
    pub feeds: Arc<OnceLock<OwnFeeds>>,
    /// Sending a result ends the command.
    pub end: Sender<anyhow::Result<()>>,
    ended: Receiver<anyhow::Result<()>>,
    /// The current alarms, each with the time since which it has not been shown.
    alarms: Vec<(Coded, Option<Instant>)>,
    /// The tables whose unchecked writes have been shown.
    unchecked: BTreeSet<String>,
    progress: (String, Instant),
    is_capturing: bool,
    /// Once it is set, the command ends when the target has applied this record.
    goal: Arc<OnceLock<Lsn>>,
    delivered: Progress,
    runtime: Handle,
}

impl Embedded {
    pub fn start(state: StateDir, config: Config, past_gap: String) -> anyhow::Result<Embedded> {
        if std::env::var_os("PLIMSOLL_LOG").is_some() {
            start_log(false)?;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        // Dropping it would wait for the roles.
        let runtime = Box::leak(Box::new(runtime.context("cannot start the runtime")?));
        let ((end, ended), stop) = (channel(), CancellationToken::new);
        if let Some(config) = config.coordinator {
            let (coordinator, end) =
                (runtime.block_on(Box::pin(JoinableCoordinator::bind(config)))?, end.clone());
            runtime.spawn(async move {
                end.send(Box::pin(coordinator.run(Renewals::never(), stop())).await)
            });
        }
        let feeds = Arc::default();
        if let Some(config) = config.agent {
            let (end, feeds) = (end.clone(), Arc::clone(&feeds));
            runtime.spawn(async move {
                end.send(
                    plimsoll_agent::run_with_feeds(config, Renewals::never(), stop(), feeds).await,
                )
            });
        }
        let api = Api::new(CoordinatorAddress::of(state.config_file()))?;
        let progress = (String::new(), Instant::now());
        Ok(Embedded {
            state,
            past_gap,
            api,
            feeds,
            end,
            ended,
            alarms: Vec::new(),
            unchecked: BTreeSet::new(),
            progress,
            is_capturing: false,
            goal: Arc::default(),
            delivered: Progress::default(),
            runtime: runtime.handle().clone(),
        })
    }

    /// Serves `--metrics`, if it is among the options.
    pub fn with_metrics(self, options: &Options) -> anyhow::Result<Embedded> {
        let delivered = options.progress.clone();
        if let Some(address) = &options.metrics {
            metrics::serve(&self.runtime, address, Arc::clone(&self.feeds), delivered.clone())?;
        }
        Ok(Embedded { delivered, ..self })
    }

    /// Notes the alarms that are shown, and the position of `mirror`'s target. A copy is no error.
    fn publish(&self, status: &Status) {
        // An alarm with a new text waits to be shown again, and has not ended.
        let before = self.delivered.now().errors();
        let lasting = self
            .alarms
            .iter()
            .filter(|(it, unshown)| unshown.is_none() || before.contains(&it.code));
        let codes = lasting.map(|(alarm, _)| alarm.code);
        self.delivered.set_errors(Origin::Alarms, codes.filter(|it| *it != Code::POSTGRES_COPYING));
        if let Some(target) = status.members.iter().find(|member| member.name == TARGET) {
            let applied = target.applied_timestamp.and_then(Timestamp::from_bits);
            self.delivered.set_position(applied.map(|at| Cut(at).to_string()), false);
        }
    }

    /// Makes `mirror` end once its target has everything that the source has committed now.
    pub fn until(self, until: Option<Until>) -> anyhow::Result<Embedded> {
        if until.is_some() {
            let (goal, feeds) = (Arc::clone(&self.goal), Arc::clone(&self.feeds));
            let ask = move || goal.set(feeds.wait().source_end());
            std::thread::Builder::new().spawn(ask).context("cannot start a thread")?;
        }
        Ok(self)
    }

    /// A target reports a position only while every table has the log up to it, and has committed it with the rows.
    fn has_caught_up(&self, status: &Status) -> bool {
        let target = status.members.iter().find(|it| it.name == TARGET && it.seeding.is_none());
        let applied = target.and_then(|target| target.applied_lsn);
        self.goal.get().is_some_and(|goal| applied >= Some(goal.get()))
    }

    /// Shows the members' alarms, and calls `on_status` with each new status, until that fails or the command ends.
    pub fn watch(
        mut self,
        mut on_status: impl FnMut(&mut Embedded, &Status) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        loop {
            if let Ok(end) =
                self.ended.recv_timeout(if self.is_capturing { POLL } else { STARTING_POLL })
            {
                return end;
            }
            // The coordinator may still be starting. If it fails, that ends the command.
            let Ok(status) = self.api.status() else { continue };
            self.is_capturing |= status.complete;
            on_status(&mut self, &status)?;
            self.show_alarms(&status);
            self.publish(&status);
            self.show_unchecked();
            if self.has_caught_up(&status) {
                note("caught up");
                return Ok(());
            }
        }
    }

    /// The error with which a [`final_alarm`] ends the command.
    pub fn failure(&self, alarm: &Coded) -> anyhow::Error {
        Coded::new(alarm.code, format!("{}. To go on, {}", alarm.text, self.past_gap)).into()
    }

    /// Shows `line` if it has changed, at most once in ten seconds.
    pub fn progress(&mut self, line: String) {
        if line != self.progress.0 && self.progress.1.elapsed() >= PROGRESS_EVERY {
            self.show(line);
        }
    }

    /// Shows a line of progress now.
    pub fn show(&mut self, line: String) {
        note(clean(&line));
        self.progress = (line, Instant::now());
    }

    /// Warns once about each table whose statement-format writes may have changed the chosen database.
    fn show_unchecked(&mut self) {
        let json = std::fs::read(self.state.log_dir().with_file_name(UNCHECKED_FILE));
        let tables: Option<Vec<String>> = json.ok().and_then(|it| serde_json::from_slice(&it).ok());
        for table in tables.into_iter().flatten().filter(|it| self.unchecked.insert(it.clone())) {
            note(format!(
                "warning: statement-format writes to {} are ignored. If they change your database through a \
                 trigger, view or foreign key that the account cannot see, that is missed. To have them checked, \
                 GRANT SELECT, TRIGGER, SHOW VIEW ON *.* to the account, and restart this command ({})",
                clean(&table),
                Code::FEED_UNLOGGED
            ));
        }
    }

    fn show_alarms(&mut self, status: &Status) {
        let mut now: Vec<&Coded> =
            status.members.iter().flat_map(|member| &member.alarms).collect();
        if now.iter().any(|alarm| alarm.code == Code::DISK_FULL) {
            now.retain(|alarm| !OF_FULL_DISK.contains(&alarm.code));
        }
        self.alarms.retain(|(alarm, unshown)| {
            let lasts = now.iter().any(|one| one.code == alarm.code);
            if !lasts && unshown.is_none() {
                note(format!("{} is over", alarm.code));
            }
            lasts
        });
        for alarm in now {
            match self.alarms.iter_mut().find(|(known, _)| known.code == alarm.code) {
                None => self.alarms.push((alarm.clone(), Some(Instant::now()))),
                Some((known, unshown)) => {
                    if OF_TABLES.contains(&alarm.code) && known.text != alarm.text {
                        known.clone_from(alarm);
                        unshown.get_or_insert_with(Instant::now);
                    }
                    if unshown.take_if(|since| since.elapsed() >= ALARM_AFTER).is_some() {
                        note(format!("warning: {} ({})", without_advice(alarm), alarm.code));
                        if alarm.code == Code::OTHER_SERVER {
                            note(format!(
                                "waiting for it to catch up. If it cannot, {}",
                                self.past_gap
                            ));
                        }
                    }
                }
            }
        }
    }
}

/// The alarm that reports that capture has stopped permanently.
pub(super) fn final_alarm(source: &MemberStatus) -> Option<Coded> {
    let alarm = source.alarms.iter().find(|alarm| FINAL.contains(&alarm.code))?;
    Some(Coded::new(alarm.code, without_advice(alarm)))
}

/// These commands have their own way past a gap. Names stay as they are, since other advice has them in options.
pub(super) fn without_advice(alarm: &Coded) -> String {
    alarm.text.split(". `plimsoll resync`").next().unwrap_or_default().to_owned()
}
