//! Refuses the query parameters and request bodies that a route's OpenAPI description does not list.
//!
//! Ignoring them would turn a misspelled switchover target into a switchover to another server.

use std::sync::Arc;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Query, Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use serde_json::{Value, json};

use super::refusal::refuse;
use crate::explain::Code;

/// A longer body is not one of the empty ones.
const EMPTY_BODY_MAX: usize = 64;

struct Operation {
    method: String,
    path: String,
    parameters: Vec<String>,
    has_body: bool,
}

/// `routes`, answering 400 to a request with input that the OpenAPI `document` does not list for its route.
pub fn refuse_unknown_input(routes: Router, document: &Value) -> Router {
    let mut operations = Vec::new();
    for (path, item) in document["paths"].as_object().into_iter().flatten() {
        for (method, operation) in item.as_object().into_iter().flatten() {
            let all = operation["parameters"].as_array().into_iter().flatten();
            let names =
                all.filter(|one| one["in"] == "query").filter_map(|one| one["name"].as_str());
            operations.push(Operation {
                method: method.to_uppercase(),
                path: path.clone(),
                parameters: names.map(str::to_owned).collect(),
                has_body: operation["requestBody"].is_object(),
            });
        }
    }
    routes.route_layer(from_fn_with_state(Arc::new(operations), check))
}

async fn check(
    State(all): State<Arc<Vec<Operation>>>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Some(operation) = all.iter().find(|one| one.matches(request.method(), request.uri())) {
        if let Some(name) = operation.unknown_parameter(request.uri()) {
            return operation.refuse(&format!("unknown query parameter {name:?}"));
        }
        if !operation.has_body {
            let body = to_bytes(std::mem::take(request.body_mut()), EMPTY_BODY_MAX).await;
            if !body.is_ok_and(|body| is_empty(&body)) {
                return operation.refuse("unexpected request body");
            }
        }
    }
    next.run(request).await
}

/// JSON clients, including `plimsoll`, send `null` or `{}` where a route has no body.
fn is_empty(body: &[u8]) -> bool {
    body.trim_ascii().is_empty()
        || serde_json::from_slice(body).is_ok_and(|json: Value| json.is_null() || json == json!({}))
}

impl Operation {
    fn matches(&self, method: &Method, uri: &Uri) -> bool {
        let method = if method == Method::HEAD { "GET" } else { method.as_str() };
        let mut given = uri.path().split('/');
        let fits = |own: &str| given.next().is_some_and(|part| part == own || own.starts_with('{'));
        self.method == method && self.path.split('/').all(fits) && given.next().is_none()
    }

    fn unknown_parameter(&self, uri: &Uri) -> Option<String> {
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).ok()?;
        pairs.into_iter().map(|(name, _)| name).find(|name| !self.parameters.contains(name))
    }

    fn refuse(&self, problem: &str) -> Response {
        let takes = match self.parameters.as_slice() {
            [] if self.has_body => "only a JSON body".to_owned(),
            [] => "no parameters".to_owned(),
            names => format!("only these query parameters: {}", names.join(", ")),
        };
        let error = format!("{problem}: {} {} takes {takes}", self.method, self.path);
        refuse(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, error)
    }
}
