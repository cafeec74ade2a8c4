//! The routes that need no engine.

use axum::extract::FromRef;
use plimsoll_node::http::MaxLag;
use plimsoll_node::openapi::Routes;

use super::bodies::{NewToken, WallClock};
use super::status::{Is, RoleCheck, Status};
use super::throttle::ReplicaThrottle;
use super::token::{Applied, Of, Wait, WaitTimeout};
use super::{metrics, status, throttle, token};
use crate::parts::Parts;

pub(crate) const WITNESS: (u16, &str) = (409, "This member is a witness.");

pub(crate) fn common<S>(api: &mut Routes<S>)
where
    S: Clone + Send + Sync + 'static,
    Parts: FromRef<S>,
{
    api.health();
    api.metrics_and_secrets(metrics::metrics);
    api.get("/v1/status", status::status, "agentStatus", "Get this member's status")
        .json::<Status>(200, "The agent's status.");
    api.get("/v1/role", status::role, "role", "Check this member's role, for a load balancer")
        .query::<Is>(&[
            ("is", "`source` (default) or `replica`."),
            (
                "max_lag",
                "The highest acceptable lag of a replica, such as `5s`. Default: no limit.",
            ),
        ])
        .json::<RoleCheck>(200, "The server has that role and is serving.")
        .json::<RoleCheck>(
            503,
            "It has another role, is not serving, lags too much, or is a delayed or paused standby.",
        );
    api.get(
        "/v1/throttle",
        throttle::throttle,
        "throttle",
        "Check whether a bulk job may continue",
    )
    .details("An agent checks its own replica's lag; the coordinator checks all replicas.")
    .query::<MaxLag>(&[("max_lag", "The highest acceptable lag. Default: `1500ms`.")])
    .text(400, "text/plain", "")
    .json::<ReplicaThrottle>(200, "Continue.")
    .json::<ReplicaThrottle>(429, "Wait.")
    .errors(&[(409, "This member is not a replica.")]);
    api.get("/v1/token", token::token, "token", "Get a read-your-writes token")
        .details("Ask the source's agent. The token covers every COMMIT that returned before.")
        .query::<Of>(&[
            ("gtid", "Get this transaction's token instead. Any member can answer."),
            (
                "closed",
                "First commit a heartbeat, so that the token's timestamp is the present time.",
            ),
        ])
        .json::<NewToken>(200, "The token.")
        .errors(&[
            (404, "The GTID is not committed in this member's log."),
            (503, "This is not the source, or its log has not caught up in observe mode."),
        ]);
    api.get("/v1/clock", token::clock, "clock", "Read this host's wall clock")
        .json::<WallClock>(200, "The time.");
    api.get("/v1/wait", token::wait, "wait", "Wait until this member's server has applied a token")
        .query::<Wait>(&[("after", "A token, or the middleware's `Plimsoll-Timestamp` header."), ("timeout", "Default: `1s`. At most `60s`."), ("tables", "At a PostgreSQL replica, wait only for these: `database.table`, separated by commas. Default: all.")])
        .required("after")
        .json::<Applied>(200, "The server has applied everything that the token covers.")
        .errors(&[WITNESS, (503, "The replica serves no reads because its data is in doubt.")])
        .json::<WaitTimeout>(504, "The timeout expired.");
}
