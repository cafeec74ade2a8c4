//! `POST /v1/adopt`: sets the position of a restored replica.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql::server::Session;
use plimsoll_mysql_backend::apply::backup::{Backup, Owner};
use plimsoll_mysql_backend::apply::{self, Adoption, At};
use plimsoll_mysql_backend::power_loss;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::AgentServer;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::refuse;
use plimsoll_replication::report::MemberRole;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::timeout;
use wal::Lsn;

use super::applier::{outcome, restart};
use crate::engine::mysql::eligibility::handle::Event;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::replica_binlog::logs_applied;
use crate::http::bodies::Adopted;

/// How long an adoption waits for the epoch's shipper to report the commit point.
const KNOWN_SOON: Duration = Duration::from_secs(10);
/// For each statement.
const DEADLINE: Duration = Duration::from_secs(30);

/// The backup's position.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Adopt {
    /// A GTID set, or `FILE:POS`.
    at: Option<String>,
    /// What the backup's metadata records.
    backup: Option<Backup>,
    /// Read the position from the server's `performance_schema.clone_status`.
    #[serde(default)]
    clone: bool,
}

/// Declares where a restored replica stands (`plimsoll adopt`).
pub(crate) async fn adopt(
    State(parts): State<MysqlParts>,
    asked: Result<Json<Adopt>, JsonRejection>,
) -> Response {
    let one = |it: &Adopt| [it.at.is_some(), it.backup.is_some(), it.clone].map(u8::from);
    let cause = asked.as_ref().err().map(|error| format!(": {error}")).unwrap_or_default();
    let Some(Json(adopt)) = asked.ok().filter(|asked| one(asked).iter().sum::<u8>() == 1) else {
        let why =
            r#"send {"at": "GTID set or FILE:POS"}, {"backup": {...}} or {"clone": true} as JSON"#;
        return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, format!("{why}{cause}"));
    };
    let Some(server) = parts.config.server() else {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "a witness has no server");
    };
    if parts.shared.now().role != MemberRole::Replica {
        return refuse(StatusCode::CONFLICT, Code::WRONG_MEMBER, "only a replica can be adopted");
    }
    if parts.seed_requests.pending().is_some() {
        let why = "the server is being seeded: run `plimsoll member rebuild NAME --cancel` first";
        return refuse(StatusCode::CONFLICT, Code::SEED_REFUSED, why);
    }
    let backup = match adopt.at.as_deref().map(str::parse::<At>).transpose() {
        Ok(at) => at.as_ref().map(Backup::at).or(adopt.backup),
        Err(error) => return refuse(StatusCode::BAD_REQUEST, error.code(), causes(&error)),
    };
    // A member that has just started learns the commit point from the shipper's first message.
    let mut progress = parts.log.progress();
    let known = progress.wait_for(|progress| progress.visible.is_some());
    let visible = match timeout(KNOWN_SOON, known).await {
        Ok(Ok(progress)) => progress.visible,
        Ok(Err(_)) => {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::STOPPING, "the log has stopped");
        }
        // The refusal that follows says that nothing is committed here yet.
        Err(_) => None,
    };
    match Box::pin(set_position(&parts, server, visible, backup)).await {
        Ok((lsn, from_checkpoint)) => {
            match parts.applier_stop() {
                Some(stop) => restart(&parts, &stop).await,
                None => {
                    parts.restart_applier.notify_one();
                    outcome(&parts).await;
                }
            }
            Json(Adopted { lsn, from_checkpoint }).into_response()
        }
        Err(Coded { code, text }) => refuse(StatusCode::CONFLICT, code, text),
    }
}

/// Without `backup`, the server is a clone. Returns the position, and whether the checkpoint already had it.
async fn set_position(
    parts: &MysqlParts,
    server: &AgentServer,
    visible: Option<Lsn>,
    backup: Option<Backup>,
) -> Result<(Lsn, bool), Coded> {
    let reader = parts.log.reader();
    let mut session = Session::open(&server.connection, DEADLINE).await.map_err(coded)?;
    let backup = match backup {
        Some(backup) => backup,
        None => Backup::of_clone(&mut session).await.map_err(coded)?,
    };
    let owner = Owner::read(&mut session).await.map_err(coded)?.filter(|_| backup.has_checkpoint);
    if let Some(lsn) = owner.and_then(|owner| owner.applied_in(reader.cluster())) {
        if let Some(first) = reader.first_lsn().filter(|first| *first > lsn.next()) {
            return Err(coded(apply::Error::LogGone { needed: lsn.next(), first }));
        }
        require_verification(parts).await?;
        trust_backup(parts, server).await?;
        return Ok((lsn, true));
    }
    // A running applier refuses adoption, but a replica with findings is expected to be restored under it.
    let restored = parts.shared.now().in_doubt().is_some();
    let _applier_off = restored.then(|| parts.attachment.keep_off());
    if restored {
        let ended = "DO GET_LOCK('plimsoll.applier', 3), RELEASE_LOCK('plimsoll.applier')";
        session.execute(ended).await.map_err(coded)?;
    }
    let mut adoption = Adoption::prepare(session, reader, visible, backup).await.map_err(coded)?;
    require_verification(parts).await?;
    parts.applied.set(None);
    adoption
        .correct_gtids(parts.rejoin.discarded.gtids().await, logs_applied(&parts.shared, server))
        .await
        .map_err(coded)?;
    let lsn = adoption.commit(&parts.config.name).await.map_err(coded)?;
    trust_backup(parts, server).await?;
    parts.eligibility.notify(Event::Adopted).await;
    Ok((lsn, false))
}

/// A backup of a relaxed server has its mark (I25).
async fn trust_backup(parts: &MysqlParts, server: &AgentServer) -> Result<(), Coded> {
    parts.power.replaced();
    let mut session = Session::open(&server.connection, DEADLINE).await.map_err(coded)?;
    if parts.power.check(&mut session).await.map_err(coded)? == power_loss::Mark::PowerLost {
        power_loss::clear_mark(&mut session).await.map_err(coded)?;
    }
    Ok(())
}

/// Stored before the position is, so that no crash leaves an unverified replica promotable.
async fn require_verification(parts: &MysqlParts) -> Result<(), Coded> {
    parts.eligibility.record(Event::Adopting).await.map_err(|why| {
        Coded::new(Code::LOG_IO, format!("cannot record that the replica is unverified: {why}"))
    })
}

fn coded(error: impl Into<apply::Error>) -> Coded {
    let error = error.into();
    Coded::new(error.code(), causes(&error))
}
