//! Changes of members, timestamp servers and the quorum policy.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::cluster::{DomainName, MemberName};
use plimsoll_node::config::check_address;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_node::openapi::{Route, Routes};
use plimsoll_node::wall_clock::Time;
use plimsoll_replication::quorum::explain::explain;
use plimsoll_replication::quorum::weights::Weighing;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;

use super::bodies::Change;
use super::{Api, Leading, STANDBY, parsed, stopping};
use crate::engine::{Member, Replacing, Wanted};
use crate::observed::delays::Delays;
use plimsoll_replication::quorum::explain::Explanation;
use plimsoll_replication::timestamp::Roster;

const BOOTSTRAP: (u16, &str) = (503, "Or the cluster is still being set up.");

pub(super) fn routes(api: &mut Routes<Arc<Api>>) {
    let route = member_change(api.post("/v1/members/{name}/add", add, "addMember", "Add a member"));
    parsed(route).query::<NewMember>(&[
        ("listen", "`host:port` of its agent's `listen`."),
        ("witness", "It is a witness, or a PostgreSQL replica of a MySQL or MariaDB source."),
        ("domain", "Its failure domain."),
    ]);
    member_change(api.post("/v1/members/{name}/remove", remove, "removeMember", "Remove a member"));
    let summary = "Make a member that lost its log a voter again";
    member_change(api.post("/v1/members/{name}/replace", replace, "replaceMember", summary));
    api.get("/v1/timestamps", get_timestamps, "timestampServers", "List the timestamp servers")
        .json::<Roster>(200, "The active timestamp servers.")
        .errors(&[STANDBY, BOOTSTRAP]);
    let summary = "Replace a member's timestamp server";
    let route = api.post(
        "/v1/timestamps/{name}/replace",
        replace_timestamps,
        "replaceTimestampServer",
        summary,
    );
    parsed(member_change(route))
        .query::<With>(&[("with", "The member to run the new one. Default: the same member.")]);
    api.get("/v1/quorum", get_quorum, "quorum", "Explain the quorum policy")
        .json::<Explanation>(200, "The active policy and the failures that it survives.")
        .errors(&[STANDBY, BOOTSTRAP]);
    parsed(change(api.post("/v1/quorum", set_rule, "setQuorum", "Change the quorum policy")))
        .details("Settings that are left out keep their value.")
        .query::<NewRule>(&[
            ("tolerate", "COMMIT waits for this many members plus one."),
            ("domains", "Those members must be in at least this many failure domains."),
            ("weighted", "Weight the members by their measured latency."),
        ]);
    let summary = "Weaken the quorum policy to the members that are reachable";
    change(api.post("/v1/quorum/degrade", degrade, "degradeQuorum", summary))
        .details("Unblocks COMMITs after the quorum is lost, at the cost of durability.");
}

/// The responses to a change of members or of the quorum policy.
pub(super) fn change(route: Route<'_>) -> Route<'_> {
    route
        .json::<Change>(200, "The change is already in effect.")
        .json::<Change>(202, "The change has started, or is waiting for the member's agent.")
        .errors(&[(409, "The change is not possible now."), STANDBY])
}

fn member_change(route: Route<'_>) -> Route<'_> {
    change(route).name("The member's name.").errors(&[(404, "No such member.")])
}

/// What the rule in force survives and what it costs.
async fn get_quorum(api: Leading) -> Response {
    let snapshot = api.core.snapshot();
    let configs = snapshot.state.commit();
    if configs.is_empty() {
        let text = "no quorum policy is active yet: the cluster is being set up";
        return refuse(StatusCode::SERVICE_UNAVAILABLE, Code::BOOTSTRAP, text);
    }
    let mut explained = explain(&configs, &snapshot.setting(api.api.policy.automatic));
    let delays = Delays::new(&snapshot, &api.reports.lock(), Instant::now()).misweighed();
    explained.warnings.extend(delays);
    Json(explained).into_response()
}

/// For whoever takes timestamps and is no member.
async fn get_timestamps(api: Leading) -> Response {
    match api.core.snapshot().view.roster() {
        Some(roster) => Json(roster).into_response(),
        None => {
            let text = "there are no timestamp servers yet: the cluster is being set up";
            refuse(StatusCode::SERVICE_UNAVAILABLE, Code::BOOTSTRAP, text)
        }
    }
}

#[derive(Deserialize, JsonSchema)]
struct With {
    with: Option<String>,
}

async fn replace_timestamps(
    api: Leading,
    Path(name): Path<String>,
    Query(With { with }): Query<With>,
) -> Response {
    let with = with.unwrap_or_else(|| name.clone());
    match (MemberName::new(name), MemberName::new(with)) {
        (Ok(member), Ok(with)) => {
            let either = format!("{member} or {with}");
            replacing(api.core.replace_timestamps(member, with).await, &either)
        }
        (Err(bad), _) | (_, Err(bad)) => refuse(StatusCode::BAD_REQUEST, Code::WRONG_MEMBER, bad),
    }
}

/// A new member, as in `coordinator.members`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewMember {
    listen: String,
    #[serde(default)]
    witness: bool,
    domain: Option<DomainName>,
}

async fn add(
    api: Leading,
    Path(name): Path<String>,
    Query(NewMember { listen, witness, domain }): Query<NewMember>,
) -> Response {
    if let Err(bad) = check_address(&listen) {
        return refuse(StatusCode::BAD_REQUEST, Code::CONFIG_ADDRESS, bad);
    }
    let member = |name| Wanted::Added(Member { name, listen, has_server: !witness, domain });
    change_of(&api, name, member).await
}

async fn remove(api: Leading, Path(name): Path<String>) -> Response {
    change_of(&api, name, Wanted::Removed).await
}

async fn replace(api: Leading, Path(name): Path<String>) -> Response {
    change_of(&api, name, Wanted::Replaced).await
}

async fn change_of(
    api: &Leading,
    name: String,
    wanted: impl FnOnce(MemberName) -> Wanted,
) -> Response {
    match MemberName::new(name) {
        Ok(member) => replacing(api.core.change(wanted(member.clone())).await, member.as_str()),
        Err(bad) => refuse(StatusCode::BAD_REQUEST, Code::WRONG_MEMBER, bad),
    }
}

/// Whatever is not named stays.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewRule {
    tolerate: Option<usize>,
    domains: Option<usize>,
    /// `true`: by what is measured now.
    weighted: Option<bool>,
}

async fn set_rule(
    api: Leading,
    Query(NewRule { tolerate, domains, weighted }): Query<NewRule>,
) -> Response {
    let weights = match weighted {
        None => Weighing::Stays,
        Some(false) => Weighing::Equal,
        Some(true) => match api.order() {
            Some(order) => Weighing::By(order),
            None => {
                let text = "no latency measurements yet: agents measure every ten seconds, and the \
                     source's agent must be reporting";
                return refuse(StatusCode::CONFLICT, Code::CHANGE_REFUSED, text);
            }
        },
    };
    replacing(api.core.change(Wanted::QuorumPolicy { tolerate, domains, weights }).await, "nobody")
}

async fn degrade(api: Leading) -> Response {
    let now = Time::now().micros();
    let commits = api.reports.lock().commits(Instant::now());
    replacing(api.core.change(Wanted::Degraded { commits, now }).await, "nobody")
}

pub(super) fn replacing(outcome: Option<Replacing>, member: &str) -> Response {
    let accepted = |change: Change| (StatusCode::ACCEPTED, Json(change)).into_response();
    match outcome {
        Some(Replacing::Started { generation }) => accepted(Change::Joining { generation }),
        Some(Replacing::Expected(why)) => accepted(Change::Expected { why: why.to_owned() }),
        Some(Replacing::Counts { generation }) => {
            Json(Change::Counts { generation }).into_response()
        }
        Some(Replacing::Unknown) => {
            let text = format!("{member} is not a member of this cluster");
            refuse(StatusCode::NOT_FOUND, Code::WRONG_MEMBER, text)
        }
        Some(Replacing::Refused(why)) => refuse(StatusCode::CONFLICT, why.code, why.text),
        None => stopping(),
    }
}
