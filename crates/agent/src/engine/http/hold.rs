//! `POST /v1/hold`: stops this replica at a timestamp for `plimsoll hold`, under the lease that verifications use.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_mysql_backend::apply;
use plimsoll_mysql_backend::snapshot_position::same_data;
use plimsoll_mysql_backend::xa_branches::{self, Event};
use plimsoll_mysql_to_postgres::connect::Session;
use plimsoll_mysql_to_postgres::store::Checkpoint;
use plimsoll_node::cluster::{AckWhen, causes};
use plimsoll_node::cut::Cut;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::refuse;
use plimsoll_postgres::session as postgres;
use plimsoll_replication::report::MemberRole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{Find, LogReader, Lsn};

use crate::engine::Engine;

/// How long `until` waits for the applier before it answers.
const APPLY_WITHIN: Duration = Duration::from_millis(200);
/// A server that does not answer in this time is asked again at the next renewal.
const CHECK_WITHIN: Duration = Duration::from_secs(2);
/// The most XA events in one answer.
const EVENTS_MAX: usize = 20_000;

/// One step of a hold.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    /// The caller's name for this hold.
    pub id: String,
    /// The step.
    #[serde(rename = "do")]
    pub step: HoldStep,
    /// For `until` and `xa`: `timestamp:COUNTER.ID`.
    pub at: Option<String>,
}

/// What to do. Each step but `end` renews the lease of 15 s.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HoldStep {
    /// Stop the applier where it is.
    Begin,
    /// Let it apply up to `at`. Repeat this until the answer has `at`.
    Until,
    /// List the XA events from `at` on.
    Xa,
    /// Only renew the lease.
    Renew,
    /// Let the applier go on.
    End,
}

/// The result of a step. Timestamps are `timestamp:COUNTER.ID`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct HoldAnswer {
    /// After `begin`: where the applier stops. After `until`: the timestamp, once it is applied. After `xa`: the end of the list.
    pub at: Option<String>,
    /// After `until`: the oldest XA branch that may be prepared there.
    pub oldest_prepared: Option<String>,
    /// After `xa`.
    pub events: Vec<Event>,
}

pub(super) async fn hold(
    State(engine): State<Engine>,
    request: Result<Json<HoldRequest>, JsonRejection>,
) -> Response {
    let bad = |why: String| refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why);
    let HoldRequest { id, step, at } = match request {
        Ok(Json(request)) => request,
        Err(error) => return bad(error.body_text()),
    };
    let holding = Holding { engine: &engine, id };
    let answer = match (step, at.unwrap_or_default().parse::<Cut>()) {
        (HoldStep::Begin, _) => holding.begin().await,
        (HoldStep::Until, Ok(cut)) => Box::pin(holding.until(cut)).await,
        (HoldStep::Xa, Ok(from)) => holding.xa_events(from).await,
        (HoldStep::Until | HoldStep::Xa, Err(why)) => return bad(format!("at: {why}")),
        (HoldStep::Renew, _) => Box::pin(holding.renew_unless_blocked()).await,
        (HoldStep::End, _) => {
            engine.parts.verifications.end(&holding.id, &engine.parts.hold);
            Ok(HoldAnswer::default())
        }
    };
    match answer {
        Ok(answer) => Json(answer).into_response(),
        Err(Coded { code, text }) => refuse(StatusCode::CONFLICT, code, text),
    }
}

struct Holding<'a> {
    engine: &'a Engine,
    id: String,
}

impl Holding<'_> {
    fn refused(&self, why: impl std::fmt::Display) -> Coded {
        Coded::new(Code::HOLD, format!("{} cannot be held: {why}", self.engine.parts.config.name))
    }

    fn renew(&self, change: impl FnOnce()) -> Result<(), Coded> {
        let parts = &self.engine.parts;
        let renewed = parts.verifications.renew_and(&self.id, parts.config.name.as_str(), change);
        renewed.map(drop).map_err(|_| {
            self.refused("its lease has ended, after a change of source, a restart, or 15 s without a request")
        })
    }

    /// A PostgreSQL standby has the table locks of the transactions that were open at the cut, for as long as it is held.
    async fn renew_unless_blocked(&self) -> Result<HoldAnswer, Coded> {
        self.renew(|| {})?;
        if let Some(config) = self.engine.parts.config.postgres_server() {
            let ask = async { postgres::Session::connect(config).await?.waits_for_replay().await };
            if let Ok(Ok(true)) = tokio::time::timeout(CHECK_WITHIN, ask).await {
                return Err(self.refused(
                    "a query waits for a table that DDL or LOCK TABLE had locked at the source at that \
                     instant; repeat the command when that transaction has ended",
                ));
            }
        }
        Ok(HoldAnswer::default())
    }

    async fn read_log<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LogReader) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, Coded> {
        let reader = self.engine.parts.log.reader().clone();
        let done = tokio::task::spawn_blocking(move || read(&reader)).await;
        done.map_err(anyhow::Error::from)
            .flatten()
            .map_err(|error| self.refused(format!("{error:#}")))
    }

    async fn begin(&self) -> Result<HoldAnswer, Coded> {
        let parts = &self.engine.parts;
        let state = parts.shared.now();
        if state.role != MemberRole::Replica || !state.serves_reads() {
            return Err(
                self.refused(format!("it is not a replica that serves reads ({})", state.phase))
            );
        }
        if parts.view.borrow().as_ref().is_some_and(|view| view.ack == AckWhen::Applied) {
            return Err(self.refused("with ack = \"applied\", COMMITs could wait for it"));
        }
        let begun = parts.verifications.begin(&self.id, parts.config.name.as_str(), &parts.hold);
        begun.map_err(|_| self.refused("another hold or a verification is running there"))?;
        self.renew(|| parts.hold.here_for_operator())?;
        let released = parts.hold.held_at().await.flatten();
        let released = released.ok_or_else(|| self.refused("its applier is not running"))?;
        let at = self.read_log(move |log| cut_at(log, released)).await?;
        Ok(HoldAnswer { at: Some(at), ..HoldAnswer::default() })
    }

    async fn until(&self, cut: Cut) -> Result<HoldAnswer, Coded> {
        let parts = &self.engine.parts;
        self.renew(|| {})?;
        let visible = *parts.log.visible().borrow();
        let Some(last) = self.read_log(move |log| last_within(log, cut, visible)).await? else {
            return Ok(HoldAnswer::default());
        };
        self.renew(|| parts.hold.up_to(last))?;
        let mut watched = parts.applied.watch();
        let reached = watched.wait_for(|now| now.is_some_and(|(lsn, _)| lsn >= last));
        drop(tokio::time::timeout(APPLY_WITHIN, reached).await);
        let applied = parts.applied.now().map(|(lsn, _)| lsn);
        if applied.max(parts.hold.released()) > Some(last) {
            return Err(self.refused(format!("it is already past {cut}; choose a later time")));
        }
        let Some(applied) = applied.filter(|_| parts.shared.now().serves_reads()) else {
            return Ok(HoldAnswer::default());
        };
        // The first chunks of a large transaction never count as applied.
        if applied < last && !self.read_log(move |log| Ok(same_data(log, applied, last)?)).await? {
            return Ok(HoldAnswer::default());
        }
        let oldest_prepared = match self.oldest_prepared().await? {
            Some(lsn) => Some(self.read_log(move |log| cut_at(log, lsn)).await?),
            None => None,
        };
        Ok(HoldAnswer { at: Some(cut.to_string()), oldest_prepared, events: Vec::new() })
    }

    async fn oldest_prepared(&self) -> Result<Option<Lsn>, Coded> {
        if let Some(server) = self.engine.mysql_server() {
            let needs = apply::needs(server).await;
            return Ok(needs.map_err(|error| self.refused(causes(&error)))?.prepared);
        }
        let Some(config) = self.engine.parts.config.postgres() else { return Ok(None) };
        let read = async { Checkpoint::read(&Box::pin(Session::connect(config)).await?).await };
        let checkpoint = read.await.map_err(|error| self.refused(error))?;
        Ok(checkpoint.position.and_then(|position| position.unfinished))
    }

    async fn xa_events(&self, from: Cut) -> Result<HoldAnswer, Coded> {
        self.renew(|| {})?;
        let visible = *self.engine.parts.log.visible().borrow();
        let visible = visible.ok_or_else(|| self.refused("it does not know the commit point"))?;
        self.read_log(move |log| {
            let first = match log.find(&Find::Timestamp(from.0)) {
                Err(wal::Error::Gone { .. }) => log.first_lsn(),
                found => found?,
            };
            let events = xa_branches::events(log, first.unwrap_or(visible.next()), visible)?;
            let events = events.filter_map(Result::transpose).take(EVENTS_MAX);
            let events: Vec<Event> = events.collect::<Result<_, _>>()?;
            let at = match events.get(EVENTS_MAX - 1) {
                Some(last) => Cut(last.timestamp).to_string(),
                None => cut_at(log, visible)?,
            };
            Ok(HoldAnswer { at: Some(at), oldest_prepared: None, events })
        })
        .await
    }
}

fn cut_at(log: &LogReader, lsn: Lsn) -> anyhow::Result<String> {
    let record = log.record_at(lsn)?.ok_or_else(|| anyhow::anyhow!("the log lacks LSN {lsn}"))?;
    Ok(Cut(record.timestamp).to_string())
}

/// The last record at or below `cut`. `None` until a committed record shows that no other can follow (I11).
fn last_within(log: &LogReader, cut: Cut, visible: Option<Lsn>) -> anyhow::Result<Option<Lsn>> {
    let found = log.find(&Find::Timestamp(cut.0))?.filter(|lsn| Some(*lsn) <= visible);
    let Some(record) = found.map(|lsn| log.record_at(lsn)).transpose()?.flatten() else {
        return Ok(None);
    };
    let last = cut.last_record((record.lsn, record.timestamp));
    last.map(Some).ok_or_else(|| anyhow::anyhow!("{cut} is before the cluster's first record"))
}
