//! What a release stored or offered still works (docs/reference/compatibility.md). README.md describes the fixtures.

mod cluster;
mod config;
pub mod fixture;
mod interface;
mod library;
mod schemas;
mod stored;
mod type_checks;
mod wire;

#[rustfmt::skip]
#[path = "543ad4d/names.rs"]
mod names_543ad4d;
#[rustfmt::skip]
#[path = "543ad4d/signatures.rs"]
mod signatures_543ad4d;
#[rustfmt::skip]
#[path = "4017f12/names.rs"]
mod names_4017f12;
#[rustfmt::skip]
#[path = "4017f12/signatures.rs"]
mod signatures_4017f12;
#[rustfmt::skip]
#[path = "c0fcdae/names.rs"]
mod names_c0fcdae;
#[rustfmt::skip]
#[path = "c0fcdae/signatures.rs"]
mod signatures_c0fcdae;
#[rustfmt::skip]
#[allow(dead_code, unused_imports)]
#[path = "c0fcdae/tower/lib.rs"]
pub mod tower_c0fcdae;
