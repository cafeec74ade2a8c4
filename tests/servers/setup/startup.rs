//! How a server starts, after commands that have run on another host.

use std::fs;

use super::host::{Host, READY, STEP_TIMEOUT, Site, with_logs};
use super::until_status;
use crate::support::{Flavor, Result, Signal, ensure, on_both_flavors, wait};

on_both_flavors! { #[long] each_agent_decides_how_its_server_starts }

async fn each_agent_decides_how_its_server_starts(flavor: Flavor) -> Result<()> {
    let site = Site::new(&["db1", "db2"]).await?;
    let mut hosts = [Host::new("db1", &site)?, Host::new("db2", &site)?];
    let done = Box::pin(change_modes_and_roles(flavor, &mut hosts)).await;
    with_logs(done, &hosts)
}

async fn change_modes_and_roles(flavor: Flavor, [db1, db2]: &mut [Host<'_>; 2]) -> Result<()> {
    let options = format!("{READY}\nevent_scheduler=ON");
    tokio::try_join!(
        db1.install_with(flavor, true, &options),
        db2.install_with(flavor, false, &options)
    )?;
    db1.set_up("plimsoll init --source mysql://root@localhost --yes").await?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;
    db2.set_up(&(db1.run("plimsoll invite").await?.succeeded()?.out + " --yes")).await?;
    starts(db2, READ_ONLY).await?;
    db2.start_service()?;
    until_ready(db1, "db1").await?;

    for (command, expected) in [("protect on --force", READ_ONLY), ("protect off", AS_CONFIGURED)] {
        db2.run(&format!("plimsoll {command}")).await?.succeeded()?;
        restarts(db1, expected).await?;
        until_ready(db1, "db1").await?;
    }
    wait::until("the switchover", STEP_TIMEOUT, async || {
        db1.run("plimsoll switchover").await?.succeeded()
    })
    .await?;
    until_ready(db1, "db2").await?;
    restarts(db2, AS_CONFIGURED).await?;
    restarts(db1, READ_ONLY).await?;
    until_ready(db1, "db2").await?;

    if flavor == Flavor::Mariadb {
        let file = db2.home.join("mysql/my-plimsoll.cnf");
        fs::write(&file, fs::read_to_string(&file)?.replace("init_file", "#init_file"))?;
        db1.run("plimsoll protect on --force").await?.failed_with("PLM257")?;
        db2.run("plimsoll protect on").await?.succeeded()?;
        restarts(db2, READ_ONLY).await?;
    }
    Ok(())
}

const READ_ONLY: &str = "1 OFF";
const AS_CONFIGURED: &str = "0 ON";

async fn until_ready(host: &Host<'_>, source: &str) -> Result<()> {
    until_status(host, "both members run", |status| {
        let members = status["members"].as_array().into_iter().flatten();
        let mut replicas =
            members.filter(|one| one["name"] != source && one["standing"] == "counts");
        status["healthy"] == true
            && status["source"] == source
            && replicas.any(|one| one["promotable"] == true)
    })
    .await
}

/// The server starts before its agent.
async fn restarts(host: &mut Host<'_>, expected: &str) -> Result<()> {
    host.stop_service().await?;
    starts(host, expected).await?;
    host.start_service()
}

async fn starts(host: &mut Host<'_>, expected: &str) -> Result<()> {
    host.stop_server(Signal::Kill).await?;
    host.start_server().await?;
    let found = host.value("SELECT CONCAT(@@read_only + 0, ' ', @@event_scheduler)").await?;
    ensure!(found == expected, "{} starts with read_only and event_scheduler {found}", host.name);
    Ok(())
}
