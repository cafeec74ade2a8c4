//! Upgrades three hosts that the release's `init` and `join` have set up, with managed etcd, the cluster's own CA and
//! binlog ports.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::compatibility::fixture::includes;
use crate::servers::binlog_server::dump::{self, Event};
use crate::servers::setup::host::{Host, READY, STEP_TIMEOUT, Site, outcome, with_logs};
use crate::servers::setup::host_loss::{until_three_can_lead, until_whole};
use crate::servers::setup::until_status;
use crate::servers::setup::writer::{self, Writer};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{Context, Flavor, Result, ensure, on_one_flavor, sql, wait};

on_one_flavor!(mariadb, Mariadb, one_host_at_a_time all_hosts_at_once);

const BINLOG_PORT: u16 = 7306;
const ROUTER_PORT: u16 = 6446;
const FIRST_FILE: &str = "plimsoll.00000000000000000001";

/// The leader avoids the source's host, so an old one leads a new agent, and then a new one an old source.
async fn one_host_at_a_time(flavor: Flavor) -> Result<()> {
    Box::pin(upgrade(flavor, &[&[2], &[1], &[0]])).await
}

/// No released process is left to pass its state on, so all of it comes from the disks.
async fn all_hosts_at_once(flavor: Flavor) -> Result<()> {
    Box::pin(upgrade(flavor, &[&[2, 1, 0]])).await
}

/// Each step lists the hosts that restart together.
async fn upgrade(flavor: Flavor, steps: &[&[usize]]) -> Result<()> {
    let names = ["db1", "db2", "db3"];
    let site = Site::new(&names).await?;
    let [db1, db2, db3] = names.map(|name| Host::new(name, &site));
    let mut hosts = [db1?, db2?, db3?];
    for host in &mut hosts {
        host.binary = super::from_xtask("PLIMSOLL_RELEASED")?;
    }
    let done = Box::pin(async {
        Box::pin(set_up(flavor, &mut hosts)).await?;
        let writer = Writer::start(&hosts[0]);
        writer.goes_on().await?;
        let saved = Saved::read(&hosts).await?;
        for step in steps {
            restart_with_this_build(&mut hosts, step).await?;
            writer.goes_on().await?;
            Box::pin(saved.check(&hosts)).await.with_context(|| format!("after step {step:?}"))?;
        }
        let [db1, db2, _] = &mut hosts;
        db1.run("plimsoll resume").await?.succeeded()?;
        db1.power_off().await?;
        until_status(db2, "db2 is promoted", |status| status["source"] == "db2").await?;
        write_through_router(db2).await?;
        saved.reader_resumes(&client_of(db2, BINLOG_PORT)?).await?;
        writer.finish_at(db2).await
    })
    .await;
    with_logs(done, &hosts)
}

/// db2 is a replica with a router, and db3 a witness.
async fn set_up(flavor: Flavor, [db1, db2, db3]: &mut [Host<'_>; 3]) -> Result<()> {
    tokio::try_join!(db1.install_with(flavor, true, READY), db2.install_with(flavor, true, READY))?;
    db1.value(writer::EXISTING_DATA).await?;
    db1.value(
        "CREATE TABLE shop.routed (id SERIAL); CREATE USER remote IDENTIFIED BY 'remote'; \
         GRANT INSERT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO remote",
    )
    .await?;
    db1.run("plimsoll init --source mysql://root@localhost --yes").await?.succeeded()?;
    expose_binlog_port(db1, "10.77.0.1")?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;
    let printed = db1.run("plimsoll invite --replicas 1 --witnesses 1").await?.succeeded()?.out;
    for (host, join) in [&*db2, &*db3].into_iter().zip(printed.lines()) {
        host.run(&format!("{join} --yes")).await?.succeeded()?;
    }
    db2.run("plimsoll join --router").await?.succeeded()?;
    expose_binlog_port(db2, "10.77.0.2")?;
    db2.start_service()?;
    db3.start_service()?;
    until_status(db2, "db2 is seeded", |status| status["members"][1]["promotable"] == true).await?;
    until_three_can_lead(db1).await?;
    db1.run("plimsoll protect on").await?.succeeded()?;
    until_whole(db1).await?;
    // A stored setting. It also keeps a slow restart from causing a failover.
    db1.run("plimsoll pause").await?.succeeded()?;
    fs::write(db3.home.join("ca.pem"), db1.run("plimsoll config ca").await?.succeeded()?.out)?;
    write_through_router(db2).await
}

/// Set-up opens it at the host's private address, which the test cannot reach.
fn expose_binlog_port(host: &Host<'_>, address: &str) -> Result<()> {
    let [private, all] = [address, "0.0.0.0"].map(|host| format!("{host}:{BINLOG_PORT}"));
    Ok(fs::write(host.config(), fs::read_to_string(host.config())?.replace(&private, &all))?)
}

async fn restart_with_this_build(hosts: &mut [Host<'_>; 3], which: &[usize]) -> Result<()> {
    for &index in which {
        hosts[index].stop_service().await?;
    }
    for &index in which {
        hosts[index].binary = PLIMSOLL.into();
        hosts[index].start_service()?;
    }
    Ok(())
}

/// What the release had, and what its clients have kept.
struct Saved {
    cluster: Value,
    events: String,
    etcd_nodes: Vec<Value>,
    commits: Vec<Event>,
}

impl Saved {
    async fn read(hosts: &[Host<'_>; 3]) -> Result<Saved> {
        let db1 = &hosts[0];
        let status: Value = serde_json::from_str(&db1.run("plimsoll status --json").await?.out)?;
        let commits = commits(&client_of(db1, BINLOG_PORT)?, FIRST_FILE).await?;
        let events = db1.run("plimsoll events --json").await?.succeeded()?.out;
        ensure!(commits.len() > 2 && status["cluster"].is_string(), "{commits:?} {status}");
        let (cluster, etcd_nodes) = (status["cluster"].clone(), etcd_nodes(hosts)?);
        Ok(Saved { cluster, events, etcd_nodes, commits })
    }

    async fn check(&self, hosts: &[Host<'_>; 3]) -> Result<()> {
        let [db1, db2, db3] = hosts;
        until_three_can_lead(db3).await?;
        // Each host's own version of the command line.
        for host in hosts {
            until_status(host, "the cluster is as it was", |status| {
                let mut members = status["members"].as_array().into_iter().flatten();
                members.all(|one| one["live"] == true && one["standing"] == "counts")
                    && status["cluster"] == self.cluster
                    && status["members"][1]["promotable"] == true
                    && status["protection"] == "protected"
                    && status["paused"] == true
            })
            .await?;
        }
        ensure!(etcd_nodes(hosts)? == self.etcd_nodes, "an etcd node was replaced");
        let events = db3.run("plimsoll events --json").await?.succeeded()?.out;
        includes(&first_event(&events)?, &first_event(&self.events)?).context("the history")?;
        https_works_with_the_saved_ca(db3).await?;
        write_through_router(db2).await?;
        for (host, port) in [(db1, BINLOG_PORT), (db2, BINLOG_PORT), (db2, ROUTER_PORT)] {
            self.reader_resumes(&client_of(host, port)?).await?;
        }
        Ok(())
    }

    async fn reader_resumes(&self, at: &Server) -> Result<()> {
        let read = async || commits(at, &self.commits[0].end).await;
        let now =
            wait::until(&format!("{} serves its binlog", at.name), STEP_TIMEOUT, read).await?;
        ensure!(now.starts_with(&self.commits[1..]), "{} sends other transactions", at.name);
        Ok(())
    }
}

fn first_event(printed: &str) -> Result<Value> {
    serde_json::from_str::<Value>(printed)?.get(0).cloned().context("the history is empty")
}

fn etcd_nodes(hosts: &[Host<'_>]) -> Result<Vec<Value>> {
    let id = |host: &Host| {
        let file = fs::read(host.home.join("etc/data/coordinator/etcd/node.json"))?;
        serde_json::from_slice::<Value>(&file)?.get("id").cloned().context("no node id")
    };
    hosts.iter().map(id).collect()
}

async fn commits(at: &Server, from: &str) -> Result<Vec<Event>> {
    let events = dump::events(at, from).await?;
    Ok(events.into_iter().filter(|event| event.kind() == dump::XID).collect())
}

fn client_of(host: &Host<'_>, port: u16) -> Result<Server> {
    Ok(serde_json::from_value(json!({
        "name": format!("{}:{port}", host.name), "host": host.address_for_tests()?, "port": port,
        "user": "remote", "password": "remote",
        "role": "", "pid": 0, "agent": { "http": "", "pid": 0, "log": "" },
    }))?)
}

async fn write_through_router(host: &Host<'_>) -> Result<()> {
    let router = client_of(host, ROUTER_PORT)?;
    let write = async || sql::run(&router, &["INSERT INTO shop.routed VALUES ()"]).await;
    wait::until("the router takes a write", STEP_TIMEOUT, write).await
}

/// At each host's agent and coordinator.
async fn https_works_with_the_saved_ca(client: &Host<'_>) -> Result<()> {
    const CONNECT: &str = "import socket, ssl
tls = ssl.create_default_context(cafile='ca.pem')
for host in ('10.77.0.1', '10.77.0.2', '10.77.0.3'):
    for port in (7002, 7101):
        tls.wrap_socket(socket.create_connection((host, port)), server_hostname=host).close()";
    let mut python = client.wrap(Command::new("python3").args(["-c", CONNECT]))?;
    python.current_dir(&client.home);
    outcome(python).await?.succeeded().map(drop)
}
