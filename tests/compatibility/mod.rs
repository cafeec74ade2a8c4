//! What a release stored or offered still works (docs/reference/compatibility.md). README.md describes the fixtures.

mod cluster;
mod config;
pub mod fixture;
mod interface;
mod schemas;
mod stored;
mod wire;

#[rustfmt::skip]
#[path = "f6488349/names.rs"]
mod names;
#[rustfmt::skip]
#[allow(dead_code, unused_imports, clippy::all)]
#[path = "f6488349/tower/lib.rs"]
pub mod tower;
