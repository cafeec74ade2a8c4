//! The getting-started page, run on three hosts with stock servers, with the mistakes that a user can make on the way.

mod encrypted;
pub(super) mod host;
pub(super) mod host_loss;
mod page;
mod routine;
mod settings;
mod startup;
pub(super) mod tls;
mod unchanged;
pub(super) mod writer;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use mysql_async::prelude::Queryable;
use serde_json::Value;

use self::host::{Host, STEP_TIMEOUT, Site, outcome, with_logs};
use self::page::Page;
use self::writer::Writer;
use crate::support::{Context, Flavor, Result, Signal, ensure, on_both_flavors, sql, wait};

on_both_flavors! { #[long_on_mysql] the_getting_started_page_leads_to_a_protected_cluster }

async fn the_getting_started_page_leads_to_a_protected_cluster(flavor: Flavor) -> Result<()> {
    let names = ["db1", "db2", "db3"];
    let site = Site::new(&names).await?;
    let [db1, db2, db3] = names.map(|name| Host::new(name, &site));
    let mut hosts = [db1?, db2?, db3?];
    let done = Box::pin(follow_the_page(flavor, &mut hosts)).await;
    with_logs(done, &hosts)
}

async fn follow_the_page(flavor: Flavor, [db1, db2, db3]: &mut [Host<'_>; 3]) -> Result<()> {
    tokio::try_join!(db1.install(flavor, true), db2.install(flavor, false))?;
    db1.value(writer::EXISTING_DATA).await?;
    db2.value("CREATE DATABASE old; CREATE TABLE old.t (id INT PRIMARY KEY)").await?;
    db2.value("CREATE USER only_here").await?;
    let (writer, mut page) = (Writer::start(db1), Page::read()?);

    let init = page.next(db1)?;
    create_the_cluster(db1, init, &writer).await?;
    page.start_service(db1)?;
    one_host_is_useful(db1, &writer).await?;

    let printed = db1.run(page.next(db1)?).await?.succeeded()?.out;
    let join = page.next_join(db2, &printed)?;
    refusals_leave_the_invitation_valid(db1, db2, &join).await?;
    set_up(db2, &format!("{join} --yes --overwrite")).await?;
    page.start_service(db2)?;
    let join = page.next_join(db3, &printed)?;
    set_up(db3, &join).await?;
    db3.run(&format!("{join} --config other/p.toml")).await?.failed_with("already used by db3")?;
    page.start_service(db3)?;
    until_status(db3, "the replica is seeded", |status| {
        status["members"][1]["promotable"] == true && status["timestamps"]["needed"] == 2
    })
    .await?;

    db2.logs("db2 is seeded and replicating").await?;
    host_loss::until_three_can_lead(db3).await?;
    // Fails if seeding has dropped it.
    db2.value("SET sql_log_bin=0; DROP USER only_here").await?;

    let protect = page.next(db1)?;
    for _ in 0..2 {
        let warnings = db1.run(protect).await?.succeeded()?.err;
        ensure!(!warnings.contains("PLM782"), "{warnings}");
    }
    until_status(db2, "the cluster has its full strength", is_at_full_strength).await?;
    let status = db1.run(page.next(db1)?).await?.succeeded()?.out;
    ensure!(status.contains("healthy") && status.contains("protected"), "{status}");
    let connect = page.next(db1)?;
    page.finish()?;
    the_application_connects(db1, db3, connect).await?;
    binlog_ports_are_open(db1, db2).await?;
    db1.run(&format!("{init} --yes")).await?.succeeded()?;
    db2.run("plimsoll verify").await?.succeeded()?;
    ensure!(db2.value("SHOW DATABASES LIKE 'old'").await?.is_empty());
    db1.run("plimsoll doctor").await?.succeeded()?;
    db2.run("plimsoll doctor").await?.succeeded()?;
    for host in [&*db1, &*db2, &*db3] {
        let mut find = std::process::Command::new("find");
        find.arg(host.home.join("etc/data"))
            .args("-ignore_readdir_race ! -type l -perm /007".split(' '));
        let open = outcome(find).await?.succeeded()?.out;
        ensure!(open.is_empty(), "other users have access to {open}");
    }

    a_host_that_never_starts_blocks_nothing(db1, db3, &writer).await?;
    up_supervises_its_roles(db1, &writer).await?;
    a_detached_source_starts_writable(db1, db2).await?;
    the_replica_takes_over(db1, db2, writer).await?;
    release_restores_the_event_scheduler(db2).await
}

/// `connect` is the page's last command.
async fn the_application_connects(db1: &Host<'_>, db3: &Host<'_>, connect: &str) -> Result<()> {
    db1.value(
        "CREATE USER app@'10.77.0.%' IDENTIFIED BY 'pw'; GRANT SELECT ON shop.* TO app@'10.77.0.%'",
    )
    .await?;
    db1.value("CREATE USER remote IDENTIFIED BY 'remote'; GRANT INSERT ON shop.* TO remote")
        .await?;
    let line = connect.replace(" -p ", " -ppw ");
    let mut client = std::process::Command::new("mariadb");
    client
        .arg("--no-defaults")
        .args(line.split(' ').skip(1))
        .args(["-e", "SELECT 1 FROM orders LIMIT 1"]);
    wait::until("the router admits it", STEP_TIMEOUT, async || {
        outcome(db1.wrap(&client)?).await?.succeeded()
    })
    .await?;
    let written = db3.as_remote(("10.77.0.2", 6446), "INSERT INTO shop.orders VALUES (-2)").await?;
    written.succeeded().map(drop)
}

async fn create_the_cluster(db1: &mut Host<'_>, init: &str, writer: &Writer) -> Result<()> {
    let listed = db1.run(&init.replace("root@", "root:s3cret@")).await?;
    ensure!(!(listed.out + &listed.err).contains("s3cret"), "the password is printed");
    let listed = db1.run(init).await?.failed_with("PLM141")?.out;
    ensure!(
        listed.contains("Address: 10.77.0.1")
            && listed.contains("bind_address=127.0.0.1,10.77.0.1"),
        "{listed}"
    );
    ensure!(files(db1, "mysql/conf.d")?.is_empty() && !db1.home.join("etc").exists());
    ensure!(db1.value("SELECT User FROM mysql.user WHERE User = 'plimsoll'").await?.is_empty());
    set_up(db1, &format!("{init} --yes")).await?;
    // Plimsoll is not running yet.
    writer.goes_on().await
}

/// Runs `init` or `join` as the page says, then again, and again as after an interruption.
async fn set_up(host: &mut Host<'_>, command: &str) -> Result<()> {
    if !command.contains("--witness") {
        host.run(command).await?.failed_with("PLM142")?;
        // There is nothing left to confirm.
        host.run(&command.replace(" --yes", "")).await?.failed_with("PLM142")?;
        host.stop_server(Signal::Terminate).await?;
        host.start_server().await?;
    }
    host.run(command).await?.succeeded()?;
    let written = files(host, "etc")?;
    ensure!(written.values().all(|(mode, _)| *mode == 0o600), "{:?}", written.keys());
    ensure!(written.contains_key("password") != command.contains("--witness"));
    ensure!(host.run(command).await?.succeeded()?.out.contains("nothing was changed"));
    fs::remove_file(host.config())?;
    host.run(command).await?.succeeded()?;
    ensure!(files(host, "etc")? == written, "repeating {command:?} changed a file");
    Ok(())
}

async fn one_host_is_useful(db1: &Host<'_>, writer: &Writer) -> Result<()> {
    until_status(db1, "the log grows", |status| {
        status["healthy"] == true && status["mode"] == "observe"
    })
    .await?;
    ensure!(db1.log().contains("Dashboard: https://10.77.0.1:7101/"));
    db1.run("plimsoll up").await?.failed_with("already")?;
    let mut tail = db1.command("plimsoll tail --from earliest")?;
    let lines = db1.home.join("feed");
    tail.stdout(fs::File::create(&lines)?);
    let tail = tokio::process::Command::from(tail).kill_on_drop(true).spawn()?;
    wait::until("the change feed has the application's rows", STEP_TIMEOUT, async || {
        let feed = fs::read_to_string(&lines)?;
        ensure!(feed.contains("orders") && feed.contains("token"), "{feed}");
        Ok(())
    })
    .await?;
    drop(tail);
    ensure!(!starts_read_only(db1).await?);
    db1.run("plimsoll protect on").await?.failed_with("--force")?;
    let warnings = db1.run("plimsoll protect on --force").await?.succeeded()?.err;
    ensure!(warnings.contains("with 1 member") && warnings.contains("no replica"), "{warnings}");
    ensure!(warnings.contains("the only coordinator runs on the host of the source db1"));
    ensure!(starts_read_only(db1).await?);
    writer.goes_on().await?;
    db1.run("plimsoll protect off").await?.succeeded()?;
    ensure!(!starts_read_only(db1).await?);
    Ok(())
}

/// What is stored. `startup` restarts servers to see the effect.
async fn starts_read_only(host: &Host<'_>) -> Result<bool> {
    Ok(host.value("SELECT read_only FROM plimsoll.startup").await? == "1")
}

async fn refusals_leave_the_invitation_valid(
    db1: &Host<'_>,
    db2: &Host<'_>,
    join: &str,
) -> Result<()> {
    let yes = format!("{join} --yes");
    db1.run(&yes).await?.failed_with("already a member")?;
    db1.run(&format!("{yes} --config other/p.toml"))
        .await?
        .failed_with("already the source \"db1\"")?;
    db2.run(&format!("{yes} --name db1")).await?.failed_with("db1 is already a member")?;
    let listed = db2.run(&yes).await?.failed_with("--overwrite")?.out;
    ensure!(listed.contains("DELETES these databases on it: old"), "{listed}");
    ensure!(listed.contains("accounts of its own: 'only_here'@'%'\n"), "{listed}");
    db2.run(&join[..join.len() - 5]).await?.failed_with("damaged")?;
    let invitation = join.rsplit(' ').next().context("no invitation")?;
    fs::write(db2.home.join("invitation"), format!("\u{feff}{invitation}\r\n"))?;
    let as_witness = "plimsoll join --witness --invitation-file invitation";
    db2.run(as_witness).await?.failed_with("is for `plimsoll join --server`")?;
    let expired = db1.run("plimsoll invite --witnesses 1 --valid-for 1us").await?.succeeded()?.out;
    let mut command = db2.command("plimsoll join --witness")?;
    command.env("PLIMSOLL_INVITATION", expired);
    outcome(command).await?.failed_with("expired")?;
    ensure!(!db2.home.join("etc").exists());
    Ok(())
}

fn is_at_full_strength(status: &Value) -> bool {
    let members = status["members"].as_array().cloned().unwrap_or_default();
    members.len() == 3
        && members.iter().all(|member| member["standing"] == "counts" && member["live"] == true)
        && members[1]["promotable"] == true
        && status["rule"].as_str().is_some_and(|rule| rule.contains("2 of"))
        && status["joining_generation"].is_null()
        && status["timestamps"]["servers"].as_array().is_some_and(|servers| servers.len() == 3)
        && status["protection"] == "protected"
        && status["automatic_failover"] == true
        && status["alarms"] == Value::Array(Vec::new())
        && status["risks"] == Value::Array(Vec::new())
}

async fn a_host_that_never_starts_blocks_nothing(
    db1: &Host<'_>,
    db3: &Host<'_>,
    writer: &Writer,
) -> Result<()> {
    let invite = async || {
        Ok::<_, anyhow::Error>(db1.run("plimsoll invite --witnesses 1").await?.succeeded()?.out)
    };
    let options = "--config other/p.toml --name w2 --agent-port 7011";
    // Deleting the directory revokes the invitation, and the next one gets another certificate.
    let revoked = invite().await?;
    fs::remove_dir_all(db1.home.join("etc/data/coordinator/invitations"))?;
    db3.run(&format!("{revoked} {options}")).await?.failed_with("closed the connection")?;
    let join = invite().await?;
    db3.run(&format!("{revoked} {options}"))
        .await?
        .failed_with("is not the coordinator that issued")?;
    db3.run(&format!("{join} --config other/p.toml --name w2"))
        .await?
        .failed_with("--agent-port")?;
    db3.run(&format!("{join} {options}")).await?.succeeded()?;
    until_status(db1, "w2 is listed", |status| {
        status["members"][3]["standing"] == "excluded" && status["joining_generation"].is_null()
    })
    .await?;
    writer.goes_on().await?;
    db1.run("plimsoll member remove w2").await?.succeeded().map(drop)
}

async fn up_supervises_its_roles(db1: &Host<'_>, writer: &Writer) -> Result<()> {
    let started = |role: &str| -> Vec<u32> {
        let marker = format!("started role=\"{role}\" pid=");
        db1.log().lines().filter_map(|line| line.split_once(&marker)?.1.parse().ok()).collect()
    };
    db1.signal_service(Signal::Hangup)?;
    wait::until("all roles reload", STEP_TIMEOUT, async || {
        ensure!(db1.log().matches("secrets and certificates renewed").count() == 3, "not yet");
        Ok(())
    })
    .await?;
    plimsoll_driver::send(*started("coordinator").first().context("no pid")?, Signal::Kill)?;
    writer.goes_on().await?;
    wait::until("up restarts it", STEP_TIMEOUT, async || {
        started("coordinator").get(1).copied().context("not yet")
    })
    .await?;
    // Its file still lists one member, which raises no alarm.
    until_status(db1, "the coordinator is back", is_at_full_strength).await?;
    ensure!(started("agent").len() == 1, "the agent was restarted too");
    Ok(())
}

async fn a_detached_source_starts_writable(source: &Host<'_>, replica: &Host<'_>) -> Result<()> {
    source
        .value("CREATE USER repl IDENTIFIED BY 'pw'; GRANT REPLICATION SLAVE ON *.* TO repl")
        .await?;
    fs::write(source.home.join("repl"), "pw")?;
    ensure!(starts_read_only(source).await?);
    source.run("plimsoll detach --user repl --password-file repl").await?.succeeded()?;
    ensure!(!starts_read_only(source).await?);
    until_status(replica, "the source is detached", |status| {
        status.to_string().contains("handed back to native replication")
    })
    .await?;
    for leave in ["plimsoll leave", "plimsoll leave --all"] {
        let plan = replica.run(leave).await?.failed_with("--yes")?.out;
        ensure!(plan.contains("native replica") && !plan.contains("Remove the member"), "{plan}");
    }
    source.run("plimsoll attach").await?.succeeded()?;
    ensure!(starts_read_only(source).await?);
    until_status(source, "the cluster has its full strength again", is_at_full_strength).await
}

async fn the_replica_takes_over(db1: &mut Host<'_>, db2: &Host<'_>, writer: Writer) -> Result<()> {
    writer.goes_on().await?;
    db1.stop_server(Signal::Kill).await?;
    until_status(db2, "db2 is the source", |status| {
        status["source"] == "db2" && status["healthy"] == true
    })
    .await?;
    writer.finish_at(db2).await?;
    let mut app = sql::open(writer::login(&db2.socket())).await?;
    app.query_drop("INSERT INTO shop.orders VALUES (0)").await?;
    // The router beside the dead server has followed.
    db1.as_remote(("127.0.0.1", 6446), "INSERT INTO shop.orders VALUES (-3)").await?.succeeded()?;
    let warnings = db2.run("plimsoll protect on").await?.succeeded()?.err;
    ensure!(!warnings.contains("only coordinator"), "{warnings}");

    db1.stop_service().await?;
    let log = db1.log();
    let stopped =
        ["agent", "coordinator"].map(|role| log.find(&format!("stopped role=\"{role}\"")));
    ensure!(stopped[0].is_some() && stopped[0] < stopped[1], "the agent must stop first");
    // db2 and the witness are a quorum, and a majority of the timestamp servers.
    app.query_drop("INSERT INTO shop.orders VALUES (-1)").await?;
    db1.start_server().await?;
    ensure!(matches!(&*db1.value("SELECT @@read_only").await?, "1" | "ON"));
    Ok(())
}

/// `source` is protected. Without its host, no coordinator can lead.
async fn release_restores_the_event_scheduler(source: &mut Host<'_>) -> Result<()> {
    source.value("SET GLOBAL event_scheduler=ON").await?;
    wait::until("the agent notices", STEP_TIMEOUT, async || {
        let ran = plimsoll::agent::scheduler_ran(&source.home.join("etc/data/agent"));
        ensure!(ran == Some(true), "{ran:?}");
        Ok(())
    })
    .await?;
    source.stop_service().await?;
    source.stop_server(Signal::Kill).await?;
    source.start_server().await?;
    ensure!(source.value("SELECT @@event_scheduler").await? == "OFF");
    source.run("plimsoll release --yes").await?.succeeded()?;
    ensure!(source.value("SELECT @@event_scheduler").await? == "ON");
    // At a writable server, the setting is the operator's.
    source.value("SET GLOBAL event_scheduler=OFF").await?;
    source.run("plimsoll release --yes").await?.succeeded()?;
    ensure!(source.value("SELECT @@event_scheduler").await? == "OFF");
    Ok(())
}

pub(super) async fn until_status(
    host: &Host<'_>,
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Result<()> {
    wait::until(what, STEP_TIMEOUT, async || {
        let printed = host.run("plimsoll status --json").await?;
        let status: Value = serde_json::from_str(&printed.out).context(printed.err)?;
        ensure!(holds(&status), "{status}");
        Ok(())
    })
    .await
}

/// Mode and text of each file in a directory of the host.
pub(super) fn files(host: &Host<'_>, directory: &str) -> Result<BTreeMap<String, (u32, String)>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(host.home.join(directory))? {
        let path = entry?.path();
        if path.is_file() {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            found.insert(
                name,
                (path.metadata()?.permissions().mode() & 0o777, fs::read_to_string(&path)?),
            );
        }
    }
    Ok(found)
}

/// The account is for the readers' network, and does not admit the agent's usual loopback address.
async fn binlog_ports_are_open(db1: &Host<'_>, db2: &Host<'_>) -> Result<()> {
    db1.value(
        "CREATE USER reader@'10.77.0.%'; GRANT REPLICATION CLIENT ON *.* TO reader@'10.77.0.%'",
    )
    .await?;
    for host in ["10.77.0.1", "10.77.0.2"] {
        let mut client = std::process::Command::new("mariadb");
        client.args(["--no-defaults", "-ureader", "-P7306", "-h", host, "-e", "SHOW BINARY LOGS"]);
        let files = wait::until("the member has the account", STEP_TIMEOUT, async || {
            outcome(db2.wrap(&client)?).await?.succeeded()
        });
        let files = files.await?.out;
        ensure!(files.contains("plimsoll.0"), "{host}: {files}");
    }
    Ok(())
}
