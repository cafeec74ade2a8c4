//! The baseline for pgbench: a primary that waits for `ANY 1` of two streaming standbys.

use std::fs;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result};
use plimsoll_driver::{Signal, send, wait};

use super::SETTINGS;
use super::unprivileged::{HBA, Home, LOOPBACK, free_ports};
use crate::postgres::Login;
use crate::session::Address;

const START_MAX: Duration = Duration::from_secs(60);

/// A primary and its standbys. Dropping it stops them.
pub struct Native {
    home: Home,
    bin: PathBuf,
    processes: Vec<Child>,
    /// The primary first.
    pub servers: Vec<Login>,
}

impl Native {
    /// `link` turns the primary's port into the one that its standbys connect to.
    pub async fn start(bin: PathBuf, link: impl FnOnce(u16) -> Result<u16>) -> Result<Native> {
        let home = Home::new()?;
        let servers = free_ports::<3>()?.map(|port| home.login(port)).to_vec();
        let mut native = Native { home, bin, processes: Vec::new(), servers };
        native.initialize().await?;
        native.serve("primary", 0).await?;
        let port = link(native.servers[0].port)?;
        for (index, name) in [(1, "standby1"), (2, "standby2")] {
            let Login { host, user, password, .. } = &native.servers[0];
            let primary = format!("host={host} port={port} user={user} application_name={name}");
            let mut copy = native.home.command(name, &native.bin.join("pg_basebackup"))?;
            copy.args(["--pgdata", name, "--dbname", &primary, "--checkpoint=fast"]);
            copy.args(["--write-recovery-conf", "--create-slot", "--slot", name]);
            copy.env("PGPASSWORD", password);
            native.home.run(name, copy).await?;
            native.serve(name, index).await?;
        }
        Ok(native)
    }

    async fn initialize(&self) -> Result<()> {
        fs::write(self.home.join("password"), &self.home.password)?;
        let mut initdb = self.home.command("primary", &self.bin.join("initdb"))?;
        initdb.args(["--pgdata=primary", "--username=postgres", "--pwfile=password"]);
        initdb.args(["--encoding=UTF8", "--locale=C", "--auth=reject", "--no-sync"]);
        initdb.arg("--data-checksums");
        self.home.run("primary", initdb).await?;
        let own = [
            ("listen_addresses", LOOPBACK),
            ("unix_socket_directories", ""),
            ("synchronous_standby_names", "ANY 1 (standby1, standby2)"),
        ];
        let lines = SETTINGS.iter().chain(&own).map(|(name, value)| format!("{name} = '{value}'"));
        fs::write(self.home.join("primary/postgresql.conf"), lines.collect::<Vec<_>>().join("\n"))?;
        Ok(fs::write(self.home.join("primary/pg_hba.conf"), HBA.join("\n"))?)
    }

    async fn serve(&mut self, name: &str, index: usize) -> Result<()> {
        let mut server = self.home.command(name, &self.bin.join("postgres"))?;
        server.args(["-D", name, "-p", &self.servers[index].port.to_string()]);
        self.processes.push(server.spawn().context("start PostgreSQL")?);
        let address = Address::postgres(&self.servers[index]);
        let started = wait::until(name, START_MAX, async || address.open().await).await;
        started.map(drop).with_context(|| self.home.output(name))
    }
}

impl Drop for Native {
    fn drop(&mut self) {
        for server in &mut self.processes {
            // An immediate shutdown.
            drop(send(server.id(), Signal::Quit));
            drop(server.wait());
        }
    }
}
