//! The cluster that `init` and `join` build, when whole hosts are lost.

use std::fs;

use mysql_async::OptsBuilder;
use mysql_async::prelude::Queryable;
use serde_json::Value;

use super::host::{Host, READY, STEP_TIMEOUT, Site, with_logs};
use super::until_status;
use super::writer::{self, Writer};
use crate::support::network::Cable;
use crate::support::{Context, Flavor, Result, ensure, on_one_flavor, sql, wait};

on_one_flavor! { mariadb, Mariadb, #[long] the_cluster_survives_the_loss_of_each_host }

const ROUTER_PORT: u16 = 3307;

async fn the_cluster_survives_the_loss_of_each_host(flavor: Flavor) -> Result<()> {
    let names = ["db1", "db2", "db3"];
    let site = Site::new(&names).await?;
    let [db1, db2, db3] = names.map(|name| Host::new(name, &site));
    let mut hosts = [db1?, db2?, db3?];
    let done = async {
        Box::pin(build(flavor, &mut hosts)).await?;
        Box::pin(the_first_host_is_lost(&mut hosts)).await?;
        Box::pin(the_leaders_host_is_lost_with_its_store(&mut hosts)).await?;
        Box::pin(a_release_stops_failover(&mut hosts)).await?;
        Box::pin(the_first_host_is_reinstalled(flavor, &mut hosts)).await?;
        Box::pin(the_secret_is_rotated(&hosts)).await?;
        Box::pin(two_hosts_are_lost(&mut hosts)).await
    };
    let done = done.await;
    with_logs(done, &hosts)
}

fn append(host: &Host, text: &str) -> Result<()> {
    Ok(fs::write(host.config(), fs::read_to_string(host.config())? + text)?)
}

/// db3 is a witness, with a router that lists only the first host.
async fn build(flavor: Flavor, [db1, db2, db3]: &mut [Host<'_>; 3]) -> Result<()> {
    tokio::try_join!(db1.install_with(flavor, true, READY), db2.install_with(flavor, true, READY))?;
    db1.value(writer::EXISTING_DATA).await?;
    db1.value("CREATE USER remote IDENTIFIED BY 'remote'; GRANT INSERT ON shop.* TO remote")
        .await?;
    db1.run("plimsoll init --source mysql://root@localhost --yes").await?.succeeded()?;
    // Unless `join` copies it, an alarm says that the hosts differ.
    append(db1, "promote_pause = \"1s\"\n")?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;
    let printed = db1.run("plimsoll invite --replicas 1 --witnesses 1").await?.succeeded()?.out;
    for (host, join) in [&*db2, &*db3].into_iter().zip(printed.lines()) {
        host.run(&format!("{join} --yes")).await?.succeeded()?;
    }
    db2.start_service()?;
    until_status(db2, "db2 is seeded", |status| status["members"][1]["promotable"] == true).await?;
    db1.run("plimsoll protect on --force").await?.succeeded()?;
    let status = db2.run("plimsoll status").await?.out;
    ensure!(status.contains("not if the host of db1 is lost"), "{status}");
    ensure!(status.contains("db1 (leader), db2 (spare)"), "{status}");

    fs::write(db3.home.join("etc/remote"), "remote")?;
    let router = format!(
        "\n[router]\nlisten = \"0.0.0.0:{ROUTER_PORT}\"\nhttp = \"10.77.0.3:3308\"\ncoordinators = [\"10.77.0.1:7100\"]\n\
         users = [{{ name = \"remote\", password_file = \"remote\" }}]\n"
    );
    append(db3, &router)?;
    db3.start_service()?;
    until_whole(db3).await?;
    let events = db3.run("plimsoll events").await?.succeeded()?.out;
    ensure!(events.contains("protect"), "the history has not moved to etcd: {events}");
    write_through_router(db3, 1_000_001).await
}

fn coordinators<'a>(status: &'a Value, state: &str) -> Vec<&'a Value> {
    let all = status["coordinators"].as_array().into_iter().flatten();
    all.filter(|one| one["state"] == state).map(|one| &one["member"]).collect()
}

/// Until there are two standbys, and the leader is not on the source's host.
pub(crate) async fn until_three_can_lead(host: &Host<'_>) -> Result<()> {
    until_status(host, "three coordinators can lead", |status| {
        let standbys = coordinators(status, "standby");
        standbys.len() == 2 && standbys.contains(&&status["source"])
    })
    .await
}

pub(crate) async fn until_whole(host: &Host<'_>) -> Result<()> {
    until_three_can_lead(host).await?;
    until_status(host, "any host may be lost", |status| {
        let mut members = status["members"].as_array().into_iter().flatten();
        members.clone().all(|one| one["live"] == true && one["standing"] == "counts")
            && members.any(|one| one["promotable"] == true)
            && status["timestamps"]["needed"] == 2
            // A PostgreSQL primary that is lost under load has unacknowledged commits, and says so when it returns.
            && status["alarms"].as_array().is_some_and(|all| all.iter().all(|one| one["code"] == "PLM579"))
    })
    .await
}

async fn write_through_router(host: &Host<'_>, id: u32) -> Result<()> {
    let login = OptsBuilder::default().user(Some("remote")).pass(Some("remote"));
    let login = login.ip_or_hostname(host.address_for_tests()?.to_string()).tcp_port(ROUTER_PORT);
    wait::until("the router takes a write", STEP_TIMEOUT, async || {
        let mut session = sql::open(login.clone().prefer_socket(false)).await?;
        Ok(session.query_drop(format!("INSERT IGNORE INTO shop.orders VALUES ({id})")).await?)
    })
    .await
}

async fn the_first_host_is_lost([db1, db2, db3]: &mut [Host<'_>; 3]) -> Result<()> {
    let writer = Writer::start(db1);
    writer.goes_on().await?;
    db1.power_off().await?;
    write_through_router(db3, 1_000_002).await?;
    writer.finish_at(db2).await?;
    until_status(db3, "db1's coordinator is missed", |status| {
        status["source"] == "db2" && status["alarms"].to_string().contains("PLM753")
    })
    .await?;
    db2.run("plimsoll invite").await?.succeeded()?;

    // Everything on db3 finds the leader without the host that its file names.
    db3.stop_service().await?;
    db3.start_service()?;
    write_through_router(db3, 1_000_003).await?;

    // db1's file names only its own coordinator, and its last view says that it is the source.
    db1.power_on_server().await?;
    db1.run("plimsoll release --yes").await?.failed_with("the cluster's source is db2")?;
    db1.run("plimsoll events").await?.succeeded()?;
    db1.start_service()?;
    until_whole(db1).await
}

/// Once `release` has accepted the source, the other hosts must not replace it.
async fn a_release_stops_failover([db1, db2, _]: &mut [Host<'_>; 3]) -> Result<()> {
    db1.run("plimsoll pause").await?.succeeded()?;
    db2.stop_service().await?;
    db2.run("plimsoll release --yes").await?.succeeded()?;
    let status: Value = serde_json::from_str(&db1.run("plimsoll status --json").await?.out)?;
    ensure!(status["mode"] == "observe" && status["source"] == "db2", "{status}");
    db2.start_service()?;
    until_status(db2, "the release is known", |status| {
        status["healthy"] == true && status["reasons"].to_string().contains("PLM240")
    })
    .await?;
    db2.run("plimsoll protect on").await?.succeeded()?;
    db2.run("plimsoll resume").await?.succeeded()?;
    until_whole(db2).await
}

/// db2 is the source. If db1 leads, it must not take its empty directory for a new cluster.
async fn the_leaders_host_is_lost_with_its_store(
    [db1, db2, db3]: &mut [Host<'_>; 3],
) -> Result<()> {
    let status: Value = serde_json::from_str(&db2.run("plimsoll status --json").await?.out)?;
    let leader = *coordinators(&status, "leader").first().context("no leader")?;
    let in_turn = if leader == "db1" { [db1, db3] } else { [db3, db1] };
    let writer = Writer::start(db2);
    for host in in_turn {
        host.power_off().await?;
        writer.goes_on().await?;
        until_status(db2, "a coordinator leads without it", |status| {
            coordinators(status, "down") == [host.name] && status["healthy"] == true
        })
        .await?;
        let store = host.home.join("etc/data/coordinator");
        fs::remove_dir_all(&store)?;
        fs::create_dir(&store)?;
        host.power_on().await?;
        until_whole(db2).await?;
        ensure!(!store.join("coordinator.redb").exists() && store.join("etcd/data").exists());
    }
    writer.finish_at(db2).await
}

/// It is promoted in the last step, so it must have every row.
async fn the_first_host_is_reinstalled(
    flavor: Flavor,
    [db1, db2, db3]: &mut [Host<'_>; 3],
) -> Result<()> {
    let writer = Writer::start(db2);
    db1.power_off().await?;
    until_status(db2, "db1 is missed", |status| status["members"][0]["live"] == false).await?;
    db1.wipe()?;
    db1.install_with(flavor, true, READY).await?;
    // The witness lacks the agents' password, and has db2 issue the invitation.
    let printed = db3.run("plimsoll invite --replicas 1").await?.succeeded()?.out;
    let join = format!("{} --yes --agent-port 7011 --coordinator-port 7100", printed.trim());
    db1.run(&join).await?.failed_with("pass --replace")?;
    db1.run(&format!("{join} --replace --name db2")).await?.failed_with("already a member")?;
    let said = db1.run(&format!("{join} --replace")).await?.succeeded()?.out;
    ensure!(said.contains("takes the place of the member db1"), "{said}");
    db1.start_service()?;
    db1.logs("has replaced the lost member").await?;
    until_whole(db1).await?;
    writer.finish_at(db2).await?;
    db2.run("plimsoll verify").await?.succeeded().map(drop)
}

/// etcd's CA changes with the secret.
async fn the_secret_is_rotated(hosts: &[Host<'_>; 3]) -> Result<()> {
    let secret = |host: &Host| fs::read_to_string(host.home.join("etc/secret"));
    let starts = |host: &Host| host.log().matches("started etcd").count();
    let (old, before) = (secret(&hosts[0])?, hosts.each_ref().map(starts));
    let writer = Writer::start(&hosts[1]);
    hosts[2].run("plimsoll rotate secret --yes").await?.succeeded()?;
    for (host, before) in hosts.iter().zip(before) {
        ensure!(secret(host)? != old && secret(host)? == secret(&hosts[0])?);
        ensure!(starts(host) >= before + 2, "etcd has not restarted at {}", host.name);
    }
    until_whole(&hosts[1]).await?;
    writer.goes_on().await?;
    writer.finish_at(&hosts[1]).await
}

async fn two_hosts_are_lost([db1, db2, db3]: &mut [Host<'_>; 3]) -> Result<()> {
    // At once: killing db2's processes can take long enough for a failover with db3.
    db3.set_cable(Cable::Cut);
    db2.power_off().await?;
    db3.power_off().await?;
    wait::until("status says what to do", STEP_TIMEOUT, async || {
        db1.run("plimsoll status").await?.failed_with("PLM754")
    })
    .await?;
    db1.run("plimsoll quorum degrade --i-accept-data-loss").await?.failed_with("pass --yes")?;
    db1.run("plimsoll promote --force --yes").await?.succeeded()?;
    // Nodes that join one that was forced to go on alone can get other data.
    ensure!(!db1.home.join("etc/data/coordinator/etcd").exists(), "the old etcd node goes on");
    let writer = Writer::start(db1);
    writer.goes_on().await?;
    db2.power_on().await?;
    db3.power_on().await?;
    until_three_can_lead(db3).await?;
    until_status(db2, "db1 stays the source", |status| status["source"] == "db1").await?;
    writer.goes_on().await?;
    writer.finish_at(db1).await
}
