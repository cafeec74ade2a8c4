//! The steps at the source that are the same on every engine.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::AckWhen;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::MemberRole;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::NativeParts;
use super::request::refused;
use crate::state::{Attachment, Mode, Phase, Topic};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// An epoch begins within seconds where it can.
const BEGINS: Duration = Duration::from_secs(30);

/// How many servers must have applied a transaction before its COMMIT returns; 0 where it waits for none.
pub(crate) fn appliers(parts: &NativeParts) -> usize {
    let view = parts.view.borrow();
    let view = view.as_ref().filter(|view| view.ack == AckWhen::Applied);
    let view = view.filter(|_| parts.attachment.now() == Attachment::Attached);
    let rules = view.map_or(&[][..], |view| &view.config).iter();
    rules.map(|config| config.rule.members()).max().unwrap_or(0)
}

/// Returns when the server is open and an epoch ships it; one that has just begun is waited for.
pub(crate) async fn is_shipped(parts: &NativeParts) -> Result<(), Error> {
    let until = Instant::now() + BEGINS;
    loop {
        let now = parts.shared.now();
        if now.role == MemberRole::Source && now.serving {
            return Ok(());
        }
        if Instant::now() >= until {
            let alarms = now.alarms.values().map(|alarm| &*alarm.text).collect::<Vec<_>>();
            let (phase, alarms) = (&now.phase, alarms.join(". "));
            return refused(format!("the source is not being replicated ({phase}): {alarms}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Begins the next epoch with another attachment state. Callers that wait for a shipped server wait for that epoch.
pub(crate) fn restart_epoch(parts: &NativeParts, attachment: Attachment) -> Result<(), Error> {
    parts.attachment.write(attachment)?;
    parts.shared.change(|state| state.serving = false);
    parts.attachment.current.send_replace(attachment);
    Ok(())
}

/// The result of `hold`, in words.
pub(crate) fn held(parts: &NativeParts) -> String {
    let name = &parts.config.name;
    let mark = parts.shared.now().in_role.release_mark;
    if Mode::of(name, &parts.link.controls(), mark, parts.attachment.now()) == Mode::Observe {
        return format!(
            "{name} is in observe mode: its COMMITs wait for the quorum after `plimsoll protect on`"
        );
    }
    format!("the COMMITs of {name} wait for the quorum")
}

/// The role of a source that was handed back: says so, and does nothing.
pub(crate) async fn leave_alone(
    parts: NativeParts,
    cancellation: CancellationToken,
) -> Result<(), Error> {
    parts.shared.phase(MemberRole::Source, Phase::Detached);
    let text = "the server was handed back to native replication: its COMMITs wait for no quorum. \
                Run `plimsoll attach` to attach it again, or stop the agents";
    parts.shared.alarm(Topic::Source, Some(Coded::new(Code::HANDED_BACK, text)));
    cancellation.cancelled().await;
    Ok(())
}
