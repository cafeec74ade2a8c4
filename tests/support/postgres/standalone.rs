//! A PostgreSQL server that belongs to no cluster, with the database and roles of a playground's.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::{Child, Command};

use plimsoll::playground::ReservedPorts;
use plimsoll::playground::postgres::{DATABASE, Installation, Instance, Passwords};
use plimsoll_driver::{Signal, end_with_this_thread, send};
use tempfile::TempDir;
use tokio_postgres::{Client, Config};

use super::{Role, VERSION};
use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::{Result, bail, ensure, footprint, wait};

/// It is stopped and deleted when dropped.
pub struct Standalone {
    pub address: SocketAddrV4,
    instance: Instance,
    process: Option<Child>,
    home: TempDir,
    _ports: ReservedPorts,
}

impl Standalone {
    /// The password of every role.
    pub const PASSWORD: &str = "pg-secret";

    /// Starts one on a free port of 127.0.0.1. `settings` are lines for postgresql.conf.
    pub async fn start(settings: &[&str]) -> Result<Standalone> {
        let mut server = Standalone::create(Ipv4Addr::LOCALHOST, settings)?;
        server.restart().await?;
        Ok(server)
    }

    /// Creates its files only, so that a test can [`Standalone::write`] more before [`Standalone::restart`].
    pub fn create(address: Ipv4Addr, settings: &[&str]) -> Result<Standalone> {
        Standalone::create_version(std::env::var(VERSION).ok().as_deref(), address, settings)
    }

    /// As [`Standalone::create`], of this version.
    pub fn create_version(
        version: Option<&str>,
        address: Ipv4Addr,
        settings: &[&str],
    ) -> Result<Standalone> {
        let installation = Installation::find(version)?;
        let home = server_directory()?;
        let mut ports = ReservedPorts::default();
        let address = SocketAddrV4::new(address, ports.take()?);
        ports.release(&[address.port()]);
        let instance = Instance::new(&installation, &home.path().join("postgres"));
        let password = Standalone::PASSWORD;
        let passwords = Passwords { reader: password, owner: password, superuser: password };
        let settings = footprint::POSTGRES.iter().chain(settings).map(|line| (*line).to_owned());
        instance.create(address, passwords, &settings.collect::<Vec<_>>())?;
        Ok(Standalone { address, instance, process: None, home, _ports: ports })
    }

    /// Writes a file into the data directory, such as `server.crt`, `server.key` or `pg_hba.conf`.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let (file, owner) = (self.instance.data().join(name), self.instance.data().metadata()?);
        fs::write(&file, text)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
        Ok(chown(&file, Some(owner.uid()), Some(owner.gid()))?)
    }

    /// Stops it if it runs, starts it, and waits until it accepts connections.
    pub async fn restart(&mut self) -> Result<()> {
        self.restart_by(Ok).await
    }

    /// As [`Standalone::restart`]. `wrap` may put a program such as `nsenter` before the server's command.
    pub async fn restart_by(
        &mut self,
        wrap: impl FnOnce(Command) -> Result<Command>,
    ) -> Result<()> {
        self.stop();
        let (mut command, log) = (wrap(self.instance.server())?, self.home.path().join("log"));
        let file = File::create(&log)?;
        command.stdout(file.try_clone()?).stderr(file);
        end_with_this_thread(&mut command);
        let process = self.process.insert(command.spawn()?);
        let ended = wait::until("PostgreSQL starts", SOON, async || {
            let ended = process.try_wait()?;
            ensure!(ended.is_some() || self.instance.is_ready(process.id()), "not yet");
            Ok(ended)
        });
        if let Some(status) = ended.await? {
            self.process = None;
            bail!("PostgreSQL exited with {status}: {}", fs::read_to_string(log)?);
        }
        Ok(())
    }

    /// An immediate shutdown: the next start recovers as from a crash.
    pub fn stop(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        if send(process.id(), Signal::Quit).is_ok() {
            drop(process.wait());
        }
    }

    /// `postgres://USER:PASSWORD@HOST:PORT/app`.
    pub fn url(&self, role: Role) -> String {
        format!("postgres://{}:{}@{}/{DATABASE}", role.name(), Standalone::PASSWORD, self.address)
    }

    /// Logs in without TLS.
    pub async fn connect(&self, role: Role) -> Result<Client> {
        super::connect(&self.url(role).parse::<Config>()?).await
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        self.stop();
    }
}
