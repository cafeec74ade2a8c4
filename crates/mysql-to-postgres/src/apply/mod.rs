//! From the log to PostgreSQL (I22).
//!
//! `service` has a `replica` apply the log in batches, commits them, and shows a `summary`. Their `rows` are matched to
//! the definition (`binding`), folded (`pending`) and sent as `arrays` to prepared `statements`; `cascade` adds what
//! `foreign_keys` did. `ddl` turns a statement into `moves` of tables, which `reshape` alters and whose `dependents` are
//! kept. A drop or rename that is blocked is `postponed`, and a few statements need a question to the `source`. A table
//! whose rows the log does not determine is stale until `copy` has loaded it again and compared the `definitions`.

mod arrays;
pub mod binding;
mod cascade;
mod copy;
mod ddl;
pub mod definitions;
mod dependents;
mod foreign_keys;
mod moves;
mod pending;
mod postponed;
mod replica;
mod reshape;
mod rows;
mod service;
mod source;
mod statements;
mod status;
mod summary;
mod waiting;

pub use service::{Applier, Inputs};
pub use source::Locate;
pub use status::{Status, Tables};
