//! What the read-only token gets: a fixed list of routes, without messages that can quote rows.

use axum::body::to_bytes;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use crate::explain::Code;

/// For all roles. A new route is refused until it is listed here.
const ROUTES: [&str; 15] = [
    "/metrics",
    "/v1/access",
    "/v1/activity",
    "/v1/clock",
    "/v1/consumers",
    "/v1/events",
    "/v1/quorum",
    "/v1/replica",
    "/v1/role",
    "/v1/status",
    "/v1/successors",
    "/v1/throttle",
    "/v1/timestamps",
    "/v1/token",
    "/v1/wait",
];

/// Alarms that can quote a statement, a value, or the server's answer to either.
const QUOTING: [Code; 15] = [
    Code::SERVER_REFUSES,
    Code::SEED_FAILED,
    Code::SEED_INTERRUPTED,
    Code::SEED_REFUSED,
    Code::REPLICA_DIFFERS,
    Code::STATEMENT_EVENT,
    Code::NOT_APPLICABLE,
    Code::XA_UNKNOWN,
    Code::EXPECTED_ERROR,
    Code::FORMER_AHEAD,
    Code::POSTGRES_UNAVAILABLE,
    Code::POSTGRES_VALUE,
    Code::POSTGRES_DIVERGED,
    Code::POSTGRES_BLOCKED,
    Code::POSTGRES_REFUSED,
];

const HIDDEN: &str = "(details need the full token)";

/// The status of the largest cluster is far smaller.
const BODY_MAX: usize = 16 << 20;

pub(super) fn allows(method: &Method, path: &str) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
        && (ROUTES.contains(&path) || path.starts_with("/v1/explain/"))
}

/// Removes possible row data from a JSON response.
pub(super) async fn redacted(response: Response) -> Response {
    if response.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let Ok(body) = to_bytes(body, BODY_MAX).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    // The response to HEAD has no body.
    let mut json = serde_json::from_slice(&body).unwrap_or(Value::Null);
    redact(&mut json);
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, json.to_string().into())
}

fn redact(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => {
            let code = fields.get("code").and_then(|code| code.as_str()?.parse().ok());
            if let (Some(code), Some(Value::String(text))) =
                (code.filter(|code| QUOTING.contains(code)), fields.get_mut("text"))
            {
                // The coordinator puts the member's name first.
                let member = text.split_inclusive(' ').next().filter(|word| word.ends_with(": "));
                *text = format!("{}{} {HIDDEN}", member.unwrap_or_default(), Code::title(code));
            }
            fields.values_mut().for_each(redact);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_removed_and_other_messages_stay() {
        let mut status = json!({"members": [{
            "seeding": {"error": {"code": Code::SEED_FAILED, "text": "cannot load table `d`.`t`: Duplicate entry 'secret'"}},
            "alarms": [
                {"code": Code::SERVER_REFUSES, "text": "s4: error 1366 (22007): Incorrect value: 'secret'"},
                {"code": Code::FORMER_AHEAD, "text": "s2: \"INSERT secret\" is not a row change"},
                {"code": Code::POSTGRES_VALUE, "text": "pg1: table d.t, row (name=\"secret\")"},
                {"code": Code::MEMBER_AWAY, "text": "s3: its agent is disconnected"},
            ],
        }]});
        redact(&mut status);
        let text = status.to_string();
        assert!(!text.contains("secret"), "{text}");
        for kept in [Code::SERVER_REFUSES.title(), "\"s2: ", "s3: its agent is disconnected"] {
            assert!(text.contains(kept), "{kept} in {text}");
        }
    }
}
