//! `plimsoll init --external` on another host than the source's, with a replica.

use std::fs;
use std::process::Command;

use mysql_async::prelude::Queryable;
use serde_json::Value;

use super::commands::has;
use super::server::only_read;
use crate::servers::setup::host::{Host, Outcome, READY, STEP_TIMEOUT, Site, outcome, with_logs};
use crate::servers::setup::tls::Authority;
use crate::servers::setup::until_status;
use crate::support::postgres::Standalone;
use crate::support::{Context, Flavor, Result, ensure, on_both_flavors, wait};

const DATA: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, n INT UNSIGNED); \
    INSERT INTO shop.t VALUES (1, 4294967295); CREATE USER reader IDENTIFIED BY 'secret' REQUIRE SSL; \
    GRANT SELECT, REPLICATION SLAVE ON *.* TO reader";
const INIT: &str = "plimsoll init --external --source mysql://reader@10.77.0.1?ssl-mode=VERIFY_IDENTITY&ssl-ca=ca.pem --password-file reader --binlog-port 7306";
/// Arguments: the URL and the bearer token's file. Prints the body.
const GET: &str = "import ssl, sys, http.client, urllib.parse
url = urllib.parse.urlsplit(sys.argv[1])
to = http.client.HTTPSConnection(url.netloc, context=ssl._create_unverified_context())
to.request('GET', url.path + '?' + url.query, headers={'Authorization': 'Bearer ' + open(sys.argv[2]).read().strip()})
answer = to.getresponse()
print(answer.read().decode(), file=sys.stdout if answer.status == 200 else sys.stderr)
sys.exit(answer.status != 200)";

on_both_flavors! { #[long_on_mysql] a_cluster_only_reads_its_source, a_postgres_replica_joins }

async fn a_cluster_only_reads_its_source(flavor: Flavor) -> Result<()> {
    let names = ["managed", "app", "db2"];
    let site = Site::new(&names).await?;
    let [managed, app, db2] = names.map(|name| Host::new(name, &site));
    let mut hosts = [managed?, app?, db2?];
    let done = Box::pin(use_everything(flavor, &mut hosts)).await;
    with_logs(done, &hosts)
}

async fn use_everything(flavor: Flavor, [managed, app, db2]: &mut [Host<'_>; 3]) -> Result<()> {
    let general_log = managed.home.join("general.log");
    let options = format!(
        "{READY}\nbinlog_format=ROW\nsync_binlog=0\ngeneral_log=ON\ngeneral_log_file={}",
        general_log.display()
    );
    let ca = Authority::new("provider")?;
    let options = format!("{options}\n{}", ca.sign(managed, "own", "10.77.0.1")?);
    fs::write(app.home.join("ca.pem"), &ca.pem)?;
    fs::write(app.home.join("other.pem"), Authority::new("other")?.pem)?;
    tokio::try_join!(
        managed.install_with(flavor, false, &options),
        db2.install_with(flavor, true, READY)
    )?;
    managed.value(DATA).await?;
    fs::write(app.home.join("reader"), "secret\n")?;
    app.run(&INIT.replace("ca.pem", "other.pem")).await?.failed_with("certificate")?;
    app.run(INIT).await?.failed_with("GRANT REPLICATION CLIENT ON *.*")?;
    managed.value("GRANT REPLICATION CLIENT ON *.* TO reader").await?;
    app.run(INIT).await?.succeeded()?;
    ensure!(app.run(INIT).await?.succeeded()?.out.contains("nothing was changed"));
    app.start_service()?;
    until_status(app, "the cluster runs", |status| status["healthy"] == true).await?;
    let doctor = app.run("plimsoll doctor").await?.out;
    ensure!(doctor.contains("would also get the triggers"), "{doctor}");
    app.run("plimsoll protect on").await?.failed_with("PLM242")?;

    db2.set_up(&(app.run("plimsoll invite").await?.succeeded()?.out + " --yes")).await?;
    db2.start_service()?;
    db2.logs("db2 is seeded and replicating").await?;
    for id in 2..6 {
        managed.value(&format!("INSERT INTO shop.t VALUES ({id}, 0)")).await?;
        Box::pin(wait_for_writes(app, db2)).await?;
        ensure!(db2.value("SELECT COUNT(*) FROM shop.t").await? == id.to_string());
    }
    Box::pin(undo_an_update(managed, app, db2)).await?;
    app.run("plimsoll verify").await?.succeeded()?;
    managed
        .value("CREATE USER cdc IDENTIFIED BY 'secret'; GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO cdc")
        .await?;
    let port = at_port(app, "mariadb", &["-e", "SHOW BINLOG EVENTS"]).await?.succeeded()?.out;
    ensure!(port.contains("shop"), "{port}");

    // Another tool has demoted it, so clients write elsewhere.
    managed.value("SET GLOBAL read_only = 1").await?;
    get(app, "10.77.0.2:7002/v1/token").await?.failed_with("read-only")?;
    managed.value("SET GLOBAL read_only = 0").await?;

    Box::pin(resync_after_a_purge(managed, app, db2)).await?;
    // It does not read a MySQL server's binlog.
    if flavor == Flavor::Mariadb {
        at_port(app, "mariadb-binlog", &["-R", "-t", "plimsoll.000001"])
            .await?
            .failed_with("PLM243")?;
    }
    db2.value("SET sql_log_bin = 0; UPDATE shop.t SET n = 1 WHERE id = 1").await?;
    let differs = app.run("plimsoll verify").await?;
    ensure!(differs.code != Some(0) && differs.out.contains("shop"), "{differs:?}");

    for (host, line) in [(db2, "plimsoll leave --yes"), (app, "plimsoll leave --all --yes")] {
        let leaving = host.start_leaving(host.command(line)?).await?;
        host.stop_service().await?;
        leaving.finish().await?;
        ensure!(!host.home.join("etc/password").exists(), "{} keeps a password", host.name);
    }
    only_read(&general_log)
}

/// The binlog has no column names, and the account only what a provider grants.
async fn undo_an_update(managed: &Host<'_>, app: &Host<'_>, db2: &Host<'_>) -> Result<()> {
    let account = "CREATE USER remote IDENTIFIED BY 'remote'; \
                   GRANT SELECT, INSERT, UPDATE, DELETE, TRIGGER ON shop.* TO remote";
    managed.value(&format!("{account}; UPDATE shop.t SET n = 7")).await?;
    Box::pin(wait_for_writes(app, db2)).await?;
    let config: toml::Table = fs::read_to_string(app.config())?.parse()?;
    let data = config["agent"]["data_dir"].as_str().context("no data_dir")?;
    let find = format!("plimsoll log find {data}/log --table shop.t --op update --json");
    let found: Value = serde_json::from_str(&app.run(&find).await?.succeeded()?.out)?;
    let script =
        app.run(&format!("plimsoll log undo lsn:{}", found["lsn"])).await?.succeeded()?.out;
    app.as_remote(("10.77.0.1", 3306), &script).await?.succeeded()?;
    Box::pin(wait_for_writes(app, db2)).await?;
    ensure!(db2.value("SELECT SUM(n) FROM shop.t").await? == "4294967295");
    Ok(())
}

async fn a_postgres_replica_joins(flavor: Flavor) -> Result<()> {
    let site = Site::new(&["managed", "app", "pg"]).await?;
    let (mut managed, mut app) = (Host::new("managed", &site)?, Host::new("app", &site)?);
    let mut pg = Host::new("pg", &site)?;
    let options = format!("{READY}\nbinlog_format=ROW\nbinlog_row_metadata=MINIMAL");
    managed.install_with(flavor, false, &options).await?;
    managed
        .value(&DATA.replace(" REQUIRE SSL", "").replace("SLAVE", "SLAVE, REPLICATION CLIENT"))
        .await?;
    fs::write(app.home.join("reader"), "secret\n")?;
    app.set_up("plimsoll init --external --source mysql://reader@10.77.0.1 --password-file reader")
        .await?;
    app.start_service()?;
    until_status(&app, "the cluster runs", |status| status["healthy"] == true).await?;

    let mut postgres = Standalone::create(pg.address_for_tests()?, &["listen_addresses='*'"])?;
    postgres.restart_by(|command| pg.wrap(&command)).await?;
    fs::write(pg.home.join("role"), Standalone::PASSWORD)?;
    let printed = app.run("plimsoll invite").await?.succeeded()?.out;
    let invitation = printed.split_whitespace().last().context("no invitation")?;
    let url = format!("postgres://plimsoll@localhost:{}/app", postgres.address.port());
    pg.set_up(&format!(
        "plimsoll join --invitation {invitation} --password-file role --server {url}"
    ))
    .await?;
    pg.start_service()?;
    has(&postgres, "SELECT id, n FROM shop.t", &["1|4294967295"])
        .await
        .with_context(|| pg.log())?;
    managed.value("ALTER TABLE shop.t ADD word TEXT AFTER id; INSERT INTO shop.t VALUES (2, 'b', 4294967294)").await?;
    has(&postgres, "SELECT word, n FROM shop.t WHERE id = 2", &["b|4294967294"])
        .await
        .with_context(|| pg.log())
}

async fn resync_after_a_purge(
    managed: &Host<'_>,
    app: &mut Host<'_>,
    db2: &Host<'_>,
) -> Result<()> {
    app.run("plimsoll resync --yes").await?.failed_with("PLM243")?;
    app.stop_service().await?;
    managed.value("INSERT INTO shop.t VALUES (6, 0); FLUSH BINARY LOGS").await?;
    wait::until("the binlog is purged", STEP_TIMEOUT, async || {
        managed.value("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY").await?;
        let first = managed.root().await?.query_drop("SHOW BINLOG EVENTS IN 'binlog.000001'").await;
        ensure!(first.is_err(), "the first file is left");
        Ok(())
    })
    .await?;
    app.start_service()?;
    until_status(app, "capture stops", |status| status.to_string().contains("PLM307")).await?;
    get(app, "10.77.0.2:7002/v1/token").await?.failed_with("PLM")?;
    app.run("plimsoll resync --yes").await?.succeeded()?;
    managed.value("INSERT INTO shop.t VALUES (7, 0)").await?;
    Box::pin(wait_for_writes(app, db2)).await?;
    ensure!(db2.value("SELECT COUNT(*) FROM shop.t").await? == "7");
    Ok(())
}

async fn wait_for_writes(app: &Host<'_>, replica: &Host<'_>) -> Result<()> {
    let token = wait::until("a token", STEP_TIMEOUT, async || {
        get(app, "10.77.0.2:7002/v1/token").await?.succeeded()
    });
    let answer: Value = serde_json::from_str(&token.await?.out)?;
    let token = answer["token"].as_str().context("no token")?;
    let wait = format!("10.77.0.3:7002/v1/wait?after={token}&timeout=20s");
    wait::until("the replica has it", STEP_TIMEOUT, async || get(replica, &wait).await?.succeeded())
        .await
        .map(drop)
}

pub async fn get(host: &Host<'_>, url: &str) -> Result<Outcome> {
    let mut python = Command::new("python3");
    python.args(["-c", GET, &format!("https://{url}")]).arg(host.home.join("etc/http-token"));
    outcome(host.wrap(&python)?).await
}

/// Runs a client program against the host's binlog port.
async fn at_port(host: &Host<'_>, program: &str, arguments: &[&str]) -> Result<Outcome> {
    let mut client = Command::new(program);
    client.args(["--no-defaults", "-ucdc", "-psecret", "-P7306", "-h10.77.0.2"]).args(arguments);
    outcome(host.wrap(&client)?).await
}
