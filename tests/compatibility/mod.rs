//! What release 543ad4d stored or offered still works (docs/reference/compatibility.md). README.md describes the fixtures.

#[rustfmt::skip]
#[path = "543ad4d/api.rs"]
mod api;
mod cluster;
mod config;
mod fixture;
mod interface;
mod stored;
