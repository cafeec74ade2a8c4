//! `plimsoll tail --clusters`: prints the merged feed, marks its consistent points, and reports stalls.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_node::cut::Cut;
use plimsoll_node::explain::MysqlOnly;
use serde_json::json;

use super::acknowledger::Acknowledger;
use super::delivery::Delivery;
use super::inlet::{Batch, Shared};
use super::merge::{Item, Merge, Next};
use super::{Args, cluster_threads, stdout};
use crate::client::agents::require_mysql;
use crate::client::clusters::{self, Cluster, in_parallel};
use crate::explain::{Code, Coded};
use crate::terminal::failure::Usage;
use crate::terminal::output::note;

/// While lines come without a pause.
const RESOLVE_EVERY: Duration = Duration::from_millis(100);
/// Without changes, so that offsets advance and a reader knows that the feed is alive.
const IDLE_RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// After a stall this long, a warning names its cause.
const STALL_WARNING: Duration = Duration::from_secs(2);

pub(super) fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    let is_common =
        |from: &str| ["earliest", "latest"].contains(&from) || from.parse::<Cut>().is_ok();
    if !args.from.as_deref().is_none_or(is_common) {
        let text = "with --clusters, --from takes timestamp:TIME, the `from` of a `resolved` line, earliest or latest";
        return Err(Usage(text.to_owned()).into());
    }
    let clusters = clusters::open_all(&args.clusters, &args.credentials)?;
    for Cluster { label, status, .. } in &clusters {
        require_mysql(MysqlOnly::ChangeFeed, status).with_context(|| format!("cluster {label}"))?;
    }
    for warning in clusters::order_warnings(&clusters) {
        note(format!("plimsoll tail: warning: {warning}"));
    }
    if args.from.as_deref() == Some("latest") {
        let start = if args.consumer.is_some() { &mut args.from_if_new } else { &mut args.from };
        *start = Some(now(&clusters)?.to_string());
        args.from.take_if(|from| from == "latest");
    }
    let wanted = Arc::default();
    let feeds = clusters.iter().map(|cluster| {
        let (lines, shared, acknowledger) = cluster_threads::start(cluster, &args, &wanted)?;
        Ok(Feed {
            label: cluster.label.clone(),
            lines,
            batch: Vec::new().into_iter(),
            shared,
            acknowledger,
        })
    });
    let printer = Printer {
        feeds: feeds.collect::<anyhow::Result<_>>()?,
        merge: Merge::new(clusters.len(), args.one_phase),
        out: stdout::for_lines()?,
        delivery: Delivery::to_stdout()?,
        resolved_at: Instant::now(),
        unresolved_since: None,
        named_xa: false,
    };
    printer.run()
}

/// A timestamp after this command's start, which every cluster has reached.
fn now(clusters: &[Cluster]) -> anyhow::Result<Cut> {
    let ask = |cluster: &Cluster| {
        let text = format!(
            "cluster {} has no source now, so --from latest has no timestamp",
            cluster.label
        );
        Ok(Cut(cluster.heartbeats()?.ask().ok_or_else(|| Coded::new(Code::NO_TOKEN, text))?))
    };
    let all = in_parallel(clusters, ask).into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    all.into_iter().min().context("no cluster")
}

struct Feed {
    label: String,
    lines: Receiver<Batch>,
    batch: std::vec::IntoIter<Item>,
    shared: Arc<Shared>,
    acknowledger: Option<Acknowledger>,
}

struct Printer {
    feeds: Vec<Feed>,
    merge: Merge,
    out: BufWriter<File>,
    /// The clusters' new tokens for each `resolved` line.
    delivery: Delivery<Vec<Option<String>>>,
    resolved_at: Instant,
    /// When the first change after the last `resolved` line was printed.
    unresolved_since: Option<Instant>,
    named_xa: bool,
}

impl Printer {
    fn run(mut self) -> anyhow::Result<ExitCode> {
        loop {
            match self.merge.step() {
                Next::Print(line) => {
                    self.out.write_all(&line)?;
                    self.delivery.wrote(line.len());
                    self.unresolved_since.get_or_insert_with(Instant::now);
                }
                Next::Skip => {}
                Next::Need(cluster) => match self.feeds[cluster].batch.next() {
                    Some(item) => self.merge.push(item),
                    None => {
                        let batch = self.feeds[cluster].lines.try_recv();
                        let batch = batch.unwrap_or_else(|_| self.wait_for(cluster))?;
                        self.feeds[cluster].batch = batch.into_iter();
                    }
                },
            }
            self.resolve(RESOLVE_EVERY)?;
        }
    }

    fn wait_for(&mut self, cluster: usize) -> Batch {
        self.resolve(Duration::ZERO)?;
        self.out.flush()?;
        let (Feed { label, lines, shared, .. }, mut is_named) = (&self.feeds[cluster], false);
        loop {
            let was_behind = shared.is_behind();
            match lines.recv_timeout(STALL_WARNING) {
                Ok(item) => {
                    if is_named && item.is_ok() {
                        note(format!("plimsoll tail: cluster {label} goes on"));
                    }
                    return item;
                }
                Err(RecvTimeoutError::Timeout) if was_behind && !is_named => {
                    note(format!(
                        "plimsoll tail: cluster {label} holds the feed back; see its `plimsoll status`"
                    ));
                    is_named = true;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    anyhow::bail!("the reader of cluster {label} has failed")
                }
            }
        }
    }

    /// Prints a `resolved` line if changes have waited that long for one, and acknowledges up to it.
    fn resolve(&mut self, after: Duration) -> io::Result<()> {
        let waited = self.unresolved_since.map(|since| since.elapsed());
        if waited.map_or_else(
            || self.resolved_at.elapsed() < IDLE_RESOLVE_EVERY,
            |waited| waited < after,
        ) {
            return Ok(());
        }
        let Some(timestamp) = self.merge.resolved() else {
            if let Some(id) = self.merge.half_committed().filter(|_| {
                self.resolved_at.elapsed() > STALL_WARNING
                    && waited.is_none_or(|waited| waited > STALL_WARNING)
                    && !self.named_xa
            }) {
                note(format!(
                    "plimsoll tail: nothing is resolved while the XA transaction {id} has a prepared branch"
                ));
                self.named_xa = true;
            }
            return Ok(());
        };
        let line = json!({ "op": "resolved", "timestamp": timestamp.to_string(), "from": Cut(timestamp).to_string() });
        let line = format!("{line}\n");
        self.out.write_all(line.as_bytes())?;
        self.out.flush()?;
        (self.resolved_at, self.unresolved_since, self.named_xa) = (Instant::now(), None, false);
        self.delivery.wrote(line.len());
        self.delivery.reached(self.merge.tokens.clone());
        let mut tokens = self.delivery.delivered().pop().unwrap_or_default().into_iter();
        let trails = self.delivery.trailing_bytes() > 0;
        for (feed, printed) in self.feeds.iter_mut().zip(&self.merge.tokens) {
            feed.shared.printed.set_position(printed.clone(), trails);
            let token = tokens.next().flatten();
            feed.acknowledger.as_mut().map_or(Ok(()), |acknowledger| acknowledger.report(token))?;
        }
        Ok(())
    }
}
