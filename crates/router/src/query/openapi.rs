//! The OpenAPI description of the router's HTTP routes. The types here describe bodies that the handlers
//! write with `json!` or as a stream.

#![expect(dead_code, reason = "the types here only describe JSON")]

use std::borrow::Cow;

use plimsoll_node::openapi::{Api, Route};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

use super::Beginning;
use super::ask::Query;
use crate::fleet::{Role, ServerStatus};
use crate::status::Status;

const DURATION: &str = "([0-9]{1,9}(us|ms|s|m|h|d)){1,4}";
const UNSERVED: (u16, &str) = (
    503,
    "No server could answer in time: no replica is fresh enough, there is no source, or no \
     connection is available. Nothing ran.",
);
const NO_TRANSACTION: (u16, &str) = (404, "No such transaction is open on this router.");

/// The router's OpenAPI document.
pub fn describe() -> Value {
    let mut api = Api::new("router");
    query(&mut api);
    transactions(&mut api);
    api.open("/readyz", "ready", "Check that the router can serve a new client")
        .text(200, "text/plain", "`ok`")
        .text(503, "text/plain", "No server is usable, this router cannot reach a working source, or `router.connections` is reached.");
    api.get("/v1/status", "status", "Get the cluster as this router sees it")
        .json::<Status>(200, "The router's status.");
    api.get("/v1/openapi.json", "openapi", "Get the router's OpenAPI description").json::<Map<
        String,
        Value,
    >>(
        200,
        "The router's routes only.",
    );
    wording(&mut api);
    api.finish(
        "SQL over HTTP, at `router.query.http`. Writes go to the source, and reads to a server that is \
         fresh enough. `router.http` serves only `/healthz`, `/readyz`, `/metrics` and `/v1/status`.",
    )
}

fn query(api: &mut Api) {
    let route = freshness(api.post("/v1/query", "query", "Run one statement")).header(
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

fn transactions(api: &mut Api) {
    let begin = freshness(api.post("/v1/transactions", "begin", "Begin a transaction"))
        .details("The transaction exists on this router only.")
        .body::<Beginning>(false)
        .json::<Begun>(201, "The transaction is open.")
        .errors(&[(422, "The server rejected it."), UNSERVED]);
    served_by(begin, 201);

    let commit = api
        .post("/v1/transactions/{name}/commit", "commit", "Commit a transaction")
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

    api.post("/v1/transactions/{name}/rollback", "rollback", "Roll back a transaction")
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
             covers. `token`, `eventual`: only the latter. The default is `session`, unless the router \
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

fn wording(api: &mut Api) {
    api.reword::<Query>(
        "A statement.",
        &[
            ("sql", "One statement, with a `?` for each parameter."),
            ("params", "The parameters' values."),
        ],
    );
    api.reword::<Beginning>(
        "Options of a transaction.",
        &[("read_only", "The transaction only reads, and may run on a replica.")],
    );
    api.reword::<Status>(
        "The router's status.",
        &[
            ("source", "The member whose server takes writes, or `null`."),
            ("sessions", "Open MySQL protocol sessions."),
        ],
    );
    api.reword::<Role>(
        "A server's role.",
        &[("source", "Takes writes, or is about to."), ("replica", "Serves reads.")],
    );
    api.reword::<ServerStatus>(
        "A database server, as the router sees it.",
        &[
            ("name", "Its member."),
            ("address", "`host:port`, once its agent has reported it."),
            ("role", "`null` while its agent is unreachable."),
            ("usable", "The router can send statements to it."),
            ("why_not", "Why it is not usable."),
            ("lag_seconds", "Its replication lag; `null` while its agent is unreachable."),
            ("reads", "Reads that this router is running on it now."),
            ("read_seconds", "The recent duration of a read, including its rows."),
        ],
    );
}

/// A parameter's value. Send a string for any type that the server parses from text, and for integers
/// above 2^64.
#[derive(JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
pub(super) enum Parameter {
    Null,
    Boolean(bool),
    Number(f64),
    Text(String),
    Bytes {
        #[schemars(extend("contentEncoding" = "base64"))]
        base64: String,
    },
}

/// A result set (`columns` and `rows`), or the outcome of a write (`affected_rows`).
#[derive(JsonSchema)]
#[schemars(rename = "Result")]
#[schemars(extend("oneOf" = [{ "required": ["columns", "rows"] }, { "required": ["affected_rows"] }]))]
struct Outcome {
    #[serde(skip_serializing_if = "absent")]
    columns: Vec<ResultColumn>,
    /// One value for each column, encoded as in the change feed (schemas/change.md).
    #[serde(skip_serializing_if = "absent")]
    rows: Vec<Vec<Value>>,
    #[serde(skip_serializing_if = "absent")]
    affected_rows: u64,
    #[serde(skip_serializing_if = "absent")]
    #[schemars(pattern("^[0-9]+$"))]
    last_insert_id: String,
}

fn absent<T>(_: &T) -> bool {
    true
}

/// A column of a result set.
#[derive(JsonSchema)]
#[serde(deny_unknown_fields)]
struct ResultColumn {
    name: String,
    /// As in CREATE TABLE, without lengths: `INT UNSIGNED`, `VARCHAR`.
    r#type: String,
}

struct Answer;

impl JsonSchema for Answer {
    fn schema_name() -> Cow<'static, str> {
        "Answer".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let result = generator.subschema_for::<Outcome>();
        json_schema!({
            "description": "A statement's first result, followed by `timestamp` or `error`.",
            "allOf": [result],
            "properties": {
                "more": { "description": "Further results of a CALL.", "type": "array", "items": result },
                "timestamp": {
                    "description": "The token, as in the `Plimsoll-Timestamp` header.",
                    "type": ["string", "null"],
                },
                "error": {
                    "description": "The statement failed after the response began. Rows are missing.",
                    "$ref": "#/components/schemas/Error",
                },
            },
            "oneOf": [{ "required": ["timestamp"] }, { "required": ["error"] }],
        })
    }
}

/// An open transaction.
#[derive(JsonSchema)]
#[serde(deny_unknown_fields)]
struct Begun {
    /// Its ID.
    #[schemars(pattern("^[0-9a-f]{32}$"))]
    transaction: String,
    /// It is rolled back after this long without a request.
    idle: String,
}

/// A committed transaction.
#[derive(JsonSchema)]
#[serde(deny_unknown_fields)]
struct Committed {
    /// The token, as in the `Plimsoll-Timestamp` header.
    timestamp: Option<String>,
}

/// An empty object.
#[derive(JsonSchema)]
#[serde(deny_unknown_fields)]
struct RolledBack {}
