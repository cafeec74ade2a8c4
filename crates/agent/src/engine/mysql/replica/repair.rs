//! Takes an operator's steps for a server that cannot replicate, the cheapest first (I29).

use std::time::Duration;

use anyhow::{Context, ensure};
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::apply;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::{Code, Coded};

use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::rejoin::after_power_loss::was_forced;
use crate::engine::mysql::rejoin::binlog_backup::back_up;
use crate::engine::mysql::rejoin::evidence::Evidence;
use crate::engine::mysql::rejoin::saved_tail;
use crate::engine::mysql::seed::basis::Basis;
use crate::engine::mysql::session::CONNECT;
use crate::replica::repair_limit;
use crate::state::Topic;

const RETRY: Duration = Duration::from_secs(2);
/// What a copy of the source's rows resolves.
const REPAIRED: [Code; 7] = [
    Code::FORMER_AHEAD,
    Code::REPLICA_DIFFERS,
    Code::REPLICA_TOO_FAR_BEHIND,
    Code::AMBIGUOUS,
    Code::EXPECTED_ERROR,
    Code::STRAY_INTENT,
    Code::XA_UNKNOWN,
];

/// What follows a step.
enum Next {
    Rejoin,
    Seed(Basis),
}

/// Runs while the applier is stopped for `cause`. Returns if the server should try to rejoin again.
pub(super) async fn run(parts: &MysqlParts, server: &AgentServer, cause: Option<Code>) {
    let alarm = parts
        .shared
        .now()
        .alarms
        .remove(&Topic::Applier)
        .map(|alarm| alarm.text)
        .unwrap_or_default();
    while let Some(code) = cause.filter(|code| parts.config.auto_repair && REPAIRED.contains(code))
    {
        let requested = match Box::pin(step(parts, server, code)).await {
            Ok(Next::Rejoin) => return,
            Ok(Next::Seed(basis)) => {
                parts.repair_basis.send_replace(Some(basis));
                parts.seed_requests.repair()
            }
            Err(error) => Err(format!("{error:#}")),
        };
        let Err(why_not) = requested else { break };
        parts.shared.alarm(
            Topic::Applier,
            Some(Coded::new(code, repair_limit::explained(&alarm, &why_not))),
        );
        tokio::time::sleep(RETRY).await;
    }
    std::future::pending().await
}

async fn step(parts: &MysqlParts, server: &AgentServer, code: Code) -> anyhow::Result<Next> {
    let mut session = Session::open(&server.connection, CONNECT).await?;
    let next = async {
        ensure!(server::release_mark(&mut session).await?.is_none(), "the server was released");
        if code == Code::FORMER_AHEAD {
            former_source(parts, server, &mut session).await
        } else {
            replica(parts, server, &mut session, code).await
        }
    }
    .await;
    session.close().await;
    next
}

fn begin(parts: &MysqlParts, cause: &str) -> anyhow::Result<()> {
    repair_limit::begin(&parts.replica(), cause).map_err(anyhow::Error::msg)
}

async fn former_source(
    parts: &MysqlParts,
    server: &AgentServer,
    session: &mut Session,
) -> anyhow::Result<Next> {
    let rejoin = &parts.rejoin;
    let held = rejoin.held_tail.borrow().clone().context("the agent cannot save that")?;
    let (epoch, summary) = (held.epoch, &held.tail.summary);
    ensure!(!was_forced(rejoin, epoch), "a forced promotion has replaced this source");
    ensure!(!held.is_in_log, "its binlog conflicts with the log");
    if server::binlog_end(session).await? != held.binlog_end {
        begin(parts, &format!("the binlog has grown after epoch {epoch}"))?;
        return Ok(Next::Rejoin);
    }
    let tries_undo = summary.doubt.is_some() && held.rest.obstacle.is_none();
    begin(
        parts,
        &format!(
            "the tail of epoch {epoch} {}",
            if tries_undo { "is held" } else { "cannot be undone" }
        ),
    )?;
    if summary.doubt.is_some() {
        saved_tail::save(rejoin, held.tail.clone()).await?;
    }
    if tries_undo {
        Evidence::Approved { up_to: summary.up_to.clone() }.store(rejoin).await?;
        return Ok(Next::Rejoin);
    }
    Box::pin(back_up(rejoin, server, session, &format!("of-epoch-{epoch}"))).await?;
    let applied =
        parts.log.reader().epochs().iter().rfind(|end| end.epoch <= epoch).map(|end| end.lsn);
    Ok(Next::Seed(Basis {
        binlog_end: held.binlog_end.clone(),
        applied,
        tail: Some(held.rest.clone()),
    }))
}

async fn replica(
    parts: &MysqlParts,
    server: &AgentServer,
    session: &mut Session,
    code: Code,
) -> anyhow::Result<Next> {
    let binlog_end = server::binlog_end(session).await?;
    parts.eligibility.record(Event::Check).await.map_err(anyhow::Error::msg)?;
    let findings = parts.shared.now().eligibility.reasons;
    ensure!(
        findings.iter().all(|one| one.code != Code::ERRANT_TRANSACTIONS),
        "it has errant transactions, which no other server has"
    );
    let applied =
        apply::read_checkpoint(session).await?.and_then(|found| found.applied).map(|(lsn, _)| lsn);
    begin(parts, &format!("the applier has stopped with {code}"))?;
    let name = format!("before-lsn-{}", wal::Lsn::after(applied));
    Box::pin(back_up(&parts.rejoin, server, session, &name)).await?;
    Ok(Next::Seed(Basis { binlog_end, applied, tail: None }))
}
