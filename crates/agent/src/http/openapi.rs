//! The OpenAPI description of the agent's HTTP routes. The types here describe bodies that the handlers
//! write with `json!`.

#![expect(dead_code, reason = "the types here only describe JSON")]

use plimsoll_node::cluster::Shipper;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::http::MaxLag;
use plimsoll_node::openapi::Api;
use plimsoll_replication::report::MemberRole;
use schemars::JsonSchema;
use serde_json::Value;
use wal::{Lsn, Timestamp};

use super::status::{Is, LogStatus, Status};
use super::token::{Of, Wait};
use crate::state::Released;
use crate::storage::retention::{Holder, Kind};

pub(crate) const WITNESS: (u16, &str) = (409, "This member is a witness.");

/// The agent's OpenAPI document, with the routes that `more` adds.
pub(crate) fn describe(more: fn(&mut Api)) -> Value {
    let mut api = Api::new("agent");
    monitoring(&mut api);
    tokens(&mut api);
    more(&mut api);
    status_wording(&mut api);
    log_wording(&mut api);
    api.finish("One member's status, tokens, change feed and maintenance, at `agent.http`.")
}

fn monitoring(api: &mut Api) {
    api.get("/v1/status", "agentStatus", "Get this member's status")
        .json::<Status>(200, "The agent's status.");
    api.get("/v1/role", "role", "Check this member's role, for a load balancer")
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
            "It has another role, is not serving, lags too much, or is a delayed standby.",
        );
    api.get("/v1/throttle", "throttle", "Check whether a bulk job may continue")
        .details("An agent checks its own replica's lag; the coordinator checks all replicas.")
        .query::<MaxLag>(&[("max_lag", "The highest acceptable lag. Default: `1500ms`.")])
        .text(400, "text/plain", "")
        .json::<ReplicaThrottle>(200, "Continue.")
        .json::<ReplicaThrottle>(429, "Wait.")
        .errors(&[(409, "This member is not a replica.")]);
}

fn tokens(api: &mut Api) {
    api.get("/v1/token", "token", "Get a read-your-writes token")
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
    api.get("/v1/clock", "clock", "Read this host's wall clock")
        .json::<WallClock>(200, "The time.");
    api.get("/v1/wait", "wait", "Wait until this member's server has applied a token")
        .query::<Wait>(&[("after", "A token, or the middleware's `Plimsoll-Timestamp` header."), ("timeout", "Default: `1s`. At most `60s`."), ("tables", "At a PostgreSQL replica, wait only for these: `database.table`, separated by commas. Default: all.")])
        .required("after")
        .json::<Applied>(200, "The server has applied everything that the token covers.")
        .errors(&[WITNESS, (503, "The replica serves no reads because its data is in doubt.")])
        .json::<WaitTimeout>(504, "The timeout expired.");
}

fn status_wording(api: &mut Api) {
    api.reword::<Status>(
        "An agent's status.",
        &[
            ("name", "The member's name."),
            ("phase", "What the agent is doing."),
            ("alarms", "Active alarms, by topic."),
            ("waiting_for", "The members that a blocked COMMIT waits for."),
            ("peers", "Members with a connection problem, and the problem."),
            ("serving", "The server is writable as the source, or serves reads as a replica."),
            ("gone", "Source only: the server accepts no connections."),
            ("stuck", "Source only: the server answers but commits nothing, despite a quorum."),
            ("unfit", "Replica only: why its server cannot be promoted."),
            ("observing", "Source only: COMMITs do not wait for the quorum, by design or not yet."),
            ("released", "Source only: the last acknowledged record, which a token covers."),
            ("acknowledged", "Source only: the last acknowledged binlog position."),
            ("protection", "Source only: whether COMMITs wait for the quorum."),
            ("reasons", "Why COMMITs are not protected."),
            ("promised", "The newest epoch that this member has accepted."),
            ("written", "The last record written to the log."),
            ("flushed", "The last record on disk."),
            ("visible", "The last record known to be committed."),
            ("applied", "The last record that the server has applied."),
            ("applied_timestamp", "That record's timestamp."),
            ("no_room", "The log's disk is full."),
            ("consumers_need", "The lowest LSN that a change feed consumer still needs."),
        ],
    );
    api.reword::<MemberRole>(
        "A member's role.",
        &[
            ("source", "Captures its server's binlog and ships it."),
            ("replica", "Stores the log and applies it to its server."),
            ("witness", "Only stores the log."),
        ],
    );
    api.reword::<Released>("An acknowledged record of the current epoch.", &[]);
    api.reword::<Shipper>(
        "An epoch and its grant.",
        &[("epoch", "The epoch."), ("grant", "The ID of the coordinator's grant.")],
    );
}

fn log_wording(api: &mut Api) {
    api.reword::<LogStatus>(
        "The log's size and retention.",
        &[
            ("first", "The oldest record on this member's disk."),
            ("bytes", "The size on disk."),
            ("archived", "The last record in the archive."),
            ("held_by", "What prevents the deletion of old segments, the lowest LSN first."),
            ("held_bytes", "Bytes that retention would otherwise have deleted."),
            ("held_seconds", "The age of the oldest of those."),
        ],
    );
    api.reword::<Holder>(
        "Something that still needs old records.",
        &[("lsn", "The first record that it needs; `null` means all.")],
    );
    api.reword::<Kind>(
        "Why records are kept.",
        &[
            ("consumer", "A consumer has not acknowledged them."),
            ("archive", "They are not archived yet."),
            ("member", "Another member's log or server lacks them."),
            ("visible", "They are not known to be committed."),
            ("applier", "This member's server has not applied them."),
            ("prepared", "They hold a prepared XA transaction."),
            ("resume", "They hold the source's last transaction, where capture resumes."),
        ],
    );
}

/// A member's role and activity.
#[derive(JsonSchema)]
struct RoleCheck {
    role: MemberRole,
    /// What the agent is doing.
    state: String,
    /// Why a replica is too far behind, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    stale: Option<String>,
}

/// The result of a lag check of one replica.
#[derive(JsonSchema)]
struct ReplicaThrottle {
    /// The reason to wait, or `null`.
    error: Option<String>,
    code: Option<Code>,
    /// `null` before the replica has heard from the source.
    lag_seconds: Option<f64>,
    /// The limit that was applied.
    max_lag_seconds: f64,
}

/// A read-your-writes token (schemas/token.md).
#[derive(JsonSchema)]
#[schemars(rename = "Token")]
struct NewToken {
    token: String,
}

/// A host's wall clock.
#[derive(JsonSchema)]
struct WallClock {
    /// Microseconds since 1970 UTC.
    micros: i64,
}

/// The last record that the server has applied.
#[derive(JsonSchema)]
struct Applied {
    applied: Option<Lsn>,
    applied_timestamp: Option<Timestamp>,
}

/// The server did not apply the token in time.
#[derive(JsonSchema)]
struct WaitTimeout {
    error: String,
    code: Code,
    /// Committed records that it has not applied.
    lag_records: u64,
    /// The last record that it has applied.
    applied: Option<Lsn>,
    /// The last record known to be committed.
    commit: Option<Lsn>,
    /// Active alarms, by topic.
    alarms: std::collections::BTreeMap<String, Coded>,
}
