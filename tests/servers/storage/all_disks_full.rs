//! Every member's log disk fills to its last byte: there is a warning first, and retention gets the cluster
//! out, although the agents restart together and no epoch can tell them what is committed.

use std::time::Duration;

use super::full::{disk, shell};
use crate::support::{Flavor, Playground, Result, Signal, compare, ensure, http, run, sql, wait};

const SOON: Duration = Duration::from_secs(90);
const AGENTS: [&str; 2] = ["s2-agent", "s1-agent"];
/// 300 KiB that do not compress.
const FILL: &str = "INSERT INTO full.t SELECT random_bytes(1024) FROM full.seq_1_to_300";

#[test]
fn retention_recovers_a_cluster_whose_log_disks_are_all_full() {
    run(Flavor::Mariadb, recovers);
}

async fn alarm(play: &Playground, code: &str, raised: bool) -> Result<()> {
    wait::until(&format!("{code} raised: {raised}"), SOON, async || {
        let alarms = http::json(&play.coordinator()?, "/v1/status").await?["alarms"].to_string();
        ensure!(alarms.matches(code).count() == if raised { AGENTS.len() } else { 0 }, "{alarms}");
        Ok(())
    })
    .await
}

async fn recovers(flavor: Flavor) -> Result<()> {
    // The default limits would prevent it.
    let options = ["segment = \"1MiB\"", "keep_free = \"never\"", "keep_bytes = \"never\""];
    let options = options.map(|option| ["--agent-option", option]);
    let arguments = [&["--replicas", "1"], options.as_flattened()].concat();
    let play = Playground::start_in_own_mounts(flavor, &arguments).await?;
    for agent in AGENTS {
        play.signal(agent, Signal::Kill).await?;
        disk(&play, &play.dir().join(agent), "10m").await?;
        play.restart(agent).await?;
    }
    let source = play.source()?;
    sql::run(&source, &["CREATE DATABASE full", "CREATE TABLE full.t (b BLOB)"]).await?;
    alarm(&play, "PLM450", false).await?;
    sql::run(&source, &[FILL; 22]).await?;
    alarm(&play, "PLM450", true).await?;
    let writer = tokio::spawn(async move { sql::run(&source, &[FILL; 15]).await });
    alarm(&play, "PLM403", true).await?;
    for agent in AGENTS {
        play.signal(agent, Signal::Kill).await?;
        shell(
            &play,
            &format!("! head -c 10M /dev/zero > {}/other", play.dir().join(agent).display()),
        )
        .await?;
        let file = play.dir().join(format!("conf/{agent}.toml"));
        let text = std::fs::read_to_string(&file)?;
        std::fs::write(file, text.replace("keep_bytes = \"never\"", "keep_bytes = \"2MiB\""))?;
    }
    ensure!(!writer.is_finished(), "COMMITs returned without space for them");
    for agent in AGENTS {
        play.restart(agent).await?;
    }
    tokio::time::timeout(SOON, writer).await???;
    compare::all_equal(&play).await?;
    for code in ["PLM403", "PLM450"] {
        alarm(&play, code, false).await?;
    }
    for agent in AGENTS {
        shell(&play, &format!("umount --lazy {}", play.dir().join(agent).display())).await?;
    }
    play.end().await
}
