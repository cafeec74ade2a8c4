//! docker-compose.yml, without a Docker engine: Compose reads the file, and its services run as processes.

mod services;

use std::process::Command;

use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use self::services::{Services, text};
use crate::packaging::{ROOT, capture};
use crate::support::environment::cache;
use crate::support::operator::SOON;
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Flavor, Result, ensure, http, postgres, sql, wait};

/// The init script must quote it for SQL.
const PASSWORD: &str = r#"it's \ "odd""#;

/// The file as Compose understands it, with anchors and variables resolved.
fn project() -> Result<Value> {
    let installed = cache()?.join("compose/bin/docker-compose");
    let mut compose = Command::new(if installed.exists() { installed } else { "docker".into() });
    if compose.get_program() == "docker" {
        compose.arg("compose");
    }
    compose.args(["--env-file", "/dev/null", "--file", "docker-compose.yml"]);
    compose.args(["config", "--format", "json"]).current_dir(ROOT);
    for name in
        ["PLIMSOLL_SECRET", "PLIMSOLL_HTTP_TOKEN", "MARIADB_ROOT_PASSWORD", "POSTGRES_PASSWORD"]
    {
        compose.env_remove(name);
    }
    compose.env("PLIMSOLL_PASSWORD", PASSWORD).env("APP_PASSWORD", PASSWORD);
    let fix = "if Compose is missing, install Docker's plugin, or micromamba and run: cargo xtask servers";
    Ok(serde_json::from_str(&capture(&mut compose).context(fix)?)?)
}

#[test]
fn compose_accepts_the_file_and_plimsoll_its_configurations() -> Result<()> {
    let project = project()?;
    let build = &project["services"]["coordinator"]["build"];
    let dockerfile = std::path::Path::new(text(&build["context"])).join(text(&build["dockerfile"]));
    ensure!(dockerfile.is_file(), "{build}");

    let directory = tempfile::tempdir()?;
    let mut checked = 0;
    for (name, service) in project["services"].as_object().context("no services")? {
        if services::is_postgres(service) {
            continue;
        }
        if services::is_server(service) {
            // Compose stops a service before those that it depends on.
            let agent = &service["depends_on"][format!("agent-{name}")];
            ensure!(agent.is_object(), "{name} must stop before its agent");
            continue;
        }
        ensure!(service["image"] == project["services"]["coordinator"]["image"], "{name}");
        let file = directory.path().join(name);
        std::fs::write(&file, services::mounted(&project, service, text(&service["command"][2]))?)?;
        let mut check = Command::new(PLIMSOLL);
        capture(check.args(["config", "check"]).arg(file).envs(services::environment(service)))?;
        checked += 1;
    }
    ensure!(checked == 6, "{checked} configurations");
    Ok(())
}

#[test]
fn the_services_form_a_protected_cluster_on_mariadb() {
    crate::support::run(Flavor::Mariadb, async |_| {
        let project = project()?;
        let services = Services::start(&project).await?;
        let served = serves_an_application(&project, &services).await;
        served.with_context(|| services.logs())
    });
}

async fn serves_an_application(project: &Value, services: &Services) -> Result<()> {
    let coordinator = format!("127.0.0.1:{}", services.port("coordinator", 7101)?);
    let token = text(&project["services"]["coordinator"]["environment"]["PLIMSOLL_HTTP_TOKEN"]);
    wait::until("both replicas can be promoted", SOON, async || {
        let (_, body) = http::get_with(&coordinator, "/v1/status", Some(token)).await?;
        let status: Value = serde_json::from_str(&body)?;
        let promotable = |member: usize| status["members"][member]["promotable"] == true;
        ensure!(status["healthy"] == true && status["protection"] == "protected", "{body}");
        ensure!(status["automatic_failover"] == true && status["alarms"] == json!([]), "{body}");
        ensure!((0..4).filter(|member| promotable(*member)).count() == 2, "{body}");
        Ok(())
    })
    .await?;

    let login = async |service: &str, port: u16| {
        let options = sql::options("127.0.0.1", services.port(service, port)?, "app", PASSWORD);
        sql::open(options.db_name(Some("app"))).await
    };
    let mut router = wait::until("the router", SOON, async || login("router", 6446).await).await?;
    router.query_drop("CREATE TABLE t (i INT KEY)").await?;
    router.query_drop("INSERT INTO t VALUES (7)").await?;
    ensure!(router.query_first("SELECT i FROM t").await? == Some(7));
    let port = format!("127.0.0.1:{}", services.port("router", 6447)?);
    for (path, token, expected) in [
        ("/healthz", None, 200),
        ("/readyz", None, 200),
        ("/metrics", None, 401),
        ("/metrics", Some(token), 200),
        ("/v1/status", Some(token), 200),
        ("/v1/query", Some(token), 404),
    ] {
        let (status, body) = http::get_with(&port, path, token).await?;
        ensure!(status == expected, "the router's {path}: {status} {body}");
    }
    for replica in ["replica-1", "replica-2"] {
        let mut replica = login(replica, 3306).await?;
        wait::until("a replica has the row", SOON, async || {
            ensure!(replica.query_first("SELECT i FROM t").await? == Some(7));
            Ok(())
        })
        .await?;
    }
    postgres_has_the_row(services).await
}

async fn postgres_has_the_row(services: &Services) -> Result<()> {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(services.port("postgres", 5432)?);
    let client = postgres::connect(config.dbname("app").user("app").password(PASSWORD)).await?;
    wait::until("PostgreSQL has the row", SOON, async || {
        postgres::expect(&client, "SELECT i FROM t", &["7"]).await
    })
    .await?;
    ensure!(client.batch_execute("DELETE FROM t").await.is_err(), "the application can write");
    Ok(())
}
