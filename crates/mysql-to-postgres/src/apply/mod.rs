//! From the log to PostgreSQL (I22).
//!
//! `service` reads whole transactions and gives them to a `replica`. Their `rows` are matched to the definition
//! (`binding`), folded (`pending`) and sent as `arrays` to prepared `statements`; `cascade` adds what `foreign_keys` did.
//! `ddl` turns a statement into `moves` of tables, which `reshape` alters and whose `dependents` are kept. A table whose
//! rows the log does not determine is stale until `copy` has compared the `definitions` and done its `load`.

mod arrays;
pub mod binding;
mod cascade;
mod copy;
mod ddl;
pub mod definitions;
mod dependents;
mod foreign_keys;
mod load;
mod moves;
mod pending;
mod replica;
mod reshape;
mod rows;
mod service;
mod statements;
mod status;

pub use service::{Applier, Inputs};
pub use status::Status;
