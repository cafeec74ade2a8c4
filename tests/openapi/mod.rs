//! `schemas/openapi.json` and `docs/reference/http-api.md` are generated from each role's `openapi.rs`, and list
//! exactly the routes that are served. `servers::operations::openapi` validates real responses.

mod merge;
mod page;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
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

/// The routes in a crate's `.route(...)` calls. Axum cannot list a router's routes.
fn served(role: &str) -> Result<BTreeSet<String>> {
    let mut routes = BTreeSet::new();
    for (file, code) in product_code(&Path::new(ROOT).join("crates").join(role).join("src"))? {
        if !code.contains("Router::new()") && !code.contains("axum::routing") {
            continue;
        }
        for other in [".nest(", ".nest_service(", ".route_service("] {
            ensure!(!code.contains(other), "{}: teach this test {other}", file.display());
        }
        for call in code.split(".route(").skip(1) {
            let literal = call.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
            let (path, handlers) = literal.context("a route's path must be a string literal")?;
            routes.extend(methods(handlers).iter().map(|method| format!("{method} {path}")));
        }
    }
    Ok(routes)
}

/// The names of the calls in `, get(a).post(b))...`, up to the unmatched parenthesis.
fn methods(handlers: &str) -> Vec<&str> {
    let (mut depth, mut names) = (0, Vec::new());
    for (at, letter) in handlers.char_indices() {
        match (letter, depth) {
            ('(', 0) => names.extend(handlers[..at].rsplit(|c: char| !c.is_alphabetic()).next()),
            (')', 0) => break,
            _ => {}
        }
        depth += i32::from(letter == '(') - i32::from(letter == ')');
    }
    names
}

#[test]
fn the_described_routes_are_the_served_ones() -> Result<()> {
    for (role, document) in roles() {
        let served = served(role)?;
        let described: BTreeSet<String> =
            operations(&document).map(|(method, path, _)| format!("{method} {path}")).collect();
        ensure!(
            served == described,
            "the {role}'s openapi.rs lacks {:?}, and has routes that are not served: {:?}",
            Vec::from_iter(served.difference(&described)),
            Vec::from_iter(described.difference(&served)),
        );
    }
    Ok(())
}
