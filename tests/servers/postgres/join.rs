//! `plimsoll join` with PostgreSQL, beside a source that `plimsoll init` has set up from stock settings.

use std::fs;

use serde_json::{Value, json};

use crate::servers::setup::host::{Host, STEP_TIMEOUT, Site, with_logs};
use crate::servers::setup::tls::Authority;
use crate::servers::setup::{files, until_status};
use crate::support::postgres::{Role, Standalone, expect};
use crate::support::{Context, Flavor, Result, ensure, run, wait};

const DATA: &str = "CREATE DATABASE shop; CREATE TABLE shop.items (id INT PRIMARY KEY); \
    CREATE TABLE shop.tmp (id INT PRIMARY KEY); INSERT INTO shop.items VALUES (1)";
const LISTEN: &str = "listen_addresses='*'";

#[test]
fn with_scram_and_with_tls_on_18_long() {
    run(Flavor::Mariadb, async |flavor| {
        let site = Site::new(&["db1", "pg1", "pg2"]).await?;
        let mut hosts =
            [Host::new("db1", &site)?, Host::new("pg1", &site)?, Host::new("pg2", &site)?];
        let done = Box::pin(join(flavor, &mut hosts)).await;
        with_logs(done, &hosts)
    });
}

async fn join(flavor: Flavor, [db1, pg1, pg2]: &mut [Host<'_>; 3]) -> Result<()> {
    db1.install_with(flavor, true, "log_bin=binlog\nbind-address=0.0.0.0").await?;
    db1.value(DATA).await?;
    db1.run("plimsoll init --source mysql://root@localhost --yes").await?.succeeded()?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;

    let plain = Box::pin(with_scram(db1, pg1)).await?;
    let secure = Box::pin(with_tls(db1, pg2)).await?;
    until_status(db1, "both vote and serve", |status| {
        let is_well = |member: &Value| member["standing"] == "counts" && member["serving"] == true;
        is_well(&status["members"][1])
            && is_well(&status["members"][2])
            && status["members"][1]["postgres"]["host"] == "10.77.0.2"
            && status["members"][2]["postgres"]["version"].to_string().starts_with("\"18.")
            && status["alarms"] == json!([])
    })
    .await?;
    db1.value("INSERT INTO shop.items VALUES (2)").await?;
    for server in [&plain, &secure] {
        let reader = server.connect(Role::Reader).await?;
        let items = "SELECT id FROM shop.items ORDER BY id";
        wait::until("it follows", STEP_TIMEOUT, async || expect(&reader, items, &["1", "2"]).await)
            .await?;
        expect(&reader, "SELECT to_regclass('shop.tmp')", &["NULL"]).await?;
    }

    let taken = format!("postgres://plimsoll@localhost:{}/app", plain.address.port());
    let again = command(db1, pg1, "--replicas").await?;
    let again =
        format!("{again} --server {taken} --config other/p.toml --name pg3 --agent-port 7011");
    pg1.run(&again).await?.failed_with("is the replica of member pg1 of this cluster")?;
    let beside = again.replace("other/p.toml", "etc/eu.toml --data-dir eu --schema-prefix eu_");
    pg1.run(&beside).await?.failed_with("a directory of its own")?;
    pg1.run(&format!("{again} --schema-prefix EU")).await?.failed_with("lower-case letters")?;
    pg1.run(&format!("{again} --schema-prefix eu_")).await?.succeeded()?;
    ensure!(fs::read_to_string(pg1.home.join("other/p.toml"))?.contains("schema_prefix = \"eu_\""));
    Ok(())
}

/// `join` with a new invitation of this kind and the password, and without `--server`.
async fn command(db1: &Host<'_>, host: &Host<'_>, kind: &str) -> Result<String> {
    fs::write(host.home.join("role"), format!("{}\r\n", Standalone::PASSWORD))?;
    let printed = db1.run(&format!("plimsoll invite {kind} 1")).await?.succeeded()?.out;
    let invitation = printed.split_whitespace().last().context("no invitation")?;
    Ok(format!("plimsoll join --invitation {invitation} --password-file role"))
}

async fn with_scram(db1: &Host<'_>, host: &mut Host<'_>) -> Result<Standalone> {
    let mut server = Standalone::create(host.address_for_tests()?, &[LISTEN])?;
    server.restart_by(|command| host.wrap(&command)).await?;
    let url = format!("postgres://plimsoll@localhost:{}/app", server.address.port());
    let join =
        format!("{} --server {url} --exclude shop.t*", command(db1, host, "--replicas").await?);
    for (from, to, refusal) in [
        (" --password-file role", "", "PLIMSOLL_PASSWORD"),
        ("plimsoll@", "player@", "GRANT CREATE ON DATABASE app TO player"),
        ("/app", "/none", "does not exist"),
        ("shop.t*", "shop", "DATABASE.TABLE"),
        (" --exclude", " --overwrite --exclude", "not for PostgreSQL"),
        (url.as_str(), "mysql://root@localhost", "only for a PostgreSQL replica"),
    ] {
        host.run(&join.replace(from, to)).await?.failed_with(refusal)?;
    }
    db1.value("SET GLOBAL binlog_row_image=MINIMAL").await?;
    host.run(&join).await?.failed_with("run `SET GLOBAL binlog_row_image=FULL`")?;
    db1.value("SET GLOBAL binlog_row_image=FULL").await?;
    ensure!(!host.home.join("etc").exists());

    let printed = host.run(&join).await?.succeeded()?.out;
    ensure!(printed.contains("votes") && printed.contains("never promoted"), "{printed}");
    let written = files(host, "etc")?;
    ensure!(written["password"] == (0o600, format!("{}\n", Standalone::PASSWORD)));
    ensure!(host.run(&join).await?.succeeded()?.out.contains("nothing was changed"));
    host.run(&format!("{join} --exclude a.b")).await?.failed_with("edit [agent.postgres]")?;
    // As after an interruption.
    fs::remove_file(host.config())?;
    host.run(&join).await?.succeeded()?;
    ensure!(files(host, "etc")? == written);
    host.start_service()?;
    host.logs("pg1 is seeded and replicating").await?;
    Ok(server)
}

async fn with_tls(db1: &Host<'_>, host: &mut Host<'_>) -> Result<Standalone> {
    let mut server =
        Standalone::create_version(Some("18"), host.address_for_tests()?, &[LISTEN, "ssl=on"])?;
    let ca = Authority::new("ours")?;
    ca.sign(host, "own", "10.77.0.3")?;
    for (file, name) in [("own.pem", "server.crt"), ("own.key", "server.key")] {
        server.write(name, &fs::read_to_string(host.home.join(file))?)?;
    }
    server.write(
        "pg_hba.conf",
        "hostssl all plimsoll all scram-sha-256\nhost all player all scram-sha-256\n",
    )?;
    server.restart_by(|command| host.wrap(&command)).await?;
    fs::write(host.home.join("ca.pem"), &ca.pem)?;
    fs::write(host.home.join("foreign.pem"), Authority::new("foreign")?.pem)?;

    let tls = "?sslmode=verify-full&sslrootcert=ca.pem";
    let url = format!("postgresql://plimsoll@10.77.0.3:{}/app{tls}", server.address.port());
    let join =
        format!("{} --server {url} --include shop.items", command(db1, host, "--witnesses").await?);
    for (from, to, refusal) in [
        (tls, "?sslmode=disable", "no encryption"),
        ("ca.pem", "foreign.pem", "invalid peer certificate"),
        ("10.77.0.3", "127.0.0.1", "invalid peer certificate"),
    ] {
        host.run(&join.replace(from, to)).await?.failed_with(refusal)?;
    }
    host.run(&join).await?.succeeded()?;
    fs::remove_file(host.home.join("ca.pem"))?;
    ensure!(!files(host, "etc")?["tls-server-ca.pem"].1.contains("PRIVATE"));
    host.start_service()?;
    Ok(server)
}
