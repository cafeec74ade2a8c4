//! Adds a handler to a router, and its description to the OpenAPI document.

use axum::Router;
use axum::handler::Handler;
use axum::routing::{self, MethodRouter};
use serde_json::json;

use super::{Document, Route};
use crate::{http, rotation};

/// Routes whose handlers have the state `S`.
pub struct Routes<'a, S> {
    router: Router<S>,
    document: &'a mut Document,
}

impl<S: Clone + Send + Sync + 'static> Routes<'_, S> {
    /// The router with the routes that `declare` adds. `document` gets their descriptions.
    pub fn collect(document: &mut Document, declare: impl FnOnce(&mut Routes<S>)) -> Router<S> {
        let mut routes = Routes { router: Router::new(), document };
        declare(&mut routes);
        routes.router
    }

    /// Adds `/healthz`.
    pub fn health(&mut self) {
        self.open("/healthz", async || "ok\n", "health", "Check that the process is running").text(
            200,
            "text/plain",
            "`ok`",
        );
    }

    /// Adds `/metrics` and `/v1/secrets`, which every role has.
    pub fn metrics_and_secrets<T: 'static>(&mut self, metrics: impl Handler<T, S>) {
        let route = self.get("/metrics", metrics, "metrics", "Get metrics");
        route.text(200, "text/plain", "Prometheus text format.");
        let summary = "Run one step of a change of secrets at this process";
        self.post("/v1/secrets", http::change_secret, "changeSecret", summary)
            .details(
                "For `plimsoll rotate`, `encrypt` and `invite`. It needs the cluster secret too.",
            )
            .body::<rotation::Request>(true)
            .json::<rotation::Reply>(200, "The process uses the new value.")
            .errors(&[(409, "The step was refused, or has failed.")]);
    }

    /// Adds a GET route that needs no credentials.
    pub fn open<T: 'static>(
        &mut self,
        path: &'static str,
        handler: impl Handler<T, S>,
        id: &str,
        summary: &str,
    ) -> Route<'_> {
        self.add(path, routing::get(handler))
            .route("get", path, id, summary)
            .details("Needs no credentials.")
            .errors(&[(400, "Invalid request.")])
            .set("security", json!([]))
    }

    /// Adds a GET route.
    pub fn get<T: 'static>(
        &mut self,
        path: &'static str,
        handler: impl Handler<T, S>,
        id: &str,
        summary: &str,
    ) -> Route<'_> {
        self.add(path, routing::get(handler)).route("get", path, id, summary).authenticated()
    }

    /// Adds a POST route.
    pub fn post<T: 'static>(
        &mut self,
        path: &'static str,
        handler: impl Handler<T, S>,
        id: &str,
        summary: &str,
    ) -> Route<'_> {
        self.add(path, routing::post(handler)).route("post", path, id, summary).authenticated()
    }

    /// Adds a DELETE route.
    pub fn delete<T: 'static>(
        &mut self,
        path: &'static str,
        handler: impl Handler<T, S>,
        id: &str,
        summary: &str,
    ) -> Route<'_> {
        self.add(path, routing::delete(handler)).route("delete", path, id, summary).authenticated()
    }

    fn add(&mut self, path: &str, handler: MethodRouter<S>) -> &mut Document {
        self.router = std::mem::take(&mut self.router).route(path, handler);
        self.document
    }
}
