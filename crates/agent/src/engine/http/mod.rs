//! The HTTP routes that depend on the engine. Every member has all of them, and refuses those that do not apply to it.

mod allow_rewind;
pub(crate) mod hold;
pub(crate) mod mysql_only;
pub(crate) mod native;
mod postgres;
mod routes;
pub(crate) mod seed;

use axum::Router;
use axum::extract::FromRef;
use axum::middleware::from_fn_with_state;
use plimsoll_node::openapi::{Document, Routes};
use serde_json::Value;

use super::Engine;
use super::mysql::parts::MysqlParts;
use crate::parts::Parts;

/// All of the agent's routes, and their OpenAPI document.
pub(crate) fn describe() -> (Router<Engine>, Value) {
    let mut document = Document::new("agent");
    let router = Routes::collect(&mut document, |api| {
        crate::http::routes::common(api);
        routes::all(api);
    });
    let summary = "One member's status, tokens, change feed and maintenance, at `agent.http`.";
    (router, document.finish(summary))
}

/// As [`describe`], ready to be served.
pub(crate) fn routes(engine: &Engine) -> (Router, Value) {
    let (router, document) = describe();
    let guard = from_fn_with_state(Parts::from_ref(engine), mysql_only::guard);
    (router.with_state(engine.clone()).route_layer(guard), document)
}

impl FromRef<Engine> for MysqlParts {
    fn from_ref(engine: &Engine) -> MysqlParts {
        engine.parts.clone()
    }
}

impl FromRef<Engine> for Parts {
    fn from_ref(engine: &Engine) -> Parts {
        Parts::clone(&engine.parts)
    }
}
