//! Protection, durability, the pause of failover, and the log format.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_node::openapi::{Route, Routes};
use plimsoll_replication::quorum::rule;
use plimsoll_replication::report::{Controls, Durability};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;

use super::bodies::Finalized;
use super::failover::unless_external;
use super::{Api, Leading, STANDBY, parsed, stopping};
use crate::engine::Finalizing;
use crate::status::Mode;

/// Beyond this, a host's clock is outvoted.
const CLOCK_SKEW_MAX: Duration = Duration::from_millis(250);

pub(super) fn routes(api: &mut Routes<Arc<Api>>) {
    let observe = |api| control(api, |now| now.observe = true);
    let local = |api| control(api, |now| now.durability = Durability::Local);
    let pause = |api| control(api, |now| now.paused = true);
    let resume = |api| control(api, |now| now.paused = false);
    let summary = "Make COMMITs wait for the quorum";
    parsed(stored(api.post("/v1/protect/on", protect_on, "protectOn", summary)))
        .query::<Force>(&[("force", "Also if the quorum tolerates the loss of no member.")]);
    stored(api.post("/v1/protect/off", observe, "protectOff", "Switch to observe mode"));
    let summary = "Make every server flush at COMMIT";
    stored(api.post("/v1/durability/local", local, "localDurability", summary));
    let summary = "Let only the quorum flush at COMMIT";
    stored(api.post("/v1/durability/quorum", quorum_durability, "quorumDurability", summary));
    stored(api.post("/v1/pause", pause, "pause", "Suspend automatic failover"));
    stored(api.post("/v1/resume", resume, "resume", "Resume automatic failover"));
    let summary = "Order commits between clusters";
    parsed(stored(api.post("/v1/max-clock-skew", max_clock_skew, "maxClockSkew", summary)))
        .query::<Skew>(&[(
            "value",
            "The most that the sources' clocks differ, up to `250ms`, or `off`.",
        )]);
    api.post(
        "/v1/upgrade/finalize",
        finalize,
        "finalizeUpgrade",
        "Switch to the newest common log format",
    )
    .json::<Finalized>(200, "The format is active.")
    .errors(&[(409, "The format cannot be changed now."), STANDBY]);
}

fn stored(route: Route<'_>) -> Route<'_> {
    route
        .json::<Stored>(200, "The setting is stored.")
        .errors(&[(409, "The setting cannot be changed now."), STANDBY])
}

#[derive(Deserialize, JsonSchema)]
struct Force {
    #[serde(default)]
    force: bool,
}

async fn protect_on(api: Leading, Query(Force { force }): Query<Force>) -> Response {
    if let Err(why) = unless_external(&api) {
        return refuse(StatusCode::CONFLICT, why.code, why.text);
    }
    let snapshot = api.core.snapshot();
    let is_alone = snapshot.state.commit().iter().all(|config| rule::may_be_lost(config) == 0);
    if is_alone && snapshot.controls.observe && !force {
        let text = "with tolerate = 0, a commit waits for one log only, and does not survive the loss of the \
                    source's host. Add members until there are three, of which one can be a witness; with three, run \
                    `plimsoll quorum set --tolerate 1`. To protect against a server crash only, pass --force (force=true)";
        return refuse(StatusCode::CONFLICT, Code::PROTECTION_LIMITED, text);
    }
    // An agent that has just started registers here before the source has reconnected to it, and the source
    // reports that up to a second later. Clients wait 5 s for the answer.
    let until = Instant::now() + Duration::from_secs(4);
    let mut waiting_for = api.status().waiting_for;
    while !waiting_for.is_empty() && Instant::now() < until {
        tokio::time::sleep(Duration::from_millis(50)).await;
        waiting_for = api.status().waiting_for;
    }
    if !waiting_for.is_empty() {
        let text = format!(
            "COMMITs would wait for {}: start the missing agents, then run this again",
            waiting_for.join(", ")
        );
        return refuse(StatusCode::CONFLICT, Code::QUORUM_LACKS, text);
    }
    control(api, |now| (now.observe, now.protect_requests) = (false, now.protect_requests + 1))
        .await
}

async fn quorum_durability(api: Leading) -> Response {
    if api.core.snapshot().state.log_format.is_postgres() {
        let text = "quorum durability needs a MySQL or MariaDB source: PostgreSQL sends only WAL that it has flushed";
        return refuse(StatusCode::CONFLICT, Code::NOT_FOR_POSTGRES, text);
    }
    control(api, |now| now.durability = Durability::Quorum).await
}

#[derive(Deserialize, JsonSchema)]
struct Skew {
    value: String,
}

async fn max_clock_skew(api: Leading, Query(Skew { value }): Query<Skew>) -> Response {
    let skew = match plimsoll_node::config::duration(&value) {
        _ if value == "off" => None,
        Ok(skew) if skew <= CLOCK_SKEW_MAX => Some(skew).filter(|skew| !skew.is_zero()),
        _ => {
            let text = format!(
                "{value:?} is not usable; write a duration up to 250ms, such as 2ms, or off"
            );
            return refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, text);
        }
    };
    control(api, move |now| now.max_clock_skew = skew).await
}

async fn control(api: Leading, change: impl FnOnce(&mut Controls) + Send + 'static) -> Response {
    if let Some(old) = &api.core.snapshot().old {
        return refuse(StatusCode::CONFLICT, old.code, &old.text);
    }
    if api.core.control(change).await.is_none() {
        return stopping();
    }
    let Controls { observe, paused, durability, .. } = api.core.snapshot().controls;
    let mode = if observe { Mode::Observe } else { Mode::Protect };
    Json(Stored { mode, paused, durability }).into_response()
}

async fn finalize(api: Leading) -> Response {
    match api.core.finalize().await {
        Some(Finalizing::Raised { from, to }) => {
            Json(Finalized { log_format: to, before: from }).into_response()
        }
        Some(Finalizing::InForce(format)) => {
            Json(Finalized { log_format: format, before: format }).into_response()
        }
        Some(Finalizing::Refused(why)) => refuse(StatusCode::CONFLICT, why.code, why.text),
        None => stopping(),
    }
}

/// The cluster's mode.
#[derive(serde::Serialize, JsonSchema)]
#[schemars(rename = "Controls")]
struct Stored {
    mode: Mode,
    /// Automatic failover is suspended.
    paused: bool,
    durability: Durability,
}
