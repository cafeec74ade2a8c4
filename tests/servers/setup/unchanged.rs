//! Who can connect, and what the application's account can do, is the same before `init`, after each step of the
//! set-up, and after `leave`. The oracle is the server before `init`. Only the member's own address may differ.

use std::collections::BTreeMap;
use std::process::Command;

use super::host::{Host, Site, outcome, with_logs};
use super::tls::Authority;
use super::until_status;
use crate::support::{Flavor, Result, Signal, ensure, on_both_flavors};

on_both_flavors! {
    #[long_on_mysql] a_stock_server_is_no_worse_off,
    #[long] a_hardened_server_is_no_worse_off,
}

/// Those of the server, its spare port, the router and the binlog port.
const PORTS: [u16; 4] = [3306, 7003, 6446, 7306];
const ACTIONS: [&str; 14] = [
    "CREATE TRIGGER made BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 1; DROP TRIGGER made",
    "CREATE FUNCTION made() RETURNS INT RETURN 1; DROP FUNCTION made",
    "CREATE PROCEDURE made() DELETE FROM t; CALL made(); DROP PROCEDURE made",
    "CREATE EVENT made ON SCHEDULE EVERY 1 DAY DO DELETE FROM t; DROP EVENT made",
    "CREATE TABLE made AS SELECT * FROM t; DROP TABLE made",
    "CREATE TABLE made (n INT); INSERT INTO made VALUES (UUID_SHORT() % 9); DROP TABLE made",
    "BEGIN; CREATE TEMPORARY TABLE made (n INT); INSERT INTO t (n) VALUES (1); DROP TEMPORARY TABLE made; COMMIT",
    "SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; UPDATE t SET n = n + 1 LIMIT 1",
    "XA START 'x'; INSERT INTO t (n) VALUES (1); XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'",
    "LOCK TABLES t WRITE; DELETE FROM t; UNLOCK TABLES",
    "LOAD DATA LOCAL INFILE '/dev/null' INTO TABLE t",
    "SELECT @@sql_mode, @@time_zone, @@character_set_server, @@event_scheduler, @@max_connections, @@wait_timeout",
    "SELECT COUNT(*) FROM mysql.user",
    "SHOW DATABASES",
];

/// What each attempt prints, or that it fails.
type Abilities = BTreeMap<String, Option<String>>;

async fn attempt(from: &Host<'_>, options: &[&str], statements: &str) -> Result<Option<String>> {
    let mut client = Command::new("mariadb");
    client.args([
        "--no-defaults",
        "-ushop",
        "-pA-passw0rd",
        "-N",
        "--local-infile",
        "--connect-timeout=5",
    ]);
    client.args(options).args(["-e", statements, "shop"]);
    Ok(outcome(from.wrap(&client)?).await?.succeeded().ok().map(|done| done.out))
}

async fn abilities(server: &Host<'_>) -> Result<Abilities> {
    let (mut all, other) = (Abilities::new(), server.address_for_tests()?.to_string());
    let socket = format!("--socket={}", server.socket().display());
    for action in ACTIONS {
        all.insert(action.to_owned(), attempt(server, &[&socket], action).await?);
    }
    // A port of Plimsoll's may stand in for the server's, but admit nobody else.
    for address in ["127.0.0.1", &other] {
        for tls in ["--ssl", "--skip-ssl"] {
            let mut admitted = Vec::new();
            for port in PORTS.map(|port| format!("-P{port}")) {
                admitted.push(attempt(server, &["-h", address, &port, tls], "DO 0").await?);
            }
            all.insert(format!("the server at {address} {tls}"), admitted[0].clone());
            all.insert(
                format!("any port at {address} {tls}"),
                admitted.into_iter().flatten().next(),
            );
        }
    }
    Ok(all)
}

async fn compare(server: &Host<'_>, before: &Abilities, step: &str) -> Result<()> {
    let now = abilities(server).await?;
    let differences: Vec<_> =
        before.iter().zip(now.values()).filter(|((_, old), new)| old != new).collect();
    ensure!(differences.is_empty(), "after {step}: {differences:#?}");
    Ok(())
}

async fn set_up_and_leave(flavor: Flavor, is_hardened: bool) -> Result<()> {
    let site = Site::new(&["db1", "db2"]).await?;
    let mut hosts = [Host::new("db1", &site)?, Host::new("db2", &site)?];
    let done = Box::pin(async {
        for host in &mut hosts {
            let mut options = String::new();
            if is_hardened {
                let signed = Authority::new("own")?.sign(host, "server", "localhost")?;
                options = signed.lines().take(2).collect::<Vec<_>>().join("\n");
                options += "\nrequire_secure_transport=ON\nlocal_infile=OFF\nevent_scheduler=ON";
            }
            host.install_with(flavor, true, &options).await?;
        }
        let [db1, db2] = &mut hosts;
        db1.value(
            "CREATE DATABASE shop; CREATE TABLE shop.t (id SERIAL, n INT); \
             CREATE USER shop IDENTIFIED BY 'A-passw0rd'; GRANT ALL ON shop.* TO shop",
        )
        .await?;
        // MySQL takes a password without TLS only after a first login with it.
        attempt(db1, &["-h127.0.0.1", "--ssl"], "DO 0").await?;
        let before = abilities(db1).await?;
        ensure!(before.values().flatten().count() >= ACTIONS.len() - 4, "{before:#?}");

        db1.set_up("plimsoll init --source mysql://root@localhost --yes").await?;
        compare(db1, &before, "init").await?;
        db1.start_service()?;
        until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;
        db2.set_up(&(db1.run("plimsoll invite").await?.succeeded()?.out + " --yes")).await?;
        db2.start_service()?;
        until_status(db2, "db2 is seeded", |status| status["members"][1]["promotable"] == true)
            .await?;
        compare(db1, &before, "join").await?;
        db1.run("plimsoll protect on --force").await?.succeeded()?;
        compare(db1, &before, "protect on").await?;
        for (host, option) in [(&mut *db2, ""), (&mut *db1, "--all")] {
            let leaving = host
                .start_leaving(host.command(&format!("plimsoll leave --yes {option}"))?)
                .await?;
            host.stop_service().await?;
            leaving.finish().await?;
        }
        compare(db1, &before, "leave").await?;
        db1.stop_server(Signal::Terminate).await?;
        db1.start_server().await?;
        compare(db1, &before, "leave and a restart").await?;
        let outside = attempt(db2, &["-h10.77.0.1", "--ssl"], "DO 0").await?;
        ensure!(outside.is_none(), "other hosts still reach the server");
        Ok(())
    })
    .await;
    with_logs(done, &hosts)
}

async fn a_stock_server_is_no_worse_off(flavor: Flavor) -> Result<()> {
    set_up_and_leave(flavor, false).await
}

async fn a_hardened_server_is_no_worse_off(flavor: Flavor) -> Result<()> {
    set_up_and_leave(flavor, true).await
}
