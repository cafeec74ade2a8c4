//! `plimsoll playground --server postgresql`.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::operator::{SOON, plimsoll};
use crate::support::playground::{PLIMSOLL, end_with_this_thread, send};
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure, wait};

on_postgres!(
    options_of_other_engines_are_refused,
    a_bare_one_has_only_the_primary,
    a_killed_one_leaves_no_process_and_its_directory_is_reused,
);

async fn options_of_other_engines_are_refused() -> Result<()> {
    for option in ["--routers", "--postgres-replicas", "--server-version", "--server-option"] {
        let refused = plimsoll(&["playground", "--server", "postgresql", option, "1"]).await;
        let error = refused.err().context("it started")?.to_string();
        ensure!(error.contains(&format!("PLM577: {option} needs")), "{error}");
    }
    Ok(())
}

async fn a_bare_one_has_only_the_primary() -> Result<()> {
    let options = ["--bare", "--replicas", "1", "--postgres-option", "max_connections=77"];
    let cluster = Cluster::start(&options).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE bare ()").await?;
    for kill in [true, false] {
        let before = cluster.pid_of("s1")?;
        if kill {
            cluster.signal("s1", Signal::Kill).await?;
        }
        cluster.restart("s1").await?;
        ensure!(cluster.server("s1")?.pid != before, "the ready file still has {before}");
    }
    let settings = "SELECT current_setting('max_connections'), current_setting('data_checksums')";
    cluster.shows("s1", settings, &["77|on"]).await?;
    let error = cluster.restart("s2").await.err().context("an empty directory started")?;
    ensure!(error.to_string().contains("has no data yet"), "{error}");
    cluster.end().await
}

async fn a_killed_one_leaves_no_process_and_its_directory_is_reused() -> Result<()> {
    let home = tempfile::tempdir()?;
    // Too long for the path of a socket.
    let dir = home.path().join("x".repeat(100));
    for signal in [Signal::Kill, Signal::Terminate] {
        let ready = home.path().join(format!("{signal:?}.json"));
        let mut command = Command::new(PLIMSOLL);
        command.args(["playground", "--server", "postgresql", "--replicas", "1", "--dir"]);
        end_with_this_thread(command.arg(&dir).arg("--ready-file").arg(&ready));
        let mut playground = command.stdout(Stdio::null()).spawn()?;
        let read = async || Ok(serde_json::from_slice(&std::fs::read(&ready)?)?);
        let ready: crate::support::playground::Ready =
            wait::until("it is ready", SOON, read).await?;
        // The standby was started by its agent, and is frozen, so it cannot end by itself.
        let mut pids: Vec<u32> = ready.servers.iter().map(|server| server.pid).collect();
        plimsoll_driver::send_to_postgres(pids[1], Signal::Stop)?;
        pids.extend(plimsoll_driver::children(pids[1]));
        pids.extend(plimsoll_driver::children(playground.id()));
        let agent = std::fs::read_to_string(dir.join("conf/s2-agent.toml"))?;
        let sockets = agent.lines().find_map(|line| line.strip_prefix("socket_directory = "));
        let sockets = Path::new(sockets.context("no socket_directory")?.trim_matches('"'));
        send(playground.id(), signal)?;
        tokio::task::block_in_place(|| playground.wait())?;
        wait::until("nothing is left", SOON, async || {
            let left: Vec<&u32> = pids.iter().filter(|pid| runs(**pid)).collect();
            ensure!(left.is_empty() && !sockets.exists(), "{left:?}, or {}", sockets.display());
            Ok(())
        })
        .await?;
    }
    ensure!(!dir.exists(), "its directory is left");
    Ok(())
}

/// Zombies wait for whoever inherited them.
fn runs(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}
