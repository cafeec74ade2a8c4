//! Short logs beside an archive still serve a restarted standby, a new member and a switchover.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::servers::storage::retention::{begins_behind, log};
use crate::support::operator::{self, subcommand};
use crate::support::postgres::expect;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Context, Result, Signal, ensure};

on_postgres! { #[long] short_logs_serve_standbys_and_a_new_member }

const COUNT: &str = "SELECT count(*) FROM bulk";

async fn short_logs_serve_standbys_and_a_new_member() -> Result<()> {
    let archive = tempfile::tempdir()?;
    // The agents of root's playground run as another user.
    fs::set_permissions(archive.path(), fs::Permissions::from_mode(0o777))?;
    let url = format!("archive = \"file://{}\"", archive.path().display());
    let options = ["segment = \"64KiB\"", "keep_bytes = \"128KiB\"", &url];
    let options = options.map(|one| ["--agent-option", one]).concat();
    let cluster = Cluster::start(&[&["--timestamps", "1"], options.as_slice()].concat()).await?;
    cluster.primary().await?.batch_execute("CREATE TABLE bulk (filler text)").await?;
    let listen = remove_s3(&cluster).await?;
    write(&cluster).await?;
    cluster.rows("s1", "SELECT pg_switch_wal()").await?;
    write(&cluster).await?;
    for server in [cluster.server("s1")?, cluster.server("s2")?] {
        begins_behind(&server, 1).await?;
        let log = log(&server).await?;
        ensure!(log["archived"].as_u64() > Some(1), "{log}");
    }
    // It asks for its current WAL segment from the start, which is more than keep_bytes.
    cluster.restart("s2").await?;
    write(&cluster).await?;
    cluster.caught_up("s2").await?;
    expect(&cluster.connect("s2").await?, COUNT, &["30000"]).await?;

    plimsoll::agent::request_seed(&cluster.dir().join("s3-agent"), true)?;
    // The agent is up only once the coordinator knows it.
    let add = ["member", "add", "s3", "--listen", &listen];
    tokio::try_join!(cluster.restart("s3-agent"), subcommand(&cluster, &add))?;
    cluster.caught_up("s3").await?;
    operator::promotable(&cluster, "s3").await?;
    subcommand(&cluster, &["switchover", "--to", "s3"]).await?;
    cluster.protected("s1").await?;
    write(&cluster).await?;
    for name in ["s1", "s2"] {
        cluster.caught_up(name).await?;
        expect(&cluster.connect(name).await?, COUNT, &["40000"]).await?;
    }
    cluster.end().await
}

/// Leaves it without a log and without data. Returns its `agent.listen`.
async fn remove_s3(cluster: &Cluster) -> Result<String> {
    subcommand(cluster, &["member", "remove", "s3"]).await?;
    for name in ["s3-agent", "s3"] {
        cluster.signal(name, Signal::Kill).await?;
    }
    for directory in [cluster.data("s3")?, cluster.dir().join("s3-agent")] {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            } else if !path.is_symlink() {
                fs::remove_file(path)?;
            }
        }
    }
    let config = fs::read_to_string(operator::config(cluster, "s3-agent"))?;
    let listen = config.lines().find_map(|line| line.strip_prefix("listen = "));
    Ok(listen.context("no agent.listen")?.trim_matches('"').to_owned())
}

/// About 400 KB after compression, in 20 transactions.
async fn write(cluster: &Cluster) -> Result<()> {
    let client = cluster.primary().await?;
    for _ in 0..20 {
        let rows = "INSERT INTO bulk SELECT md5(random()::text) FROM generate_series(1, 500)";
        client.batch_execute(rows).await?;
    }
    Ok(())
}
