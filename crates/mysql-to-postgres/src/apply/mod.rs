//! From the log to PostgreSQL (I22).
//!
//! `service` has a `replica` apply the log in batches, commits them, and shows a `summary`. Their `rows` are matched to
//! the definition (`binding`, `plan`), folded (`pending`) and sent as `arrays` to prepared `statements`; `cascade` adds
//! the `effects` of `foreign_keys`. `ddl` turns a statement into `moves` of tables, which `reshape` alters and whose
//! `dependents` are kept. A drop or rename that is blocked is `postponed`, and a few statements need `questions` to the
//! `source`. A table whose rows the log does not determine is stale until `copy` has loaded it again, in `rounds` that
//! compare the `definitions` and end with a `swap`. So is one that the source has changed `unlogged`, or that has an
//! `undecodable` value. A server computes the `generated` columns that a row lacks. Tables may be `published`.

mod arrays;
pub mod binding;
mod cascade;
mod checks;
mod copy;
mod ddl;
pub mod definitions;
mod dependents;
mod effects;
mod foreign_keys;
mod generated;
mod inputs;
mod large;
mod moves;
mod pending;
mod plan;
mod postponed;
mod published;
mod questions;
mod replica;
mod reshape;
mod rounds;
mod rows;
mod service;
mod source;
mod statements;
mod status;
mod summary;
mod swap;
mod undecodable;
mod unlogged;
mod waiting;

pub use inputs::Inputs;
pub use service::Applier;
pub use source::Locate;
pub use status::Status;
