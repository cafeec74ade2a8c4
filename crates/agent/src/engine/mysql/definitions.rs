//! Answers a change feed's questions about tables and stored programs: at this member's server, or else at another's.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::server;
use plimsoll_mysql_backend::feed::{Answer, Ask, Definitions, Question};
use plimsoll_node::cluster::causes;
use plimsoll_replication::report::{MemberRole, View};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::time::timeout;
use wal::Lsn;

use super::locks::yielding_session;
use super::parts::MysqlParts;
use super::session::check_server;
use super::snapshot::position::logged;
use crate::inquiry::{Inquiry, Peer};

/// For a replica to apply what is committed. A slower one leaves the question to the source.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);
/// For the log to get what the server had done when it answered.
const LOGGED_WITHIN: Duration = Duration::from_secs(5);

/// For one feed, whose thread they block.
pub(crate) fn for_feed(parts: &MysqlParts) -> Arc<Definitions> {
    let external = parts.config.is_external() || parts.link.controls().was_external;
    let (log, parts, runtime) = (parts.log.reader().clone(), parts.clone(), Handle::current());
    let ask: Ask = Arc::new(move |question| runtime.block_on(Box::pin(ask(&parts, question))));
    Arc::new(Definitions::new(log, Some(ask)).naming_columns(external))
}

async fn ask(parts: &MysqlParts, question: &Question) -> Option<Answer> {
    let applied = *parts.log.visible().borrow();
    let own = at_own_server(parts, question, applied).await;
    if own.as_ref().is_some_and(|own| own.through.is_some()) {
        return own;
    }
    let inquiry = Inquiry::Definitions { question: json!(question), applied };
    let others = |view: &View| {
        let servers =
            view.members.iter().filter(|it| it.has_server && it.member != parts.config.name);
        let mut names: Vec<_> = servers.map(|it| it.member.clone()).collect();
        names.sort_by_key(|name| *name != view.source);
        names
    };
    let others = parts.view.borrow().as_ref().map(others).unwrap_or_default();
    for member in others {
        if let Ok(mut peer) = Peer::connect(&parts.view, &parts.identity, &member).await
            && let Ok(Some(answer @ Answer { through: Some(_), .. })) =
                peer.ask(inquiry.clone()).await
        {
            let mut visible = parts.log.visible();
            let logged = timeout(LOGGED_WITHIN, visible.wait_for(|it| *it >= answer.through)).await;
            let through = answer.through.filter(|_| matches!(logged, Ok(Ok(_))));
            return Some(Answer { through, ..answer });
        }
    }
    own
}

/// `None` without a server, or if it fails. [`Answer::through`] is set if the server had applied `applied`.
pub(crate) async fn at_own_server(
    parts: &MysqlParts,
    question: &Question,
    applied: Option<Lsn>,
) -> Option<Answer> {
    let (server, role) = (parts.config.server()?, parts.shared.now().role);
    let mut watch = parts.applied.watch();
    let is_current = role == MemberRole::Source || {
        let waiting = watch.wait_for(|now| now.map(|(lsn, _)| lsn) >= applied);
        matches!(timeout(APPLIED_WITHIN, waiting).await, Ok(Ok(_)))
    };
    let rows = async {
        let mut session = yielding_session(&server.connection).await?;
        check_server(&mut session, &parts.log).await?;
        let rows = question.ask(&mut session).await;
        session.close().await;
        rows
    };
    let note =
        |error: &server::Error| tracing::debug!(error = causes(error), "definitions not known");
    let rows = Box::pin(rows).await.inspect_err(note).ok()?;
    let through = match role {
        MemberRole::Source => {
            timeout(LOGGED_WITHIN, logged(&parts.snapshot())).await.ok().and_then(Result::ok)
        }
        _ => *parts.log.visible().borrow(),
    };
    Some(Answer { rows, through: through.filter(|_| is_current) })
}
