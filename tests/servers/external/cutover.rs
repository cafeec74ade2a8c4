//! `plimsoll cutover`: off an external source, and from MySQL 5.7 to 8.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use super::cluster::get;
use super::server::{Kind, only_read};
use crate::servers::setup::host::{Host, READY, STEP_TIMEOUT, Site, outcome, with_logs};
use crate::servers::setup::until_status;
use crate::support::{Flavor, Result, Signal, ensure, wait};

const DATA: [&str; 10] = [
    "CREATE DATABASE shop CHARSET utf8mb4; CREATE DATABASE old CHARSET utf8",
    "CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(20), code CHAR(3) CHARSET utf8, \
     tag VARCHAR(5) COLLATE utf8mb4_bin, j JSON, at TIMESTAMP NULL, y YEAR, f FLOAT, id2 INT, twice BIGINT AS (id2 * 2))",
    "CREATE TABLE old.child (id INT PRIMARY KEY, t INT, note TEXT CHARSET latin1, \
     FOREIGN KEY (t) REFERENCES shop.t (id) ON DELETE NO ACTION); \
     CREATE TABLE old.parts (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN MAXVALUE)",
    "INSERT INTO shop.t (name, code, j, f, id2) VALUES ('Zoë', 'abc', '{\"a\": [1, 2.5]}', 0.1, 4), \
     ('x', NULL, JSON_OBJECT('on', DATE '2020-01-02', 'prices', JSON_ARRAY(1.10)), NULL, NULL); \
     INSERT INTO old.child VALUES (1, 1, 'é'); CREATE TABLE mysql.rds_heartbeat2 (id INT PRIMARY KEY, value INT)",
    "CREATE TABLE old.more (id INT PRIMARY KEY, name CHAR(2) CHARSET gbk, asks ENUM('?') CHARSET latin1, j JSON, \
     unnamed INT AS (name IS NULL)); INSERT INTO old.more (id, j) VALUES (1, JSON_ARRAY(10e0, DATE '2020-01-02'))",
    "CREATE VIEW shop.unnamed AS SELECT id FROM shop.t WHERE name IS NULL OR name = 'x'",
    "CREATE TRIGGER shop.tagged BEFORE INSERT ON shop.t FOR EACH ROW SET NEW.tag = 'new'",
    "CREATE FUNCTION shop.shout(word VARCHAR(9), n INT) RETURNS VARCHAR(20) DETERMINISTIC RETURN UPPER(word)",
    "CREATE EVENT shop.later ON SCHEDULE EVERY 1 YEAR STARTS '2037-01-01' DO DELETE FROM old.parts",
    "CREATE USER reader IDENTIFIED BY 'secret', app IDENTIFIED BY 'app'; GRANT ALL ON shop.* TO app; \
     GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader",
];
const ROWS: &str = "SELECT GROUP_CONCAT(CONCAT_WS('|', id, HEX(name), tag, j, JSON_TYPE(JSON_EXTRACT(j, '$.on')), twice, \
    COLLATION(name), (SELECT MAX(COLLATION(word)) FROM shop.late)) ORDER BY id) FROM shop.t";
const CUTOVER: &str = "plimsoll cutover --yes --quiet 2";

super::on_each_kind! { #[long_on_mysql] a_replica_takes_over }

async fn a_replica_takes_over(kind: Kind) -> Result<()> {
    let names = ["managed", "app", "db2"];
    let site = Site::new(&names).await?;
    let [managed, app, db2] = names.map(|name| Host::new(name, &site));
    let mut hosts = [managed?, app?, db2?];
    let done = Box::pin(move_out(kind, &mut hosts)).await;
    with_logs(done, &hosts)
}

async fn move_out(kind: Kind, [managed, app, db2]: &mut [Host<'_>; 3]) -> Result<()> {
    let flavor = if kind == Kind::Mariadb { Flavor::Mariadb } else { Flavor::Mysql };
    let version = std::env::var("PLIMSOLL_TEST_VERSION").ok();
    // MySQL 9 has no mysql_native_password.
    let (old, new) = match kind {
        Kind::Mysql57 => (Some("5.7"), Some("8.4")),
        _ => (version.as_deref(), version.as_deref()),
    };
    let general_log = managed.home.join("general.log");
    let ready =
        if kind == Kind::Mysql { format!("{READY}\npartial_revokes=ON") } else { READY.to_owned() };
    let options = format!(
        "{ready}\n{}\nserver_id=1\nevent_scheduler=ON\nsql_mode=NO_ENGINE_SUBSTITUTION\nbinlog_format=ROW\ngeneral_log=ON\ngeneral_log_file={}",
        kind.gtids(),
        general_log.display()
    );
    tokio::try_join!(
        managed.install_version((flavor, old), false, &options),
        db2.install_version((flavor, new), true, &ready)
    )?;
    for statements in DATA {
        managed.value(statements).await?;
    }
    fs::write(app.home.join("reader"), "secret\n")?;
    app.set_up("plimsoll init --external --source mysql://reader@10.77.0.1 --password-file reader")
        .await?;
    app.start_service()?;
    until_status(app, "the cluster runs", |status| status["healthy"] == true).await?;
    app.run(CUTOVER).await?.failed_with("plimsoll invite")?;
    db2.set_up(&(app.run("plimsoll invite").await?.succeeded()?.out + " --yes")).await?;
    db2.start_service()?;
    db2.logs("db2 is seeded and replicating").await?;

    Box::pin(privileges_are_needed(kind, managed, app, db2)).await?;
    Box::pin(a_read_replica_is_refused(kind, managed, app)).await?;
    let differs = app.run(CUTOVER).await?.failed_with("plimsoll member rebuild db2")?;
    ensure!(differs.out.contains("trigger shop.tagged is missing"), "{differs:?}");
    app.run("plimsoll member rebuild db2 --yes").await?.succeeded()?;
    managed.value("CREATE TABLE shop.late (word VARCHAR(9)) CHARSET utf8mb4; INSERT INTO shop.late VALUES ('a')").await?;

    managed.value("INSERT INTO old.more (id, j) VALUES (2, '[10.0]')").await?;
    let write = "INSERT INTO shop.t (name) VALUES ('busy')";
    beside(managed, write, app, " --wait 1").await?.failed_with("still takes writes")?;
    ensure!(db2.value("SELECT @@read_only").await? == "1", "the replica is writable");
    Box::pin(cut_over_twice(managed, app)).await?;
    let (expected, found) = (managed.value(ROWS).await?, db2.value(ROWS).await?);
    ensure!(expected == found, "{expected}\n{found}");

    let settings = "SELECT CONCAT(@@event_scheduler, ' ', @@sql_mode)";
    ensure!(db2.value(settings).await? == "ON NO_ENGINE_SUBSTITUTION", "the settings differ");

    managed.stop_server(Signal::Kill).await?;
    app.stop_service().await?;
    app.start_service()?;
    wait::until("protection", STEP_TIMEOUT, async || {
        db2.run("plimsoll protect on --force").await?.succeeded()
    })
    .await?;
    let mut client = Command::new("mariadb");
    client.args(["--no-defaults", "-uapp", "-papp", "-h10.77.0.3", "-Ne"]);
    client.arg("INSERT INTO shop.t (name) VALUES ('y'); SELECT shop.shout(tag, 0) FROM shop.t WHERE name = 'y'");
    ensure!(outcome(app.wrap(&client)?).await?.succeeded()?.out == "NEW\n");
    until_status(db2, "an ordinary cluster", |status| {
        status["healthy"] == true
            && status["protection"] == "protected"
            && status["external"].is_null()
    })
    .await?;
    only_read(&general_log)
}

async fn cut_over_twice(managed: &Host<'_>, app: &Host<'_>) -> Result<()> {
    let heartbeat =
        "INSERT INTO mysql.rds_heartbeat2 VALUES (1, 0) ON DUPLICATE KEY UPDATE value = value + 1";
    let password = app.home.join("etc/password");
    let before = [(app.config(), fs::read(app.config())?), (password.clone(), fs::read(password)?)];
    beside(managed, heartbeat, app, "").await?.succeeded()?;
    // As after an interruption between the promotion and the last step.
    let after = fs::read(app.config())?;
    for (file, content) in before {
        fs::write(&file, content)?;
        fs::set_permissions(file, fs::Permissions::from_mode(0o600))?;
    }
    app.run(CUTOVER).await?.succeeded()?;
    ensure!(fs::read(app.config())? == after, "a repeated cutover writes another configuration");
    Ok(())
}

async fn a_read_replica_is_refused(kind: Kind, managed: &Host<'_>, app: &Host<'_>) -> Result<()> {
    let change = match kind {
        Kind::Mysql => {
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT=1, SOURCE_USER='x'"
        }
        _ => "CHANGE MASTER TO MASTER_HOST='127.0.0.1', MASTER_PORT=1, MASTER_USER='x'",
    };
    let replica = kind.replica();
    managed.value(&format!("{change}; START {replica}")).await?;
    app.run(CUTOVER).await?.failed_with("the source is a replica")?;
    let refused = async || get(app, "10.77.0.2:7002/v1/token").await?.failed_with("is a replica");
    wait::until("tokens are refused", STEP_TIMEOUT, refused).await?;
    managed.value(&format!("STOP {replica}; RESET {replica} ALL")).await.map(drop)
}

/// Runs the cutover while the source repeats a statement.
async fn beside(
    source: &Host<'_>,
    statement: &str,
    host: &Host<'_>,
    more: &str,
) -> Result<crate::servers::setup::host::Outcome> {
    let (line, repeat) = (format!("{CUTOVER}{more}"), async {
        loop {
            source.value(statement).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    tokio::select! {
        failed = repeat => failed,
        ended = host.run(&line) => ended,
    }
}

/// Ends with an account that sees everything.
async fn privileges_are_needed(
    kind: Kind,
    managed: &Host<'_>,
    app: &Host<'_>,
    db2: &Host<'_>,
) -> Result<()> {
    let unseen = app.run("plimsoll verify").await?;
    ensure!(
        unseen.code != Some(0) && unseen.out.contains("NOT PROVEN the source has views"),
        "{unseen:?}"
    );
    app.run(CUTOVER).await?.failed_with("SHOW VIEW, TRIGGER, EVENT ON *.*")?;
    ensure!(!db2.log().contains("PLM533"), "a view that cannot be copied excludes the replica");
    managed.value("GRANT SHOW VIEW, TRIGGER, EVENT ON *.* TO reader").await?;
    if kind == Kind::Mysql {
        // As at a managed service. Only a schema with objects of the application can hide any.
        managed.value("CREATE DATABASE service").await?;
        for schema in ["mysql", "sys", "service", "shop"] {
            let revoke = format!("REVOKE SHOW VIEW, TRIGGER, EVENT ON {schema}.* FROM reader");
            managed.value(&format!("SET sql_log_bin=0; {revoke}")).await?;
        }
        app.run(CUTOVER).await?.failed_with("SHOW VIEW, TRIGGER, EVENT ON *.*")?;
        managed
            .value("SET sql_log_bin=0; GRANT SHOW VIEW, TRIGGER, EVENT ON shop.* TO reader")
            .await?;
    }
    Ok(())
}
