//! Switchover, forced promotion, and moves of the coordinator.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::refuse;
use plimsoll_node::openapi::Routes;
use plimsoll_node::wall_clock::Time;
use schemars::JsonSchema;
use serde::Deserialize;

use super::bodies::Switchover;
use super::membership::{change, replacing};
use super::{Api, Leading, STANDBY, parsed, stopping};
use crate::engine::{Switching, Wanted};
use crate::failover::analysis::{Question, analyze};
use crate::failover::cause::Cause;
use crate::failover::choose::Candidate;
use crate::failover::forced::{self, Outlook};
use crate::failover::veto::Evidence;
use crate::managed::Peers;
use crate::observed::cluster::Observed;

const TO: &str = "The member to promote. Default: the best candidate.";

pub(super) fn routes(api: &mut Routes<Arc<Api>>) {
    api.get("/v1/successors", successors, "successors", "List the failover candidates")
        .json::<Vec<Candidate>>(200, "The best candidate comes first.")
        .errors(&[STANDBY]);
    parsed(api.post("/v1/switchover", switchover, "switchover", "Make another server the source"))
        .query::<To>(&[("to", TO)])
        .json::<Switchover>(202, "Started. `/v1/status` shows the progress.")
        .errors(&[(409, "A switchover is not possible now."), STANDBY]);
    parsed(api.post("/v1/cutover", cutover, "cutover", "Move from an external source to a replica"))
        .details("The last step of `plimsoll cutover`, which first compares the data and waits until writes have stopped.")
        .query::<To>(&[("to", TO)])
        .json::<Switchover>(202, "Started. `/v1/status` shows the progress.")
        .errors(&[(409, "The source is not external, or cannot be left now."), STANDBY]);
    parsed(api.get(
        "/v1/promote",
        outlook,
        "planPromotion",
        "Show what a forced promotion would lose",
    ))
    .query::<To>(&[("to", TO)])
    .json::<Outlook>(200, "Nothing was changed.")
    .errors(&[(409, "A forced promotion is not possible now."), STANDBY]);
    parsed(change(api.post(
        "/v1/promote",
        promote,
        "promote",
        "Force a promotion without a quorum",
    )))
    .details("Can lose acknowledged transactions. Check `GET /v1/promote` first.")
    .query::<To>(&[("to", TO)])
    .query::<Accepted>(&[(
        "here",
        "The plan's `here`, separated by commas. The request fails if one is now unreachable.",
    )]);
    api.post(
        "/v1/coordinators/take-over",
        take_over,
        "takeOver",
        "Continue with this coordinator alone",
    )
    .details(
        "Removes the other nodes from a managed etcd that has lost its quorum (PLM754). Their \
             hosts must be down.",
    )
    .json::<TakingOver>(202, "This coordinator leads within a few seconds.")
    .errors(&[(409, "It is not the last running coordinator of a managed etcd.")]);
    parsed(api.post(
        "/v1/coordinators/move",
        move_store,
        "moveCoordinator",
        "Move the only coordinator to another host",
    ))
    .query::<To>(&[("to", "The member on that host. Required.")])
    .json::<Moving>(202, "Started. That host's coordinator leads within a few seconds.")
    .errors(&[(409, "The store is in etcd, or that host runs no coordinator."), STANDBY]);
}

/// Who would follow if the source died now, the best first.
async fn successors(api: Leading) -> Json<Vec<Candidate>> {
    let snapshot = api.core.snapshot();
    let question = Question::Supposed(Cause::ServerDown);
    Json(analyze(Observed::now(&snapshot, &api.reports.lock()), &api.api.policy, question).ranking)
}

#[derive(Deserialize, JsonSchema)]
struct To {
    to: Option<String>,
}

async fn switchover(api: Leading, Query(to): Query<To>) -> Response {
    match unless_external(&api) {
        Ok(()) => switch(api, to).await,
        Err(why) => refuse(StatusCode::CONFLICT, why.code, why.text),
    }
}

async fn cutover(api: Leading, Query(to): Query<To>) -> Response {
    if unless_external(&api).is_ok() {
        let text = "the source is not external: use `plimsoll switchover`";
        return refuse(StatusCode::CONFLICT, Code::CUTOVER, text);
    }
    switch(api, to).await
}

async fn switch(api: Leading, To { to }: To) -> Response {
    let to = match to.map(MemberName::new).transpose() {
        Ok(to) => to,
        Err(bad) => return refuse(StatusCode::BAD_REQUEST, Code::WRONG_MEMBER, bad),
    };
    match api.core.switch(to).await {
        Some(Switching::Started { from, to }) => {
            (StatusCode::ACCEPTED, Json(Switchover { from, to })).into_response()
        }
        Some(Switching::Refused(why)) => refuse(StatusCode::CONFLICT, why.code, why.text),
        None => stopping(),
    }
}

/// What a promotion by force would lose.
async fn outlook(api: Leading, Query(to): Query<To>) -> Response {
    match plan_promotion(&api, to) {
        Ok(outlook) => Json(outlook).into_response(),
        Err(why) => refuse(StatusCode::CONFLICT, why.code, why.text),
    }
}

#[derive(Deserialize, JsonSchema)]
struct Accepted {
    /// Names with commas between them: on whose logs the answer to the question was based.
    here: Option<String>,
}

async fn promote(
    api: Leading,
    Query(to): Query<To>,
    Query(Accepted { here: named }): Query<Accepted>,
) -> Response {
    let now = Time::now().micros();
    let named = named.unwrap_or_default();
    let gone = |here: &[MemberName]| {
        let mut named = named.split(',').filter(|name| !name.is_empty());
        named.any(|name| !here.iter().any(|one| one.as_str() == name))
    };
    match plan_promotion(&api, to) {
        Ok(Outlook { here, .. }) if gone(&here) => {
            let text = "a member whose log was included in the loss estimate is no longer available: \
                 check again what would be lost";
            refuse(StatusCode::CONFLICT, Code::CHANGE_REFUSED, text)
        }
        Ok(Outlook { to, kept, .. }) => {
            replacing(api.core.change(Wanted::Forced { to, kept, now }).await, "nobody")
        }
        Err(why) => refuse(StatusCode::CONFLICT, why.code, why.text),
    }
}

fn plan_promotion(api: &Leading, To { to }: To) -> Result<Outlook, Coded> {
    unless_external(api)?;
    let to = to.map(MemberName::new).transpose();
    let to = to.map_err(|bad| Coded::new(Code::WRONG_MEMBER, bad.to_string()))?;
    let (snapshot, reports) = (api.core.snapshot(), api.reports.lock());
    let observed = Observed::now(&snapshot, &reports);
    if let Some(obstacle) = Evidence::of(observed).still_commits(observed) {
        return Err(obstacle.refusal(observed.source()));
    }
    forced::outlook(&snapshot, &reports, to, observed.now, observed.wall)
        .map_err(|why| Coded::new(Code::SWITCHOVER, why))
}

/// Served without a leader, of which there is none.
async fn take_over(State(api): State<Arc<Api>>) -> Response {
    if api.peers.as_ref().is_some_and(Peers::take_over) {
        return (StatusCode::ACCEPTED, Json(TakingOver { state: "taking_over" })).into_response();
    }
    let text = "this is not the last running coordinator of a managed etcd; nothing was changed";
    refuse(StatusCode::CONFLICT, Code::CHANGE_REFUSED, text)
}

async fn move_store(leading: Leading, Query(To { to }): Query<To>) -> Response {
    let to = match MemberName::new(to.unwrap_or_default()) {
        Ok(to) => to,
        Err(bad) => return refuse(StatusCode::BAD_REQUEST, Code::WRONG_MEMBER, bad),
    };
    let requested = match &leading.api.peers {
        _ if leading.core.snapshot().state.member(&to).is_none() => {
            Err(format!("{to} is not a member of this cluster"))
        }
        Some(peers) => peers.request_move(&to),
        None => {
            Err("this coordinator has no managed_etcd: run `plimsoll coordinator enable --all` on its host"
                .to_owned())
        }
    };
    match requested {
        Ok(()) => (StatusCode::ACCEPTED, Json(Moving { to })).into_response(),
        Err(why) => refuse(StatusCode::CONFLICT, Code::CHANGE_REFUSED, why),
    }
}

/// Refuses requests that would make an external source wait, or replace it.
pub(super) fn unless_external(api: &Leading) -> Result<(), Coded> {
    let snapshot = api.core.snapshot();
    let text = format!(
        "the source {} is external: Plimsoll only reads it, and can neither make its commits wait nor stop them. `plimsoll cutover` moves to a replica",
        snapshot.state.source
    );
    if snapshot.controls.external { Err(Coded::new(Code::EXTERNAL_SOURCE, text)) } else { Ok(()) }
}

/// A move of the coordinator has begun.
#[derive(serde::Serialize, JsonSchema)]
struct Moving {
    /// The member whose host gets it.
    to: MemberName,
}

/// A takeover has begun.
#[derive(serde::Serialize, JsonSchema)]
struct TakingOver {
    /// `taking_over`.
    state: &'static str,
}
