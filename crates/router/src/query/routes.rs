//! The routes of SQL over HTTP, and the router's OpenAPI document.

use axum::{Json, Router};
use plimsoll_node::openapi::{Document, Route, Routes};
use serde_json::{Map, Value, json};

use super::request::Query;
use super::schema::Answer;
use super::{Api, Beginning, Committed, Opened, RolledBack};

const DURATION: &str = "([0-9]{1,9}(us|ms|s|m|h|d)){1,4}";
const UNSERVED: (u16, &str) = (
    503,
    "No server could answer in time: no replica is fresh enough, there is no source, or no \
     connection is available. Nothing ran.",
);
const NO_TRANSACTION: (u16, &str) = (404, "No such transaction is open on this router.");

pub fn describe() -> Value {
    all().2
}

/// The routes that run SQL, the others, and the document, which covers `router.http` too.
pub(super) fn all() -> (Router<Api>, Router<Api>, Value) {
    let mut document = Document::new("router");
    let sql = Routes::collect(&mut document, |api| {
        statements(api);
        transactions(api);
    });
    let others = Routes::collect(&mut document, |api| {
        api.health();
        let summary = "Get the router's OpenAPI description";
        api.get("/v1/openapi.json", async || Json(describe()), "openapi", summary).json::<Map<
            String,
            Value,
        >>(
            200,
            "The router's routes only.",
        );
    });
    drop(Routes::collect(&mut document, crate::status::routes));
    let summary = "SQL over HTTP, at `router.query.http`. Writes go to the source, and reads to a server that is \
         fresh enough. `router.http` serves only `/healthz`, `/readyz`, `/metrics` and `/v1/status`.";
    (sql, others, document.finish(summary))
}

fn statements(api: &mut Routes<Api>) {
    let route = freshness(api.post("/v1/query", super::query, "query", "Run one statement"))
        .header(
            "Plimsoll-Transaction",
            "The ID of the transaction to run the statement in.",
            json!({ "type": "string", "minLength": 1 }),
        );
    let route = idempotent(route)
        .body::<Query>(true)
        .json::<Answer>(
            200,
            "The result. Above 64 KiB it is streamed, and a write's token is then only in the last \
             field, `timestamp`.",
        )
        .errors(&[
            (400, "Also a statement that needs a session. Nothing ran."),
            NO_TRANSACTION,
            (
                409,
                "Retry: a deadlock, a lock wait timeout, or a request with the same transaction or key \
                 is still running. Or the transaction was rolled back.",
            ),
            (
                422,
                "The server rejected the statement, the key was used for another request, or the \
                 result is too large to store. Nothing was changed.",
            ),
            (502, "The connection was lost. The statement may have run."),
            UNSERVED,
        ]);
    served_by(with_token(route), 200);
}

fn transactions(api: &mut Routes<Api>) {
    let begin =
        freshness(api.post("/v1/transactions", super::begin, "begin", "Begin a transaction"))
            .details("The transaction exists on this router only.")
            .body::<Beginning>(false)
            .json::<Opened>(201, "The transaction is open.")
            .errors(&[(422, "The server rejected it."), UNSERVED]);
    served_by(begin, 201);

    let commit = api
        .post("/v1/transactions/{name}/commit", super::commit, "commit", "Commit a transaction")
        .details(
            "With an `Idempotency-Key`, repeat it on any router to learn whether it committed.",
        )
        .name("The transaction's ID.");
    let commit = idempotent(commit).json::<Committed>(200, "Committed.").errors(&[
        NO_TRANSACTION,
        (404, "With a key: none was committed with that key either."),
        (409, "Another request of the transaction is still running, or it was rolled back."),
        (422, "The key was used for another request."),
        (502, "The connection was lost and the outcome is unknown. With a key, retry."),
        UNSERVED,
    ]);
    served_by(with_token(commit), 200);

    api.post(
        "/v1/transactions/{name}/rollback",
        super::rollback,
        "rollback",
        "Roll back a transaction",
    )
    .name("The transaction's ID.")
    .json::<RolledBack>(200, "Rolled back.")
    .errors(&[NO_TRANSACTION, (409, "Another request of the transaction is still running.")]);
}

fn matching(pattern: &str) -> Value {
    json!({ "type": "string", "pattern": format!("^{pattern}$") })
}

fn token() -> Value {
    matching("[A-Za-z0-9_-]{28}")
}

fn freshness(route: Route<'_>) -> Route<'_> {
    route
        .header("Plimsoll-Timestamp", "A token, or empty. The read sees all that it covers.", matching("([A-Za-z0-9_-]{28})?"))
        .header(
            "Plimsoll-Consistency",
            "`strong`: the read sees all earlier commits. `bounded=5s`: all commits older than that. \
             `session`: all writes that this router has acknowledged, and what `Plimsoll-Timestamp` \
             covers. `token`, `eventual`: only the latter. The default is `strong`, unless the router \
             is configured otherwise.",
            matching(&format!("(strong|session|token|eventual|bounded={DURATION})")),
        )
        .header(
            "Plimsoll-Max-Wait",
            "How long to wait for a server that is fresh enough, such as `200ms`. Default: \
             `router.max_wait`.",
            matching(DURATION),
        )
}

fn idempotent(route: Route<'_>) -> Route<'_> {
    route.header(
        "Idempotency-Key",
        "Makes a write safe to retry. For `router.query.keep_answers`, the same request with the same \
         key gets the first response, on any router and after a failover.",
        matching("[!-~]{1,128}"),
    )
}

fn with_token(route: Route<'_>) -> Route<'_> {
    let text = "A token that covers what was read or written. Absent if it was not known in time.";
    route.response_header(200, "Plimsoll-Timestamp", text, token())
}

fn served_by(route: Route<'_>, status: u16) {
    let text = "The member whose server answered.";
    route.response_header(status, "Plimsoll-Served-By", text, json!({ "type": "string" }));
}
