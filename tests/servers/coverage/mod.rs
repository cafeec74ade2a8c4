//! The table of `tests/coverage`, on real servers: source, log, replicas.

mod observe;
mod opening;
mod restart;
pub mod run;

use crate::coverage::{changes, stops, switches, tables, types, xa};
use crate::support::{Flavor, Result, on_both_flavors};

on_both_flavors! {
    column_types,
    #[long_on_mysql] statements,
    other_objects,
    switches_of_a_session,
    xa_transactions,
    what_stops_the_replicas,
}

async fn column_types(flavor: Flavor) -> Result<()> {
    // Its log holds fractions that nobody can read: `servers/changes.rs` has the others.
    run::applied(flavor, types::CASES, run::Told::ByOthers).await
}

async fn statements(flavor: Flavor) -> Result<()> {
    run::applied(flavor, changes::CASES, run::Told::AsChanges).await
}

async fn other_objects(flavor: Flavor) -> Result<()> {
    run::applied(flavor, tables::CASES, run::Told::AsChanges).await
}

async fn switches_of_a_session(flavor: Flavor) -> Result<()> {
    run::applied(flavor, switches::CASES, run::Told::AsChanges).await
}

async fn xa_transactions(flavor: Flavor) -> Result<()> {
    run::applied(flavor, xa::CASES, run::Told::AsChanges).await
}

async fn what_stops_the_replicas(flavor: Flavor) -> Result<()> {
    run::stopped(flavor, stops::CASES).await
}
