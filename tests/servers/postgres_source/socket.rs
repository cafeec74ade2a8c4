//! The socket through which a standby gets WAL. Needs root, to be another system user.

use std::os::unix::fs::MetadataExt;

use crate::support::operator::SOON;
use crate::support::postgres_source::{Cluster, on_postgres};
use crate::support::{Result, ensure, privileges, wait};

on_postgres!(only_the_servers_system_user_gets_wal);

async fn only_the_servers_system_user_gets_wal() -> Result<()> {
    privileges::require_other_users()?;
    let cluster = Cluster::start(&["--replicas", "1"]).await?;
    let owner = std::fs::metadata(cluster.data("s2")?)?.uid();
    let socket = format!("host={} port=7432", cluster.dir().join("s2-agent").display());
    let identify = async |user: u32| -> Result<String> {
        let mut psql = tokio::process::Command::new("setpriv");
        // File modes do not keep this client out, so the agent has to.
        psql.args(["--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
        psql.arg(format!("--reuid={user}")).arg("--securebits=+no_setuid_fixup");
        psql.arg(cluster.program("psql")).args(["-XAtc", "IDENTIFY_SYSTEM"]);
        psql.current_dir(cluster.data("s2")?);
        let done = psql.arg(format!("{socket} user=any replication=true")).output().await?;
        Ok(String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
    };
    let system =
        cluster.rows("s1", "SELECT system_identifier FROM pg_control_system()").await?.concat();
    let refused = identify(owner - 1).await?;
    ensure!(!refused.contains(&system), "{refused}");
    let log = cluster.words("s2-agent");
    ensure!(log.contains("from another system user was refused"), "{refused}");
    // The standby reconnects at once, which can end this connection.
    wait::until("the server's own user is served", SOON, async || {
        let served = identify(owner).await?;
        ensure!(served.starts_with(&system), "{served}");
        Ok(())
    })
    .await?;
    cluster.primary().await?.batch_execute("CREATE TABLE later ()").await?;
    cluster.caught_up("s2").await?;
    cluster.end().await
}
