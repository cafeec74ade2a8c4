//! The routine tasks that take one command each, on a cluster without encryption or a managed coordinator.

use std::fs;

use mysql_async::OptsBuilder;
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};

use super::host::{Host, READY, STEP_TIMEOUT, Site, with_logs};
use super::writer::{self, Writer};
use super::{files, until_status};
use crate::support::{Context, Flavor, Result, Signal, ensure, on_both_flavors, sql, wait};

on_both_flavors! {
    #[long] each_routine_task_is_one_command;
    mariadb:
        #[long] leave_as_the_source_dies_loses_nothing
}

/// Status still calls the cluster healthy for a moment.
async fn leave_as_the_source_dies_loses_nothing(flavor: Flavor) -> Result<()> {
    let site = Site::new(&["db1", "db2"]).await?;
    let mut hosts = [Host::new("db1", &site)?, Host::new("db2", &site)?];
    let done = async {
        let [db1, db2] = &mut hosts;
        tokio::try_join!(
            db1.install_with(flavor, true, READY),
            db2.install_with(flavor, false, READY)
        )?;
        Box::pin(build_an_older_cluster(db1, db2)).await?;
        db1.run("plimsoll coordinator enable --all").await?.succeeded()?;
        until_settled(db1).await?;
        db1.run("plimsoll coordinator move").await?.succeeded()?;
        until_settled(db2).await?;
        // A duplicate key stops db2's applier, so the second row is only in its log.
        db2.value("SET sql_log_bin=0; INSERT INTO shop.orders VALUES (1000001)").await?;
        db1.value("INSERT INTO shop.orders VALUES (1000001), (1000002)").await?;
        until_status(db2, "its applier stops", |status| {
            status.to_string().contains("replica retry")
        })
        .await?;
        Box::pin(an_unreadable_checkpoint_is_not_taken_for_none(db2)).await?;
        db2.value("SET sql_log_bin=0; DELETE FROM shop.orders WHERE id = 1000001").await?;
        db1.power_off().await?;
        let leave = "plimsoll leave --all --yes";
        let leaving = match db2.start_leaving(db2.command(leave)?).await {
            Ok(leaving) => leaving,
            // On a slow machine the failure is known by now.
            Err(_) => db2.start_leaving(db2.command(&format!("{leave} --keep-log"))?).await?,
        };
        db2.stop_service().await?;
        leaving.finish().await?;
        let server = format!("mysql://root@localhost?socket={}", db2.socket().display());
        db2.run(&format!(
            "plimsoll restore --server {server} --log etc/data/agent/log --until end --assume-committed"
        ))
        .await?
        .succeeded()?;
        ensure!(db2.value("SELECT COUNT(*) FROM shop.orders WHERE id > 1000000").await? == "2");
        Ok(())
    };
    let done = Box::pin(done).await;
    with_logs(done, &hosts)
}

async fn an_unreadable_checkpoint_is_not_taken_for_none(replica: &Host<'_>) -> Result<()> {
    let rename = "SET sql_log_bin=0; ALTER TABLE plimsoll.checkpoint RENAME COLUMN";
    replica.value(&format!("{rename} source_offset TO moved")).await?;
    replica
        .run("plimsoll leave --all --keep-log")
        .await?
        .failed_with("cannot inspect the server")?;
    replica.run("plimsoll release --yes").await?.failed_with("whether this server is a replica")?;
    replica.value(&format!("{rename} moved TO source_offset")).await.map(drop)
}

async fn each_routine_task_is_one_command(flavor: Flavor) -> Result<()> {
    let names = ["db1", "db2", "app"];
    let site = Site::new(&names).await?;
    let [db1, db2, app] = names.map(|name| Host::new(name, &site));
    let mut hosts = [db1?, db2?, app?];
    let done = async {
        let [db1, db2, app] = &mut hosts;
        tokio::try_join!(
            db1.install_with(flavor, true, READY),
            db2.install_with(flavor, false, READY)
        )?;
        let found = [option_files(db1)?, option_files(db2)?];
        Box::pin(build_an_older_cluster(db1, db2)).await?;
        let writer = Writer::start(db1);
        match flavor {
            Flavor::Mariadb => Box::pin(one_command_converts_the_cluster(db1, db2)).await?,
            Flavor::Mysql => Box::pin(every_host_gets_a_coordinator(db1, db2)).await?,
        }
        Box::pin(the_coordinator_moves(db1, db2)).await?;
        Box::pin(a_lost_store_is_recovered_while_plimsoll_runs(db2)).await?;
        Box::pin(encryption_is_turned_on(db1, db2, app)).await?;
        Box::pin(a_router_host_joins(db1, app)).await?;
        Box::pin(every_secret_is_rotated([db1, db2, app])).await?;
        writer.goes_on().await?;
        Box::pin(the_new_secrets_work_after_a_restart(db2, app)).await?;
        writer.finish_at(db2).await?;
        Box::pin(restarts_need_no_configured_coordinator(db2, app)).await?;
        Box::pin(a_replica_leaves_and_returns_without_a_restart(db1, db2)).await?;
        Box::pin(every_host_leaves(flavor, [db1, db2, app])).await?;
        ensure!([option_files(db1)?, option_files(db2)?] == found, "an option file differs");
        Ok(())
    };
    let done = Box::pin(done).await;
    with_logs(done, &hosts)
}

fn option_files(host: &Host<'_>) -> Result<Vec<(String, String)>> {
    let all =
        fs::read_dir(host.home.join("mysql"))?.chain(fs::read_dir(host.home.join("mysql/conf.d"))?);
    let mut found = Vec::new();
    for path in all.flatten().map(|entry| entry.path()) {
        if path.extension().is_some_and(|ending| ending == "cnf") {
            found.push((path.display().to_string(), fs::read_to_string(&path)?));
        }
    }
    found.sort();
    Ok(found)
}

/// Its files are as release 4017f12 wrote them.
async fn build_an_older_cluster(db1: &mut Host<'_>, db2: &mut Host<'_>) -> Result<()> {
    db1.value(writer::EXISTING_DATA).await?;
    db1.value("CREATE USER remote IDENTIFIED BY 'remote'; GRANT INSERT ON shop.* TO remote")
        .await?;
    db1.set_up("plimsoll init --source mysql://root@localhost --yes --router-port 0").await?;
    remove_newer_keys(db1)?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;
    db2.set_up(&(db1.run("plimsoll invite").await?.succeeded()?.out + " --yes")).await?;
    remove_newer_keys(db2)?;
    db2.start_service()?;
    until_settled(db2).await?;
    db1.run("plimsoll protect on --force").await?.succeeded().map(drop)
}

fn remove_newer_keys(host: &Host<'_>) -> Result<()> {
    let text = fs::read_to_string(host.config())?;
    let is_old =
        |line: &&str| !["encryption", "managed_etcd"].iter().any(|key| line.starts_with(key));
    let text: String = text.split_inclusive('\n').filter(is_old).collect();
    let text = text.replace("[cluster]", "[cluster]\nencryption = \"off\"");
    Ok(fs::write(host.config(), text.replace("[agent]", "[agent]\nauto_repair = false"))?)
}

async fn until_settled(host: &Host<'_>) -> Result<()> {
    until_status(host, "both members run", |status| {
        let members = || status["members"].as_array().into_iter().flatten();
        members().all(|one| {
            one["live"] == true && one["standing"] == "counts" && one["http"].is_string()
        }) && members().any(|one| one["promotable"] == true)
            && status["coordinators"]
                .as_array()
                .into_iter()
                .flatten()
                .all(|one| one["state"] != "down")
            && status["healthy"] == true
    })
    .await
}

fn leader(status: &Value) -> Option<&Value> {
    let all = status["coordinators"].as_array().filter(|all| all.len() == 2)?;
    all.iter().find(|one| one["state"] == "leader").map(|one| &one["member"])
}

async fn one_command_converts_the_cluster(db1: &Host<'_>, db2: &Host<'_>) -> Result<()> {
    let (enable, text) = ("plimsoll coordinator enable --all", fs::read_to_string(db1.config())?);
    fs::write(db1.config(), text.replace("[coordinator]", "[coordinator]\npromote = \"manual\""))?;
    db2.run(enable).await?.failed_with("on the coordinator's host")?;
    db1.run(enable).await?.failed_with("coordinator.promote is set")?;
    fs::write(db1.config(), text)?;
    for _repeated in 0..2 {
        db1.run(enable).await?.succeeded()?;
        until_status(db2, "both have a coordinator", |status| leader(status).is_some()).await?;
        until_settled(db1).await?;
    }
    // db2 goes on with the marker alone.
    let text = fs::read_to_string(db1.config())?;
    ensure!(text.contains("managed_etcd"));
    let as_init_writes = text.replace("[coordinator]", "[coordinator]\nreplace_slow_source = true");
    fs::write(db1.config(), as_init_writes)?;
    db1.run(enable).await?.succeeded()?;
    fs::write(db1.config(), text)?;
    Ok(())
}

async fn every_host_gets_a_coordinator(db1: &Host<'_>, db2: &Host<'_>) -> Result<()> {
    let enable = "plimsoll coordinator enable";
    db2.run("plimsoll coordinator move").await?.failed_with(enable)?;
    db2.run(enable).await?.failed_with("on the coordinator's host first")?;
    for (host, count) in [(db1, 1), (db2, 2)] {
        host.run(enable).await?.succeeded()?;
        ensure!(host.run(enable).await?.succeeded()?.out.contains("nothing was changed"));
        host.signal_service(Signal::Hangup)?;
        until_status(host, "its coordinator is listed", |status| {
            status["coordinators"].as_array().is_some_and(|all| all.len() == count)
        })
        .await?;
    }
    until_settled(db1).await
}

async fn the_coordinator_moves(db1: &Host<'_>, db2: &Host<'_>) -> Result<()> {
    db1.run("plimsoll coordinator move --to db9").await?.failed_with("not a member")?;
    let has_store = |host: &Host| host.home.join("etc/data/coordinator/coordinator.redb").exists();
    for (option, to) in [("", db2), ("", db2), ("--to db1", db1), ("", db2)] {
        db1.run(&format!("plimsoll coordinator move {option}")).await?.succeeded()?;
        ensure!(has_store(to) && has_store(db1) != has_store(db2));
        until_status(db2, "it leads", |status| leader(status) == Some(&json!(to.name))).await?;
        until_settled(db2).await?;
    }
    let events = db2.run("plimsoll events").await?.succeeded()?.out;
    ensure!(events.contains("protect"), "the history has not moved: {events}");
    Ok(())
}

/// db2 has the only coordinator, and its file names no other member.
async fn a_lost_store_is_recovered_while_plimsoll_runs(db2: &mut Host<'_>) -> Result<()> {
    let recover = "plimsoll coordinator recover";
    db2.run(recover).await?.failed_with("nothing to recover")?;
    db2.stop_service().await?;
    fs::remove_file(db2.home.join("etc/data/coordinator/coordinator.redb"))?;
    db2.start_service()?;
    db2.run(recover).await?.succeeded()?;
    until_status(db2, "it leads again", |status| leader(status) == Some(&json!("db2"))).await?;
    until_settled(db2).await
}

/// `outsider` has no configuration yet.
async fn encryption_is_turned_on(
    db1: &Host<'_>,
    db2: &Host<'_>,
    outsider: &Host<'_>,
) -> Result<()> {
    db2.run("plimsoll join --router").await?.succeeded()?;
    ensure!(
        !std::fs::read_to_string(db2.config())?.contains("consistency"),
        "the default is strong"
    );
    db2.signal_service(Signal::Hangup)?;
    write_through_router(db2, 1_000_001).await?;
    until_routers(db1, 1).await?;

    fs::copy(db1.home.join("etc/http-token"), outsider.home.join("token"))?;
    let plain = "plimsoll status --coordinator 10.77.0.2:7101 --token-file token";
    outsider.run(plain).await?.succeeded()?;
    db1.run("plimsoll encrypt").await?.failed_with("--yes")?;
    db1.run("plimsoll encrypt --yes").await?.succeeded()?;
    outsider.run(plain).await?.failed_with("PLM829")?;
    until_settled(db1).await?;
    write_through_router(db2, 1_000_002).await
}

async fn until_routers(host: &Host<'_>, count: usize) -> Result<()> {
    until_status(host, "the routers are listed", |status| {
        let all = status["routers"].as_array();
        all.is_some_and(|all| all.len() == count && all.iter().all(|one| one["http"].is_string()))
    })
    .await
}

async fn write_through_router(host: &Host<'_>, id: u32) -> Result<()> {
    write_at_port(host, 6446, id).await
}

async fn write_at_port(host: &Host<'_>, port: u16, id: u32) -> Result<()> {
    let insert = format!("INSERT IGNORE INTO shop.orders VALUES ({id})");
    wait::until("the router takes a write", STEP_TIMEOUT, async || {
        host.as_remote(("127.0.0.1", port), &insert).await?.succeeded().map(drop)
    })
    .await
}

async fn a_router_host_joins(db1: &Host<'_>, app: &mut Host<'_>) -> Result<()> {
    let join = db1.run("plimsoll invite --routers 1").await?.succeeded()?.out;
    app.run(&join).await?.succeeded()?;
    ensure!(app.run(&join).await?.succeeded()?.out.contains("nothing was changed"));
    app.run(&format!("{join} --config other/p.toml --port 7446"))
        .await?
        .failed_with("already used")?;
    let written = files(app, "etc")?;
    ensure!(!written.contains_key("password"));
    ensure!(!written["plimsoll.toml"].1.contains("encryption"), "the default is required");
    app.run(&join.trim_end()[..join.trim_end().len() - 5]).await?.failed_with("damaged")?;
    app.start_service()?;
    write_through_router(app, 1_000_003).await?;
    for port in [7446, 6446] {
        app.run(&format!("plimsoll join --router --port {port}")).await?.succeeded()?;
        app.signal_service(Signal::Hangup)?;
        write_at_port(app, port, 1_000_003).await?;
    }
    until_routers(app, 2).await
}

async fn every_secret_is_rotated(hosts: [&Host<'_>; 3]) -> Result<()> {
    let [db1, db2, app] = hosts;
    let read = |host: &Host, name: &str| fs::read_to_string(host.home.join("etc").join(name));
    for (what, name, holders) in
        [("password", "password", 2), ("token", "http-token", 3), ("secret", "secret", 3)]
    {
        until_settled(db1).await?;
        until_routers(db1, 2).await?;
        let (old, rotate) = (read(db1, name)?, format!("plimsoll rotate {what} --yes"));
        if what == "token" {
            app.run(&format!("{rotate} --keep-old")).await?.succeeded()?;
            ensure!(read(db2, name)?.ends_with(&old) && read(db2, name)?.lines().count() == 2);
        }
        let issuer = if what == "token" { app } else { db2 };
        issuer.run(&rotate).await?.succeeded()?;
        let new = read(db1, name)?;
        ensure!(new != old && new.lines().count() == 1, "{name} has {} lines", new.lines().count());
        for host in &hosts[..holders] {
            ensure!(read(host, name)? == new, "{name} differs at {}", host.name);
            if what == "password" {
                let login =
                    OptsBuilder::default().socket(host.socket().to_str()).user(Some("plimsoll"));
                ensure!(sql::open(login.clone().pass(Some(old.trim()))).await.is_err());
                sql::open(login.pass(Some(new.trim()))).await?.disconnect().await?;
            }
        }
    }
    app.run("plimsoll status --token-file token").await?.failed_with("PLM822")?;

    // As if the router had been stopped meanwhile.
    fs::write(app.home.join("etc/secret"), "a secret that the cluster no longer has")?;
    app.run(&db1.run("plimsoll invite --routers 1").await?.succeeded()?.out).await?.succeeded()?;
    ensure!(read(app, "secret")? == read(db1, "secret")?);
    Ok(())
}

/// db1's processes have never been restarted.
async fn the_new_secrets_work_after_a_restart(db2: &mut Host<'_>, app: &Host<'_>) -> Result<()> {
    db2.stop_service().await?;
    db2.start_service()?;
    until_settled(db2).await?;
    app.run("plimsoll switchover").await?.succeeded()?;
    until_settled(db2).await?;
    write_through_router(app, 1_000_004).await
}

/// Their files name only a coordinator that is gone.
async fn restarts_need_no_configured_coordinator<'a>(
    db2: &mut Host<'a>,
    app: &mut Host<'a>,
) -> Result<()> {
    for host in [&mut *app, &mut *db2] {
        host.stop_service().await?;
        let text = fs::read_to_string(host.config())?;
        let forget = |line: &str| match line.starts_with("coordinators = ") {
            true => "coordinators = [\"10.77.0.1:1\"]\n".to_owned(),
            false => line.to_owned(),
        };
        fs::write(host.config(), text.split_inclusive('\n').map(forget).collect::<String>())?;
        host.start_service()?;
    }
    until_settled(app).await?;
    write_through_router(app, 1_000_005).await
}

/// The second `join` finds the settings of the first in effect, and must write them all the same.
async fn a_replica_leaves_and_returns_without_a_restart(
    db1: &mut Host<'_>,
    db2: &Host<'_>,
) -> Result<()> {
    let settings =
        |host: &Host| anyhow::Ok(files(host, "mysql/conf.d")?["zz-plimsoll.cnf"].1.clone());
    // As if init had needed it.
    fs::write(db1.home.join("mysql/conf.d/zz-plimsoll.cnf"), settings(db1)? + "log_bin=binlog\n")?;
    let before = settings(db1)?;
    let leaving = db1.start_leaving(db1.command("plimsoll leave --yes")?).await?;
    db1.stop_service().await?;
    leaving.finish().await?;
    let join = db2.run("plimsoll invite").await?.succeeded()?.out;
    db1.run(&format!("{join} --yes --overwrite")).await?.succeeded()?;
    let after = settings(db1)?;
    ensure!(before.lines().all(|line| after.contains(line)), "{before}\n{after}");
    db1.start_service()?;
    until_settled(db1).await
}

async fn leave_names_a_reader(host: &Host<'_>) -> Result<()> {
    let mut tool = std::process::Command::new("mariadb-binlog");
    tool.args([
        "--no-defaults",
        "--read-from-remote-server",
        "--stop-never",
        "--stop-never-slave-server-id=5400",
    ]);
    tool.args(["-ureader", "-h10.77.0.1", "-P7306", ""]);
    let mut reader = tokio::process::Command::from(host.wrap(&tool)?);
    let _reader = reader.stdout(std::process::Stdio::null()).kill_on_drop(true).spawn()?;
    wait::until("leave names the reader", STEP_TIMEOUT, async || {
        let plan = host.run("plimsoll leave --all").await?.failed_with("--yes")?.out;
        ensure!(plan.contains("server_id 5400, reader from") && plan.contains("by GTID"), "{plan}");
        Ok(())
    })
    .await
}

/// db2 is the source, and has the coordinator.
async fn every_host_leaves(flavor: Flavor, [db1, db2, app]: [&mut Host<'_>; 3]) -> Result<()> {
    db2.run("plimsoll leave --yes").await?.failed_with("db2 is the source")?;
    let saved = db1.home.join("etc/data/agent/held-of-epoch-1.undecided");
    std::fs::write(&saved, "")?;
    db1.run("plimsoll leave --yes").await?.failed_with("held-of-epoch-1.sql has the only copy")?;
    std::fs::remove_file(saved)?;
    let plan = db1.run("plimsoll leave").await?.failed_with("--yes")?.out;
    ensure!(
        plan.contains("Remove the member db1") && plan.contains("GETS NO MORE CHANGES"),
        "{plan}"
    );
    db2.run("plimsoll pause").await?.succeeded()?;
    db2.stop_server(Signal::Kill).await?;
    until_status(db1, "the source is missed", |status| status["healthy"] == false).await?;
    db1.run("plimsoll leave --all --yes").await?.failed_with("--keep-log")?;
    // As `leave --all --keep-log` on a third host would.
    db1.run("plimsoll protect off --wait 0").await?;
    until_status(db1, "protection is off", |status| status["mode"] == "observe").await?;
    let kept = db1.run("plimsoll leave --all --keep-log").await?.failed_with("--yes")?.out;
    let unasked = db1.run("plimsoll leave --all").await?.failed_with("--yes")?.out;
    ensure!(unasked == kept, "the log would be deleted: {unasked}");
    db2.start_server().await?;
    // In observe mode, the agent leaves that to the operator.
    db2.value("SET GLOBAL read_only = OFF").await?;
    until_settled(db2).await?;
    db2.run("plimsoll protect on --force").await?.succeeded()?;

    db2.value("CREATE USER reader; GRANT REPLICATION SLAVE ON *.* TO reader").await?;
    let plan = db2.run("plimsoll leave --all").await?.failed_with("--yes")?.out;
    ensure!(
        plan.contains("Keep the settings"),
        "a disconnected reader would lose the binlog: {plan}"
    );
    if flavor == Flavor::Mariadb {
        leave_names_a_reader(db1).await?;
    }
    db2.value("DROP USER reader").await?;

    db2.stop_service().await?;
    db2.run("plimsoll leave --all --yes").await?.failed_with("run `plimsoll release` first")?;
    db2.start_service()?;
    until_settled(db2).await?;

    let writer = Writer::start(db2);
    // The coordinator's host goes before the last member's.
    for (host, option) in [(&mut *app, ""), (&mut *db2, "--all"), (&mut *db1, "--all")] {
        let leaving =
            host.start_leaving(host.command(&format!("plimsoll leave --yes {option}"))?).await?;
        host.stop_service().await?;
        leaving.finish().await?;
        ensure!(files(host, "etc")?.is_empty());
        // Nobody can tell db1 that the source has all of its log.
        ensure!(host.home.join("etc/data/agent/log").exists() == (host.name == "db1"));
        writer.goes_on().await?;
    }
    // So db1 keeps its position, from which any host's log could be applied.
    ensure!(
        fs::read_to_string(db1.home.join("leave.log"))?.contains("the database plimsoll is kept")
    );
    db1.value("DROP DATABASE plimsoll").await?;
    for host in [&mut *db1, &mut *db2] {
        host.stop_server(Signal::Terminate).await?;
        host.start_server().await?;
        let left = "SELECT User FROM mysql.user WHERE User LIKE 'plimsoll%' \
                    UNION SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME LIKE 'plimsoll%'";
        ensure!(host.value(left).await?.is_empty(), "{} has leftovers", host.name);
        let persisted =
            fs::read_to_string(host.home.join("mysql/data/mysqld-auto.cnf")).unwrap_or_default();
        ensure!(!persisted.contains("Value"), "{}: {persisted}", host.name);
        let mut session = sql::open(writer::login(&host.socket())).await.context(host.name)?;
        session.query_drop("INSERT INTO shop.orders VALUES (0)").await.context(host.name)?;
    }
    writer.finish_at(db2).await
}
