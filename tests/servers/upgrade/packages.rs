//! The released client packages work with this build's cluster, and the released applications with today's packages.

use crate::compatibility::tower;
use crate::servers::applications::{self, Packages};
use crate::servers::router::header::{self, client};
use crate::support::{Flavor, Playground, Result, on_one_flavor};

/// The same service as for today's crate, compiled with the released one.
#[allow(clippy::duplicate_mod)]
#[path = "../router/header/service.rs"]
mod service;

on_one_flavor!(mariadb, Mariadb, released_middleware_carries_tokens);

const SOURCE: &str = "PLIMSOLL_RELEASED_SOURCE";

async fn released_middleware_carries_tokens(flavor: Flavor) -> Result<()> {
    let source = super::from_xtask(SOURCE)?;
    let play = Playground::start_with(flavor, &header::OPTIONS).await?;
    Box::pin(header::check_services(&play, &source, service::start)).await?;
    play.end().await
}

#[test]
fn released_packages_work_with_a_postgres_source() -> Result<()> {
    let source = super::from_xtask(SOURCE)?;
    applications::test_in((&source, Packages::InTree), None, "checks.py", &["fastapi", "knex"]);
    Ok(())
}

#[test]
fn released_applications_work_with_todays_packages() -> Result<()> {
    let (source, flavor) = (super::from_xtask(SOURCE)?, Some(Flavor::Mariadb));
    // The release tells servers apart by a view with a stored function, which only the source answers.
    let (schema, copy) = ("tests/servers/applications/cluster.py", source.join("cluster.py"));
    std::fs::copy(std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(schema), &copy)?;
    std::fs::rename(copy, source.join(schema))?;
    let stacks = ["django", "sequelize"];
    applications::test_in((&source, Packages::Current), flavor, "checks.py", &stacks);
    Ok(())
}
