//! What a release stored or offered still works (docs/reference/compatibility.md). README.md describes the fixtures.

mod cluster;
mod config;
mod fixture;
mod interface;
mod library;
mod stored;
mod type_checks;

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
