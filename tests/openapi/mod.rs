//! `schemas/openapi.json` and `docs/reference/http-api.md` are generated from the routes that each
//! role serves. `servers::operations::openapi` validates real responses.

mod merge;
mod page;

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::packaging::{ROOT, product_code};

/// Each role's crate and OpenAPI document. The first role to have a route gives it its `operationId`.
fn roles() -> [(&'static str, Value); 3] {
    [
        ("router", plimsoll::router::query::describe()),
        ("agent", plimsoll::agent::describe()),
        ("coordinator", plimsoll::coordinator::describe()),
    ]
}

/// The members of a JSON object; none for any other value.
pub fn entries(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    object.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

/// Method, path and operation of each route in a document.
pub fn operations(document: &Value) -> impl Iterator<Item = (&str, &str, &Value)> {
    entries(&document["paths"])
        .flat_map(|(path, item)| entries(item).map(move |(method, one)| (method, path, one)))
}

fn is_current(file: &str, generated: &str) -> Result<()> {
    let path = Path::new(ROOT).join(file);
    if std::env::var_os("PLIMSOLL_BLESS").is_some() {
        std::fs::write(&path, generated)?;
    }
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    ensure!(
        stored == generated,
        "{file} is stale; run: PLIMSOLL_BLESS=1 cargo test --test main openapi::generated"
    );
    Ok(())
}

#[test]
fn generated_schema_is_current() -> Result<()> {
    let merged = merge::all(&roles())?;
    is_current("schemas/openapi.json", &(serde_json::to_string_pretty(&merged)? + "\n"))
}

#[test]
fn generated_page_is_current() -> Result<()> {
    let roles = roles();
    is_current("docs/reference/http-api.md", &page::render(&roles, &merge::all(&roles)?))
}

#[test]
fn no_route_is_served_without_a_description() -> Result<()> {
    for (role, _) in roles() {
        for (file, code) in product_code(&Path::new(ROOT).join("crates").join(role).join("src"))? {
            let adds_routes = code.contains("Router::new()") || code.contains("axum::routing");
            ensure!(!adds_routes, "{}: add routes with openapi::Routes", file.display());
        }
    }
    Ok(())
}
