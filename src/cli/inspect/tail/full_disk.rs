//! What `tail --source` does when capture waits for disk space: it moves its position, or says why it cannot.

use std::path::Path;

use plimsoll_agent::OwnFeeds;
use plimsoll_coordinator::MemberStatus;

use super::Args;
use super::destination::Destination;
use super::output::Output;
use super::printer::Printer;
use super::script::Script;
use super::undelivered::Undelivered;
use crate::cluster::ConsumerName;
use crate::explain::Code;
use crate::terminal::output::note;

#[derive(Default)]
pub(super) struct FullDisk {
    /// With the consumer whose position it moves.
    undelivered: Option<(Undelivered, ConsumerName)>,
    /// Why it cannot move the position, and what the user can do. It is shown once.
    advice: Option<&'static str>,
    has_failed: bool,
}

impl FullDisk {
    /// Also returns the output. A printer begins with the lines that an earlier run has saved.
    pub fn new(
        state: &Path,
        args: &mut Args,
        script: Option<Script>,
        destination: Option<Destination>,
    ) -> anyhow::Result<(FullDisk, Output)> {
        if let Some(destination) = destination {
            return Ok((FullDisk::default(), Output::Destination(Box::new(destination))));
        }
        let advice = match (&script, &args.consumer) {
            (Some(_), Some(_)) => Some(
                "only the target knows what it has applied, so the log is kept from where this run began. To free it, \
                 run the command again with --from and the token in the --place table",
            ),
            (Some(_), None) => Some(
                "without --consumer, the log of --format sql is kept for an hour. With --consumer and --place, each \
                 start frees the log up to its --from",
            ),
            (None, _) if args.no_ack => {
                Some("with --no-ack, the log is kept until the reader acknowledges")
            }
            (None, _) => None,
        };
        let consumer = args.consumer.clone().filter(|_| script.is_none());
        let from =
            args.from.as_mut().filter(|from| !matches!(from.as_str(), "earliest" | "latest"));
        let path = consumer.as_ref().map(|name| state.join(format!("undelivered-{name}.zst")));
        let excluded = Some(args.content.masks.clone()).filter(|it| !it.is_empty());
        let undelivered = path.map(|path| Undelivered::open(path, from, excluded)).transpose()?;
        let printer = Printer::new(script, args, undelivered.clone())?;
        let undelivered = undelivered.zip(consumer).filter(|_| !args.no_ack);
        Ok((
            FullDisk { undelivered, advice, has_failed: false },
            Output::Printer(Box::new(printer)),
        ))
    }

    pub fn watch(&mut self, source: &MemberStatus, feeds: Option<&OwnFeeds>) {
        let is_full = source.alarms.iter().any(|alarm| alarm.code == Code::DISK_FULL);
        let Some(feeds) = feeds.filter(|_| is_full) else { return };
        if let Some(advice) = self.advice.take() {
            note(format!("warning: the disk is nearly full, and {advice} ({})", Code::DISK_FULL));
        }
        let Some((undelivered, consumer)) = &self.undelivered else { return };
        let released = undelivered.release(|token, needs_snapshot| {
            let (consumer, token) = (consumer.to_string(), token.to_owned());
            let stored = match needs_snapshot {
                true => feeds.release_log(consumer, &token),
                false => feeds.acknowledge(consumer, Some(token)),
            };
            stored.map_err(|refused| anyhow::anyhow!(refused.text))
        });
        if let Err(error) = released
            && !std::mem::replace(&mut self.has_failed, true)
        {
            note(format!(
                "warning: the disk is nearly full, and the lines that the pipe's reader may have buffered cannot be \
                 saved: {error:#}. To free the log, run the command again with --from and the last handled token ({})",
                Code::DISK_FULL
            ));
        }
    }
}
