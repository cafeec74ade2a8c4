//! Debian's Podman, in namespaces of its own and without access to any network. `podman.sh` starts it.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::shell::{Root, capture};
use crate::{cargo, servers, wait};

const PACKAGES: [&str; 7] =
    ["podman", "crun", "netavark", "aardvark-dns", "iptables", "iproute2", "util-linux"];
const SOCKET: &str = "unix:///run/podman.sock";

pub(super) struct Podman {
    pub root: Root,
    supervisor: Child,
    /// The process ID of the namespaces' first process, on the host.
    init: String,
}

impl Podman {
    /// Starts without images, and keeps its storage below `directory` until it is dropped.
    pub fn start(directory: &Path) -> Result<Podman> {
        let root = Root::find();
        ensure!(root != Root::Missing, "Podman needs root or sudo here; or start Docker");
        root.authorize()?;
        servers::install_packages(&PACKAGES)?;
        let mut start = root.command("sh", &[])?;
        start.arg(cargo::workspace().join("xtask/src/containers/podman.sh"));
        start.arg(directory.join("storage")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let log = directory.join("podman.log");
        start.stderr(File::create(&log)?);
        let failed = || format!("cannot start Podman; see {}", log.display());
        let mut podman = Podman { root, supervisor: start.spawn()?, init: String::new() };
        let pid =
            BufReader::new(podman.supervisor.stdout.take().context("no pipe")?).lines().next();
        podman.init = pid.with_context(failed)??;
        wait::until(Duration::from_secs(60), || {
            capture(podman.command("timeout")?.args(["10", "podman", "--url", SOCKET, "version"]))
        })
        .with_context(failed)?;
        Ok(podman)
    }

    /// A program that runs as root in Podman's namespaces, in the directory `/`.
    pub fn command(&self, program: &str) -> Result<Command> {
        let mut command = self.root.command("nsenter", &["--all", "--target", &self.init])?;
        command.args(["env", "--ignore-environment", "PATH=/usr/sbin:/usr/bin:/usr/local/bin"]);
        command.args(["CONTAINERS_CONF=/run/containers.conf", &format!("DOCKER_HOST={SOCKET}")]);
        command.args(["HOME=/run", program]);
        Ok(command)
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        // `wait` closes the supervisor's standard input.
        if !self.supervisor.wait().is_ok_and(|status| status.success()) {
            eprintln!("warning: Podman's storage may be left behind");
        }
    }
}
