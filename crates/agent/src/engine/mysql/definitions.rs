//! Answers a reader's questions about tables and stored programs: at this member's server, or else at another's.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_mysql::server;
use plimsoll_mysql_backend::feed::{Answer, Ask, Definitions, Question};
use plimsoll_node::cluster::{MemberName, causes};
use plimsoll_replication::report::{MemberRole, View};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::time::timeout;
use wal::Lsn;

use super::parts::MysqlParts;
use super::snapshot::position::logged;
use crate::inquiry::{Inquiry, Peer};

/// For a replica to apply what is committed. A slower one leaves the question to the source.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);
/// For the log to get what the server had done when it answered.
const LOGGED_WITHIN: Duration = Duration::from_secs(5);

/// The last other member that has answered one reader.
type Connection = Mutex<Option<(MemberName, Peer)>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// For one feed, whose thread they block.
pub(crate) fn for_feed(parts: &MysqlParts) -> Arc<Definitions> {
    Arc::new(Definitions::new(parts.log.reader().clone(), Some(asker(parts))))
}

/// For one reader. Call it on a runtime that outlives that reader.
pub(crate) fn asker(parts: &MysqlParts) -> Ask {
    let (parts, runtime, connection) = (parts.clone(), Handle::current(), Connection::default());
    Arc::new(move |question| runtime.block_on(Box::pin(ask(&parts, &connection, question))))
}

/// Whether its answer has no [`Answer::through`], and so waits for nothing.
fn is_undated(question: &Question) -> bool {
    matches!(question, Question::Current(_) | Question::Evaluate { .. } | Question::Objects(_))
}

async fn ask(parts: &MysqlParts, connection: &Connection, question: &Question) -> Option<Answer> {
    let applied = *parts.log.visible().borrow();
    let is_final = |answer: &Answer| {
        answer.through.is_some() || question.is_for_source() || is_undated(question)
    };
    let own = at_own_server(parts, question, applied).await;
    if own.as_ref().is_some_and(is_final) {
        return own;
    }
    let inquiry = Inquiry::Definitions { question: json!(question), applied };
    let others = |view: &View| {
        let servers =
            view.members.iter().filter(|it| it.has_server && it.member != parts.config.name);
        let mut names: Vec<_> = servers.map(|it| it.member.clone()).collect();
        names.retain(|name| *name == view.source || !question.is_for_source());
        names.sort_by_key(|name| *name != view.source);
        names
    };
    let others = parts.view.borrow().as_ref().map(others).unwrap_or_default();
    for member in others {
        let answer = Box::pin(at_member(parts, connection, member, &inquiry)).await;
        if let Some(answer) = answer.filter(is_final) {
            let mut visible = parts.log.visible();
            let logged = timeout(LOGGED_WITHIN, visible.wait_for(|it| *it >= answer.through)).await;
            let through = answer.through.filter(|_| matches!(logged, Ok(Ok(_))));
            return Some(Answer { through, ..answer });
        }
    }
    own
}

async fn at_member(
    parts: &MysqlParts,
    connection: &Connection,
    member: MemberName,
    inquiry: &Inquiry,
) -> Option<Answer> {
    let kept = lock(connection).take().filter(|(name, _)| *name == member);
    let mut kept = kept.map(|(_, peer)| peer);
    if let Some(peer) = &mut kept
        && peer.greet().await.is_err()
    {
        kept = None;
    }
    let mut peer = match kept {
        Some(peer) => peer,
        None => Peer::connect(&parts.view, &parts.identity, &member).await.ok()?,
    };
    let answer: Option<Answer> = peer.ask(inquiry.clone()).await.ok()?;
    *lock(connection) = Some((member, peer));
    answer
}

/// `None` without a server, or if it fails. [`Answer::through`] is set if the server had applied `applied`.
pub(crate) async fn at_own_server(
    parts: &MysqlParts,
    question: &Question,
    applied: Option<Lsn>,
) -> Option<Answer> {
    let (server, role) = (parts.config.server()?, parts.shared.now().role);
    if question.is_for_source() && role != MemberRole::Source {
        return None;
    }
    if matches!(question, Question::Differs(_)) {
        parts.questions.wants_record.store(true, Ordering::Relaxed);
    }
    let mut watch = parts.applied.watch();
    let is_current = role == MemberRole::Source || matches!(question, Question::Current(_)) || {
        let waiting = watch.wait_for(|now| now.map(|(lsn, _)| lsn) >= applied);
        matches!(timeout(APPLIED_WITHIN, waiting).await, Ok(Ok(_)))
    };
    // It may not have the table's definition yet.
    if !is_current && matches!(question, Question::Evaluate { .. }) {
        return None;
    }
    let rows = parts.questions.ask(&server.connection, &parts.log, question);
    let note =
        |error: &server::Error| tracing::debug!(error = causes(error), "definitions not known");
    let rows = Box::pin(rows).await.inspect_err(note).ok()?;
    let through = match role {
        _ if is_undated(question) => None,
        MemberRole::Source => {
            timeout(LOGGED_WITHIN, logged(&parts.snapshot())).await.ok().and_then(Result::ok)
        }
        _ => *parts.log.visible().borrow(),
    };
    Some(Answer { rows, through: through.filter(|_| is_current) })
}
