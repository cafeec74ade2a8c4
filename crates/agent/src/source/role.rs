//! The source's role: starts one epoch after another.
//!
//! As in Raft's leader change, the coordinator grants the epoch, a quorum promises to refuse older shippers (the fence),
//! and the most advanced of their logs is adopted (I5 to I7). The server's stream resumes at that log's end (I17), and
//! `epoch` runs it. Whatever ends an epoch, the next one starts in the same way.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{AckWhen, ErrorClass, Grant, Voter, causes};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::log::LogState;
use plimsoll_replication::report::{Commits, MemberRole};
use plimsoll_replication::ship::fence::Fencing;
use plimsoll_replication::ship::{fetch, message};
use plimsoll_replication::timestamp::TimestampClient;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::SourceParts;
use super::epoch::run::{self, Begun};
use super::interface::Source;
use crate::coordinator::timestamp_roster::Timekeeping;
use crate::error;
use crate::health::commits::watch_between_epochs;
use crate::state::{Attachment, Topic};

/// Pauses between starts of an epoch.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// An epoch that has lasted this long resets the backoff.
const STEADY: Duration = Duration::from_secs(10);

/// After failing for so long the agent asks to be failed over.
const GIVE_UP: Duration = Duration::from_millis(1500);

/// COMMITs that wait for a timestamp so long are an alarm. They go on waiting.
const NO_TIMESTAMP: Duration = Duration::from_secs(1);

/// Runs epochs until `stop`.
///
/// # Errors
/// The log has failed. Any other error raises an alarm, and is retried.
pub(crate) async fn run(
    parts: SourceParts,
    mut source: impl Source,
    stop: CancellationToken,
) -> Result<(), Error> {
    let Timekeeping { server: own, rosters } = parts.timekeeping.clone();
    let timestamps = TimestampClient::new(rosters, Some(own), &parts.identity);
    let timestamps = Arc::new(timestamps.with_deadline(NO_TIMESTAMP));
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut failing_since = None;
    tokio::spawn(
        stop.clone().run_until_cancelled_owned(watch_between_epochs(parts.shared.clone())),
    );
    loop {
        let started = Instant::now();
        let ended = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            ended = Box::pin(run_epoch(&parts, &mut source, &timestamps, &stop)) => ended,
        };
        if started.elapsed() > STEADY {
            pause.reset();
            failing_since = None;
        }
        let Err(error) = ended else { return Ok(()) };
        let text = causes(&error);
        failing_since = is_local(&error).then(|| failing_since.unwrap_or_else(Instant::now));
        let cannot_start = failing_since.is_some_and(|since| since.elapsed() >= GIVE_UP);
        parts.shared.change(|state| state.in_role.cannot_start = cannot_start);
        parts.shared.suspect();
        if error.code() == Code::LOG_DAMAGED {
            parts.shared.damage_met();
        }
        match error.class() {
            // No alarm: the next attempt shows whether this member is still the source.
            ErrorClass::Fenced => {
                tracing::warn!(code = %error.code(), error = text, "the epoch has ended; starting a new one")
            }
            _ => {
                let what = match parts.shared.now().in_role.commits {
                    Some(Commits::Asynchronous) => "nothing is replicated",
                    Some(_) => "COMMITs wait",
                    None => "nothing is replicated, and COMMITs wait if the source is protected",
                };
                let alarm = Coded::new(error.code(), format!("{what}: {text}"));
                parts.shared.alarm(Topic::Source, Some(alarm));
            }
        }
        parts.shared.clear_epoch();
        if error.is::<plimsoll_replication::log::Error>() && error.class() == ErrorClass::Fatal {
            return Err(error);
        }
        parts.shared.phase(MemberRole::Source, "waiting to start again");
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            () = pause.wait() => {}
        }
    }
}

/// Whether the cause is this member's own server, configuration or disk, and will not pass by itself.
fn is_local(error: &Error) -> bool {
    let is_remote = error.is::<plimsoll_replication::report::Error>()
        || error.is::<plimsoll_replication::timestamp::Backwards>();
    let persists = error.class() == ErrorClass::Fatal
        || [Code::NOT_A_SOURCE, Code::DISK_FULL].contains(&error.code());
    persists && !is_remote
}

/// One epoch, from the first connection to its end.
async fn run_epoch(
    parts: &SourceParts,
    source: &mut impl Source,
    timestamps: &Arc<TimestampClient>,
    stop: &CancellationToken,
) -> Result<(), Error> {
    parts.shared.phase(MemberRole::Source, "connecting to the server");
    source.prepare().await?;
    parts.shared.phase(MemberRole::Source, "waiting for an epoch");
    let mut grant = parts.link.grant(parts.log.incarnation()).await?;
    let epoch = grant.shipper.epoch;
    parts.shared.change(|state| state.granted = Some(epoch));
    tracing::info!(%epoch, "the coordinator assigned an epoch");
    parts.shared.phase(MemberRole::Source, format!("fencing for epoch {epoch}"));
    let adopted_log = adopt(parts, &grant).await?;
    parts.shared.phase(MemberRole::Source, format!("starting epoch {epoch}"));
    if parts.attachment.now() == Attachment::Migrating {
        // Replicas apply nothing during an attach or detach, so COMMITs must not wait for that.
        grant.ack = AckWhen::Flushed;
    }
    let cancellation = stop.child_token();
    let resumed = source.resume(&adopted_log, &cancellation).await?;
    let migration = migration_alarm(parts);
    parts.shared.change(|state| state.in_role.migrating = migration.is_some());
    parts.shared.alarm(Topic::Source, migration);
    let ended = Box::pin(run::run(
        parts,
        source,
        timestamps,
        Begun { grant, adopted_log, resumed },
        cancellation,
    ))
    .await;
    source.epoch_ended().await;
    ended
}

/// The alarm for an unfinished attach or detach.
fn migration_alarm(parts: &SourceParts) -> Option<Coded> {
    let text = "an attach or detach has not finished, so the source is replicated but its COMMITs \
                wait for no quorum: run `plimsoll attach` to protect them again, or `plimsoll \
                detach` to return to native replication";
    let is_due = parts.attachment.now() == Attachment::Migrating && !parts.shared.acknowledges();
    is_due.then(|| Coded::new(Code::HANDED_BACK, text))
}

/// Fences, and makes the local log equal to the most advanced one, flushed (I5 to I7).
async fn adopt(parts: &SourceParts, grant: &Grant) -> Result<LogState, Error> {
    let me = Voter { member: parts.config.name.clone(), incarnation: parts.log.incarnation() };
    let own = parts.log.promise(grant.shipper).await?;
    let own = message::MemberLog { voter: me.clone(), tail: own.tail, epochs: own.epochs };
    let mut fencing = Fencing::start(grant.clone(), own, &parts.identity);
    let archive = parts.archived.as_ref().map(|archived| &archived.archive);
    loop {
        let chosen = {
            let chosen = fencing.chosen();
            tokio::pin!(chosen);
            let timeout = tokio::time::sleep(Duration::from_secs(2));
            tokio::pin!(timeout);
            tokio::select! {
                chosen = &mut chosen => Some(chosen?),
                () = &mut timeout => None,
            }
        };
        let Some(chosen) = chosen else {
            if given_up(parts, grant) {
                return Err(error::policy_replaced());
            }
            show_missing(parts, &fencing);
            continue;
        };
        parts.shared.alarm(Topic::Quorum, None);
        let from = grant.members.iter().find(|member| member.member == chosen.voter.member);
        let from = from.filter(|_| chosen.voter != me);
        let (log, identity) = (&parts.log, &parts.identity);
        let fetched = tokio::select! {
            biased;
            fetched = fetch::adopt(log, grant.shipper, &chosen, from, archive, identity) => fetched,
            never = report_fetching(parts) => match never {},
        };
        match fetched {
            Ok(()) => {
                tracing::info!(epoch = %grant.shipper.epoch, from = %chosen.voter.member,
                    tail = ?chosen.tail, "recovered the most advanced log");
                return Ok(parts.log.current_state().await?);
            }
            Err(error) if error.class() == ErrorClass::Reconnect => {
                tracing::warn!(code = %Code::CHOSEN_LOG_LOST, peer = %chosen.voter.member,
                    error = causes(&error), "lost the connection to the member with the most advanced log");
                fencing.lost(&chosen.voter.member);
            }
            Err(error) => return Err(error),
        }
    }
}

/// Counts a growing log as the promotion's progress.
async fn report_fetching(parts: &SourceParts) -> Infallible {
    let mut written = parts.log.written();
    written.mark_unchanged();
    while written.changed().await.is_ok() {
        parts.shared.promotion_advanced();
    }
    std::future::pending().await
}

/// The promises that this grant waits for may never come, and are not needed any more.
fn given_up(parts: &SourceParts, grant: &Grant) -> bool {
    let view = parts.view.borrow();
    let ours = view.as_ref().filter(|view| view.shipper == Some(grant.shipper));
    // An ordinary change goes from one policy to the next, with one of the two active all the time.
    ours.is_some_and(|view| !grant.commit.iter().any(|config| view.config.contains(config)))
}

fn show_missing(parts: &SourceParts, fencing: &Fencing) {
    let missing = fencing.missing();
    let names: Vec<String> = missing
        .iter()
        .map(|(member, trouble)| match trouble {
            Some(trouble) => format!("{member} ({trouble})"),
            None => member.to_string(),
        })
        .collect();
    let text =
        format!("the new epoch waits for more members to accept it; missing: {}", names.join(", "));
    parts.shared.alarm(Topic::Quorum, Some(Coded::new(Code::EPOCH_WAITS, text)));
    parts.shared.change(|state| {
        state.in_epoch.waiting_for = missing.into_iter().map(|(member, _)| member).collect();
    });
}
