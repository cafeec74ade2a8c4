//! The life of the trial cluster, with the commands that the manual gives.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::project::Project;
use crate::stages::Stages;
use crate::wait;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The service and the member that start as the source.
const FIRST_SOURCE: &str = "source";

pub(super) fn run(project: &Project, stages: &mut Stages) -> Result<()> {
    stages.run("up", || up(project))?;
    stages.run("write through the router, read in PostgreSQL", || {
        project.router("CREATE TABLE orders (id int PRIMARY KEY)")?;
        write(project, 1)
    })?;
    stages.run("kill the source, and write after the failover", || {
        project.compose(&["kill", FIRST_SOURCE])?;
        wait_for_status(project, "another source", |status| {
            status["source"].as_str().is_some_and(|source| source != FIRST_SOURCE)
        })?;
        write(project, 2)
    })?;
    stages.run("down", || {
        project.compose(&["down"])?;
        let left = project.compose(&["ps", "--all", "--quiet"])?;
        ensure!(left.trim().is_empty(), "these containers are left:\n{left}");
        Ok(())
    })?;
    stages.run("up on the same volumes, and write", || {
        up(project)?;
        write(project, 3)
    })?;
    stages.run("verify", || project.plimsoll(&["verify"]).map(|report| print!("{report}")))
}

/// Starts all services, and waits until the cluster can survive the loss of its source.
fn up(project: &Project) -> Result<()> {
    project.compose(&["up", "--detach", "--no-build", "--pull=never"])?;
    wait_for_status(project, "a healthy, protected cluster with two candidates", |status| {
        let members = status["members"].as_array().into_iter().flatten();
        status["healthy"] == true
            && status["protection"] == "protected"
            && status["automatic_failover"] == true
            && members.filter(|member| member["promotable"] == true).count() == 2
    })?;
    wait::until(TIMEOUT, || project.router("SELECT 1")).map(drop)
}

/// Inserts row `id` once, and checks that the router and PostgreSQL return it and all earlier rows.
fn write(project: &Project, id: u32) -> Result<()> {
    const READ: &str = "SELECT id FROM orders ORDER BY id";
    let expected: String = (1..=id).map(|id| format!("{id}\n")).collect();
    let check = |place: &str, rows: String| {
        ensure!(rows == expected, "{place} should return {expected:?}, but returned {rows:?}");
        Ok(())
    };
    check("the router", project.router(&format!("INSERT INTO orders VALUES ({id}); {READ}"))?)?;
    wait::until(TIMEOUT, || check("PostgreSQL", project.postgres(READ)?))
}

fn wait_for_status(project: &Project, wanted: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
    wait::until(TIMEOUT, || {
        let status = project.plimsoll(&["status", "--json"])?;
        ensure!(holds(&serde_json::from_str(&status)?), "the status is {status}");
        Ok(())
    })
    .with_context(|| format!("waiting for {wanted}"))
}
