//! The released client packages work with this build's cluster, and the released applications with today's packages.

use crate::compatibility::tower_c0fcdae as tower;
use crate::servers::applications::{self, Packages};
use crate::servers::router::header::{self, client};
use crate::support::{Family, Playground, Result, on_one_family};

/// The same service as for today's crate, compiled with the released one.
#[allow(clippy::duplicate_mod)]
#[path = "../router/header/service.rs"]
mod service;

on_one_family!(mariadb, Mariadb, released_middleware_carries_tokens);

const SOURCE: &str = "PLIMSOLL_RELEASED_SOURCE";

async fn released_middleware_carries_tokens(family: Family) -> Result<()> {
    let source = super::from_xtask(SOURCE)?;
    let play = Playground::start_with(family, &header::OPTIONS).await?;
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
    let (source, family) = (super::from_xtask(SOURCE)?, Some(Family::Mariadb));
    // A header that replaces a bad one is a `c` list now, since a bare token let `wait_if_listed` read stale rows.
    let folder = source.join("tests/servers/applications");
    let checks = std::fs::read_to_string(folder.join("checks.py"))?;
    let checks =
        checks.replace("following[HEADER][:6]", "following[HEADER].removeprefix('c.')[:6]");
    std::fs::write(folder.join("checks_with_lists.py"), checks)?;
    let stacks = ["django", "sequelize"];
    applications::test_in((&source, Packages::Current), family, "checks_with_lists.py", &stacks);
    Ok(())
}
