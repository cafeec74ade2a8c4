//! What a primary needs from its agent besides acknowledgements: WAL for a rewind, and its standbys' feedback.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::protocol::Feedback;
use plimsoll_postgres::session::{Session, text};
use plimsoll_postgres::slots::{Slots, is_agents};
use plimsoll_postgres::{Error, REWIND_SLOT, SLOT};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use wal::postgres::parse_lsn;

use crate::engine::postgres::server::Server;
use crate::inquiry::{Inquiry, Peer};
use crate::source::SourceParts;
use crate::state::{Shared, Topic};

const EVERY: Duration = Duration::from_secs(1);
/// A member's feedback holds for so long without being repeated, so that it survives a short interruption.
const FEEDBACK_FOR: Duration = Duration::from_secs(10);

/// Moves the rewind slot to each checkpoint that the quorum has. Runs until it is dropped with its role.
pub(super) async fn follow_checkpoints(shared: Shared, server: Server) {
    loop {
        drop(shared.watch().wait_for(|now| now.in_epoch.protection.attached).await);
        let Err(error) = in_one_session(&shared, &server).await;
        tracing::debug!(%error, "cannot advance the rewind slot");
        sleep(EVERY).await;
    }
}

async fn in_one_session(shared: &Shared, server: &Server) -> Result<Infallible, Error> {
    let (session, mut advanced) = (Session::connect(server.config()).await?, None);
    loop {
        sleep(EVERY).await;
        session.keep_rewind_slot().await?;
        // An error here must not keep the rewind slot from advancing.
        match Slots::read(&session).await {
            Ok(slots) => shared.alarm(Topic::LostSlots, lost_slots(&slots)),
            Err(error) => tracing::debug!(%error, "cannot read the replication slots"),
        }
        if shared.now().passive_stream {
            advance_unused_slot(shared, &session).await?;
        }
        let redo =
            parse_lsn(text(&session.row("SELECT redo_lsn FROM pg_control_checkpoint()").await?, 0));
        let Some(redo) = redo.filter(|redo| advanced != Some(*redo)) else { continue };
        let end = session.wal_end(false).await?;
        while shared.ack_state().acknowledged.as_ref() < Some(&end) {
            sleep(EVERY).await;
            session.in_recovery().await?;
        }
        session.advance_slot(REWIND_SLOT, redo).await?;
        advanced = Some(redo);
    }
}

/// Its consumer has stopped for good, and the standbys drop their copies without a word.
fn lost_slots(slots: &Slots) -> Option<Coded> {
    let lost = slots.all.iter().filter(|slot| slot.invalid && slot.plugin.is_some());
    let names: Vec<&str> = lost.map(|slot| &*slot.name).filter(|name| !is_agents(name)).collect();
    let text = format!(
        "the server has invalidated the logical slot {}: drop it, and give its consumer a new slot and a new snapshot",
        names.join(", ")
    );
    (!names.is_empty()).then(|| Coded::new(Code::SLOT_FAILOVER, text))
}

/// A passive stream does not move the agent's slot.
async fn advance_unused_slot(shared: &Shared, session: &Session) -> Result<(), Error> {
    let (timeline, acknowledged) =
        (session.wal_end(false).await?.file, shared.ack_state().acknowledged.clone());
    match acknowledged {
        Some(position) if position.file == timeline => {
            session.advance_slot(SLOT, position.offset).await
        }
        _ => Ok(()),
    }
}

/// Runs `task` for each other member that has a server. Runs until it is dropped with its role.
pub(super) async fn for_other_servers<F>(parts: SourceParts, task: impl Fn(MemberName) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (mut members, mut tasks) = (Vec::new(), JoinSet::new());
    loop {
        let now: Vec<MemberName> = {
            let view = parts.view.borrow();
            let others = view
                .iter()
                .flat_map(|view| &view.members)
                .filter(|one| one.has_server && one.member != parts.config.name);
            others.map(|one| one.member.clone()).collect()
        };
        if now != members {
            tasks.shutdown().await;
            tasks.extend(now.iter().cloned().map(&task));
            members = now;
        }
        sleep(EVERY / 4).await;
    }
}

/// Collects `hot_standby_feedback` from the other members. Runs until it is dropped with its role.
pub(super) async fn collect_feedback(parts: SourceParts, oldest: watch::Sender<Feedback>) {
    let (sender, latest) = watch::channel(BTreeMap::new());
    tokio::spawn(for_other_servers(parts.clone(), move |member| {
        ask(parts.clone(), member, sender.clone())
    }));
    loop {
        let current = |(at, feedback): &(Instant, Feedback)| {
            (at.elapsed() < FEEDBACK_FOR).then_some(*feedback)
        };
        oldest.send_replace(
            latest.borrow().values().filter_map(current).fold(Feedback::default(), Feedback::and),
        );
        sleep(EVERY / 4).await;
    }
}

async fn ask(
    parts: SourceParts,
    member: MemberName,
    latest: watch::Sender<BTreeMap<MemberName, (Instant, Feedback)>>,
) {
    loop {
        if let Ok(mut peer) = Peer::connect(&parts.view, &parts.identity, &member).await {
            while let Ok(feedback) = peer.ask(Inquiry::Feedback).await {
                latest.send_modify(|latest| {
                    latest.insert(member.clone(), (Instant::now(), feedback));
                });
                sleep(EVERY / 2).await;
            }
        }
        sleep(EVERY).await;
    }
}
