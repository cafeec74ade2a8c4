//! A Debian system under systemd, without access to any other network. `boot.sh` starts it.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::shell::{Root, run_quietly};
use crate::{cargo, wait};

/// Below systemd's default stop timeout of 90 s, so that a unit that has to be killed fails the test.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Container {
    root: Root,
    files: PathBuf,
    supervisor: Option<Child>,
    /// The process ID of systemd on the host.
    init: String,
}

impl Container {
    /// Boots a fresh copy of `image` in `files`, with the package at `/plimsoll.deb`.
    pub fn start(root: Root, image: &Path, package: &Path, files: &Path) -> Result<Container> {
        let script = r#"rm -rf --one-file-system "$3"; cp -a "$1" "$3"; cp "$2" "$3/plimsoll.deb""#;
        let mut copy = root.command("sh", &["-ec", script, "sh"])?;
        run_quietly(copy.args([image, package, files]), &files.with_extension("log"))?;
        let mut container =
            Container { root, files: files.to_owned(), supervisor: None, init: String::new() };
        container.boot()?;
        Ok(container)
    }

    fn boot(&mut self) -> Result<()> {
        let mut boot = self.root.command("sh", &[])?;
        boot.arg(cargo::workspace().join("xtask/src/test_package/boot.sh")).arg(&self.files);
        let child =
            self.supervisor.insert(boot.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let pid = BufReader::new(child.stdout.take().context("no pipe")?).lines().next();
        self.init = pid.context("cannot start the container; see the message above")??;
        self.wait_for("systemctl is-system-running || systemctl --failed", "running")
    }

    /// Shuts down in order, and boots again.
    pub fn reboot(&mut self) -> Result<()> {
        self.run("systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot")?;
        retry(|| {
            ensure!(!Path::new("/proc").join(&self.init).exists(), "the shutdown hangs");
            Ok(())
        })?;
        self.kill();
        self.boot()
    }

    /// Runs a shell script as root, and returns its standard output. Any failing command is an error.
    pub fn run(&self, script: &str) -> Result<String> {
        let mut command = self.root.command("nsenter", &["--all", "--target", &self.init])?;
        command.args(["systemd-run", "--quiet", "--pipe", "--wait", "--collect"]);
        command.args(["--property=RuntimeMaxSec=300", "--setenv=DEBIAN_FRONTEND=noninteractive"]);
        // systemd would expand a single `$` itself.
        command.args(["bash", "-eo", "pipefail", "-c", &script.replace('$', "$$")]);
        let done = command.stdin(Stdio::null()).output().context("cannot start nsenter")?;
        let [output, errors] =
            [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text));
        ensure!(done.status.success(), "`{script}` ended with {}:\n{output}{errors}", done.status);
        Ok(output.trim().to_owned())
    }

    /// Fails unless the script succeeds and prints exactly `expected`.
    pub fn expect(&self, script: &str, expected: &str) -> Result<()> {
        let output = self.run(script)?;
        ensure!(output == expected, "`{script}` should print {expected:?}, but printed:\n{output}");
        Ok(())
    }

    /// Repeats [`Container::expect`] until it passes.
    pub fn wait_for(&self, script: &str, expected: &str) -> Result<()> {
        retry(|| self.expect(script, expected))
    }

    pub fn delete(mut self) -> Result<()> {
        self.kill();
        let mut remove = self.root.command("rm", &["-rf", "--one-file-system"])?;
        run_quietly(remove.arg(&self.files), &self.files.with_extension("log"))
    }

    fn kill(&mut self) {
        // `wait` closes the supervisor's standard input.
        let status = self.supervisor.take().map(|mut child| child.wait());
        if status.is_some_and(|status| !status.is_ok_and(|status| status.success())) {
            eprintln!("warning: the container's control group may be left behind");
        }
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.kill();
    }
}

pub(super) fn retry(attempt: impl Fn() -> Result<()>) -> Result<()> {
    wait::until(TIMEOUT, attempt)
}
