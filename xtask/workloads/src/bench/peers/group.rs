//! The peer of a failover: MySQL's Group Replication, three members on this machine, single-primary, with
//! its defaults, set up by SQL as its manual says.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mysql_async::OptsBuilder;

use super::native;
use crate::bench::load::writers::{self, APP};
use crate::cluster::{Cluster, Flavor, Server};

/// Any.
const NAME: &str = "5a1c1b9e-4f0e-4c0b-9d43-0c8a6f1f7a11";
const JOIN_MAX: Duration = Duration::from_secs(120);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A group.
pub struct Group {
    cluster: Cluster,
    /// Where the members talk to each other, in the servers' order.
    ports: Vec<u16>,
}

impl Group {
    /// Starts the servers, and the group with the first of them.
    ///
    /// # Errors
    /// A server refuses, or does not join.
    pub async fn start() -> Result<Group> {
        let mut arguments = vec!["--bare"];
        for line in [
            "plugin-load-add=group_replication.so",
            "loose-group_replication_start_on_boot=OFF",
            "report_host=127.0.0.1",
            // The group itself opens its primary.
            "read_only=ON",
            // Only there it says who is in the group. Nothing is measured in it.
            "performance_schema=ON",
            "performance-schema-instrument='%=OFF'",
        ] {
            arguments.extend(["--server-option", line]);
        }
        let cluster = Cluster::start(Flavor::Mysql, &arguments).await?;
        // Held together, so that they differ.
        let listeners = cluster.servers()?.into_iter().map(|_| TcpListener::bind("127.0.0.1:0"));
        let listeners = listeners.collect::<std::io::Result<Vec<_>>>()?;
        let ports =
            listeners.iter().map(|one| Ok(one.local_addr()?.port())).collect::<Result<_>>()?;
        drop(listeners);
        let group = Group { cluster, ports };
        for (index, server) in group.servers()?.iter().enumerate() {
            group.join(server, index == 0).await?;
        }
        writers::create_account(&group.servers()?[0]).await?;
        Ok(group)
    }

    pub fn servers(&self) -> Result<Vec<Server>> {
        self.cluster.servers()
    }

    /// For clients: any of them may be the primary.
    pub fn addresses(&self) -> Result<Vec<OptsBuilder>> {
        let servers = self.servers()?;
        Ok(servers.iter().map(|server| Cluster::login(server).user(Some(APP))).collect())
    }

    /// Returns when the server is a member like the others.
    async fn join(&self, server: &Server, first: bool) -> Result<()> {
        let index = self.servers()?.iter().position(|one| one.name == server.name);
        let port = self.ports[index.context("no such member")?];
        let seeds: Vec<String> =
            self.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let (user, password) = (&server.user, &server.password);
        let on = if first { "ON" } else { "OFF" };
        for statement in [
            format!("SET GLOBAL group_replication_group_name='{NAME}'"),
            format!("SET GLOBAL group_replication_local_address='127.0.0.1:{port}'"),
            format!("SET GLOBAL group_replication_group_seeds='{}'", seeds.join(",")),
            "SET GLOBAL group_replication_recovery_get_public_key=ON".to_owned(),
            format!("SET GLOBAL group_replication_bootstrap_group={on}"),
            format!("START GROUP_REPLICATION USER='{user}', PASSWORD='{password}'"),
            "SET GLOBAL group_replication_bootstrap_group=OFF".to_owned(),
        ] {
            Cluster::run(server, &statement).await?;
        }
        let state = "SELECT COUNT(*) FROM performance_schema.replication_group_members \
                     WHERE MEMBER_ID = @@server_uuid AND MEMBER_STATE = 'ONLINE'";
        let until = Instant::now() + JOIN_MAX;
        while Cluster::number(server, state).await? == 0 {
            ensure!(
                Instant::now() < until,
                "{} does not join: {}",
                server.name,
                self.words(server)?
            );
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        Ok(())
    }

    /// The last lines that it wrote.
    fn words(&self, server: &Server) -> Result<String> {
        let file = self.cluster.dir().join("output").join(format!("{}.log", server.name));
        let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        let lines: Vec<&str> = text.lines().collect();
        Ok(lines[lines.len().saturating_sub(12)..].join("\n  "))
    }

    /// Who takes writes, as the others say.
    ///
    /// # Errors
    /// They do not agree, or there is none.
    pub async fn primary(&self) -> Result<Server> {
        let who = "SELECT MEMBER_PORT FROM performance_schema.replication_group_members \
                   WHERE MEMBER_ROLE = 'PRIMARY' AND MEMBER_STATE = 'ONLINE'";
        let servers = self.servers()?;
        let mut said = None;
        for server in &servers {
            said = Some(Cluster::number(server, who).await?);
        }
        let found = servers.into_iter().find(|server| Some(u64::from(server.port)) == said);
        found.context("the group has no primary")
    }

    /// Starts a dead member again; returns when it is one like the others.
    ///
    /// # Errors
    /// It does not join.
    pub async fn rejoin(&self, name: &str) -> Result<()> {
        self.cluster.restart(name).await?;
        self.join(&self.cluster.server(name)?, false).await
    }

    /// Returns when all have applied what the primary has.
    ///
    /// # Errors
    /// One does not.
    pub async fn caught_up(&self) -> Result<()> {
        let primary = self.primary().await?;
        for server in self.servers()? {
            native::caught_up(Flavor::Mysql, &primary, &server, JOIN_MAX).await?;
        }
        Ok(())
    }

    /// Ends everything.
    ///
    /// # Errors
    /// Something is left.
    pub async fn end(self) -> Result<()> {
        self.cluster.end().await?;
        Ok(())
    }
}
