//! `mirror` behind a PgBouncer that the application shares.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command};

use plimsoll::playground::ReservedPorts;
use plimsoll_driver::end_with_this_thread;
use tempfile::TempDir;

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::postgres::{self, Role, Standalone};
use crate::support::{Context, Result, Signal, TEST_MAX, ensure, in_turn, wait};

/// All that a session can leave in its backend. `transaction_isolation` keeps its source after a reset, so only its value counts.
const STATE: &str = "SELECT name || '=' || setting FROM pg_settings WHERE source = 'session' AND name <> 'application_name' \
    OR name = 'transaction_isolation' \
    UNION ALL SELECT statement FROM pg_prepared_statements \
    UNION ALL SELECT locktype FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()";

struct Pooler {
    port: u16,
    process: Child,
    _home: TempDir,
    _ports: ReservedPorts,
}

impl Pooler {
    async fn start(server: &Standalone, settings: &str) -> Result<Pooler> {
        let (home, mut ports) = (server_directory()?, ReservedPorts::default());
        fs::set_permissions(home.path(), fs::Permissions::from_mode(0o755))?;
        let (port, to) = (ports.take()?, server.address.port());
        ports.release(&[port]);
        fs::write(home.path().join("users"), format!("\"plimsoll\" {:?}\n", Standalone::PASSWORD))?;
        let text = format!(
            "[databases]\napp = host=127.0.0.1 port={to}\n[pgbouncer]\nlisten_addr=127.0.0.1\nlisten_port={port}\n\
             unix_socket_dir=\nauth_type=trust\nauth_file=users\n{settings}\n"
        );
        fs::write(home.path().join("pool.ini"), text)?;
        let mut command = Command::new("/usr/sbin/pgbouncer");
        command.arg("pool.ini").current_dir(home.path());
        command.stderr(File::create(home.path().join("log"))?);
        if rustix::process::geteuid().is_root() {
            // It refuses to run as root.
            std::os::unix::process::CommandExt::uid(&mut command, 65534);
        }
        end_with_this_thread(&mut command);
        let process = command.spawn().context("start pgbouncer")?;
        let pooler = Pooler { port, process, _home: home, _ports: ports };
        wait::until("the pooler starts", SOON, async || pooler.client().await).await?;
        Ok(pooler)
    }

    async fn client(&self) -> Result<tokio_postgres::Client> {
        postgres::connect(&self.url().parse()?).await
    }

    fn url(&self) -> String {
        format!("postgres://plimsoll@127.0.0.1:{}/app", self.port)
    }

    /// What the application finds in so many backends at once.
    async fn state(&self, backends: usize) -> Result<Vec<String>> {
        let (mut clients, mut found) = (Vec::new(), Vec::new());
        for _ in 0..backends {
            let client = self.client().await?;
            found.extend(postgres::rows(&client, &format!("BEGIN; {STATE}")).await?);
            clients.push(client);
        }
        for client in clients {
            client.batch_execute("COMMIT").await?;
        }
        Ok(found)
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

async fn leaves_nothing_behind() -> Result<()> {
    let (source, target) =
        tokio::try_join!(Server::start(Kind::Mariadb, 1, ""), Standalone::start(&[]))?;
    source
        .run("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY) SELECT 1 id")
        .await?;
    let default = "ALTER ROLE plimsoll SET default_transaction_isolation='repeatable read'";
    target.connect(Role::Superuser).await?.batch_execute(default).await?;
    let mirror = |pooler: &Pooler| {
        Job::new(&format!("mirror mysql://reader@127.0.0.1:{}/shop {}", source.port, pooler.url()))
    };
    for (settings, backends, fix) in [
        ("pool_mode=transaction", 3, "pool_mode=session"),
        ("pool_mode=transaction\ndefault_pool_size=1", 1, "pool_mode=session"),
        ("pool_mode=transaction\nserver_round_robin=1", 2, "pool_mode=session"),
        ("pool_mode=session\nserver_reset_query=", 3, "DISCARD ALL"),
    ] {
        let pooler = Pooler::start(&target, settings).await?;
        let before = pooler.state(backends).await?;
        mirror(&pooler)?.fails_with(fix).await.context(settings)?;
        let after = pooler.state(backends).await?;
        ensure!(after == before, "{settings}: {after:?}");
    }
    let pooler = Pooler::start(&target, "pool_mode=statement").await?;
    mirror(&pooler)?.fails_with("pool_mode=session").await?;

    // The mirror itself needs all three sessions.
    let pooler = Pooler::start(&target, "pool_mode=session\ndefault_pool_size=3").await?;
    let (before, mut job) = (pooler.state(3).await?, mirror(&pooler)?);
    job.says("applying changes").await?;
    postgres::expect(&target.connect(Role::Owner).await?, "TABLE shop.t", &["1"]).await?;
    job.stop(Signal::Kill).await?;
    let after = pooler.state(3).await?;
    ensure!(after == before, "{after:?}");
    Ok(())
}

#[test]
fn mirror_leaves_nothing_in_a_pooler() {
    in_turn("mariadb", TEST_MAX, Box::pin(leaves_nothing_behind()));
}
