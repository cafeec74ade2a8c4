//! A host with a PostgreSQL server as `initdb` leaves it: peer authentication, no data checksums, and only localhost.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use plimsoll::playground::postgres::Installation;
use plimsoll_driver::{Signal, send};
use serde_json::Value;

use crate::servers::setup::host::{Host, Outcome, STEP_TIMEOUT, Site, outcome};
use crate::servers::setup::until_status;
use crate::support::playground::PLIMSOLL;
use crate::support::postgres::VERSION;
use crate::support::{Context, Result, ensure, footprint, process, wait};

/// The server's system user, and so also its superuser role.
pub const NOBODY: u32 = 65534;
/// That role's URL. `PGHOST` stands in for the default socket directory.
pub const URL: &str = "postgres://nobody@localhost";

fn quote(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', "'\\''"))
}

/// PostgreSQL's programs and Plimsoll, which the server's user must be able to run.
pub struct Programs {
    pub bin: PathBuf,
    /// Makes them reachable in a private mount namespace, if they are below a directory that only root may enter.
    mounts: String,
    _stage: tempfile::TempDir,
}

impl Programs {
    pub fn find() -> Result<Programs> {
        Programs::with(std::env::var(VERSION).ok().as_deref(), &[])
    }

    /// This version of PostgreSQL, and the programs below `others`.
    pub fn with(version: Option<&str>, others: &[&Path]) -> Result<Programs> {
        let postgres = Installation::find(version)?.program("postgres");
        let bin = postgres.parent().context("no directory")?.to_owned();
        let (stage, mut steps) = (tempfile::tempdir()?, [const { BTreeSet::new() }; 3]);
        let is_closed =
            |path: &&Path| path.metadata().is_ok_and(|found| found.permissions().mode() & 1 == 0);
        let own = [bin.parent(), Path::new(PLIMSOLL).parent()].into_iter().flatten();
        for (index, directory) in own.chain(others.iter().copied()).enumerate() {
            let Some(closed) = directory.ancestors().filter(is_closed).last() else { continue };
            let (kept, directory) =
                (quote(&stage.path().join(index.to_string())), quote(directory));
            steps[0].insert(format!("mkdir -p {kept} && mount --bind {directory} {kept} && "));
            steps[1].insert(format!("mount -t tmpfs -o mode=755 none {} && ", quote(closed)));
            steps[2].insert(format!("mkdir -p {directory} && mount --bind {kept} {directory} && "));
        }
        Ok(Programs { bin, mounts: steps.into_iter().flatten().collect(), _stage: stage })
    }
}

/// Prints the end of each host's logs if a test has failed.
pub fn with_logs(done: Result<()>, hosts: &[Stock]) -> Result<()> {
    for Stock { host, .. } in hosts.iter().filter(|_| done.is_err()) {
        for file in ["plimsoll.log", "pg/server.log", "etc/data/agent/postgresql.log"] {
            let log = fs::read_to_string(host.home.join(file)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "--- {} {file}\n{}",
                host.name,
                lines[lines.len().saturating_sub(15)..].join("\n")
            );
        }
    }
    done
}

pub struct Stock<'a> {
    pub host: Host<'a>,
    pub programs: &'a Programs,
    pub data: PathBuf,
    /// For tablespaces: the same path on every host, where each mounts its own `pg/disk`.
    pub disk: PathBuf,
    service: Option<Child>,
}

impl<'a> Stock<'a> {
    pub fn new(name: &'static str, site: &'a Site, programs: &'a Programs) -> Result<Stock<'a>> {
        let host = Host::new(name, site)?;
        fs::set_permissions(
            host.home.parent().context("no site")?,
            fs::Permissions::from_mode(0o755),
        )?;
        let home = host.home.join("pg");
        let disk = host.home.with_file_name("disk");
        for directory in [&home, &home.join("disk"), &disk] {
            fs::create_dir_all(directory)?;
            chown(directory, Some(NOBODY), Some(NOBODY))?;
        }
        Ok(Stock { host, programs, data: home.join("data"), disk, service: None })
    }

    /// `program`, with this host's mounts.
    fn mounted(&self, program: &str) -> Command {
        let (own, disk) = (quote(&self.host.home.join("pg/disk")), quote(&self.disk));
        let script = format!("{}mount --bind {own} {disk} && exec \"$@\"", self.programs.mounts);
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script, "sh", program]);
        command
    }

    /// One of PostgreSQL's programs, as the server's user.
    pub fn program(&self, name: &str, arguments: &[&str]) -> Result<Command> {
        let mut command = self.mounted("setpriv");
        command
            .args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")])
            .arg("--clear-groups");
        command.arg(self.programs.bin.join(name)).args(arguments);
        let mut command = self.host.wrap(&command)?;
        command
            .current_dir(self.host.home.join("pg"))
            .env("PGDATA", &self.data)
            .env("PGHOST", self.host.home.join("pg"));
        command.env("PGPORT", "5432").env("PGDATABASE", "postgres").env("LC_ALL", "C");
        Ok(command)
    }

    /// Creates and starts a server. Its configuration files are outside the data directory, as Debian has them, and so is its WAL.
    pub async fn install(&self) -> Result<()> {
        let wal = format!("--waldir={}", self.host.home.join("pg/wal").display());
        let mut arguments = vec![
            "--no-sync",
            "--auth-local=peer",
            "--auth-host=scram-sha-256",
            "--wal-segsize=1",
            &wal,
        ];
        let help = outcome(self.program("initdb", &["--help"])?).await?.out;
        arguments.extend(Some("--no-data-checksums").filter(|option| help.contains(option)));
        outcome(self.program("initdb", &arguments)?).await?.succeeded()?;
        let home = self.host.home.join("pg");
        for name in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
            fs::rename(self.data.join(name), home.join(name))?;
        }
        let (data, at, small) =
            (self.data.display(), home.display(), footprint::POSTGRES.join("\n"));
        let more = format!(
            "data_directory='{data}'\nhba_file='{at}/pg_hba.conf'\nident_file='{at}/pg_ident.conf'\n\
             unix_socket_directories='{at}'\n{small}\n"
        );
        fs::write(
            home.join("postgresql.conf"),
            fs::read_to_string(home.join("postgresql.conf"))? + &more,
        )?;
        self.pg_ctl("start").await
    }

    /// Makes this server a native standby of `primary`, with the role `repl`.
    pub async fn install_standby(&self, primary: &Stock<'_>) -> Result<()> {
        let (data, home) = (self.data.to_string_lossy(), self.host.home.join("pg"));
        let source = "host=10.77.0.1 user=repl password=repl application_name=native";
        let copy =
            ["-d", source, "-D", &data, "-R", "-C", "-S", "native", "-c", "fast", "--no-sync"];
        outcome(self.program("pg_basebackup", &copy)?).await?.succeeded()?;
        for name in ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"] {
            let text = fs::read_to_string(primary.host.home.join("pg").join(name))?;
            fs::write(
                home.join(name),
                text.replace(&format!("/{}/", primary.host.name), &format!("/{}/", self.host.name)),
            )?;
            chown(home.join(name), Some(NOBODY), Some(NOBODY))?;
        }
        // The copy has the primary's address.
        let altered = self.data.join("postgresql.auto.conf");
        fs::write(&altered, fs::read_to_string(&altered)? + "listen_addresses='*'\n")?;
        self.pg_ctl("start").await
    }

    /// `start`, `restart` or `promote`.
    pub async fn pg_ctl(&self, action: &str) -> Result<()> {
        let file =
            format!("-c config_file={}", self.host.home.join("pg/postgresql.conf").display());
        outcome(self.program("pg_ctl", &[action, "--wait", "-l", "server.log", "-o", &file])?)
            .await?
            .succeeded()
            .map(drop)
    }

    /// Runs statements in the database `postgres`, each in its own transaction. Returns all that they print.
    pub async fn sql(&self, statements: &[&str]) -> Result<String> {
        let arguments = statements.iter().flat_map(|statement| ["-c", statement]);
        let arguments: Vec<&str> =
            ["-XAtq", "-vON_ERROR_STOP=1"].into_iter().chain(arguments).collect();
        Ok(outcome(self.program("psql", &arguments)?).await?.succeeded()?.out.trim().to_owned())
    }

    pub async fn until_sql(&self, query: &str, expected: &str) -> Result<()> {
        wait::until(&format!("{}: {query}", self.host.name), STEP_TIMEOUT, async || {
            let found = self.sql(&[query]).await?;
            ensure!(found == expected, "{found:?} is not {expected:?}");
            Ok(())
        })
        .await
    }

    pub fn command(&self, line: &str) -> Result<Command> {
        let line = crate::servers::setup::host::without_shell(line);
        let arguments = line.strip_prefix("plimsoll ").context(line.clone())?;
        self.as_root(PLIMSOLL, arguments.split_whitespace())
    }

    /// The environment stands in for the standard paths.
    pub fn as_root<'w>(
        &self,
        program: &str,
        arguments: impl IntoIterator<Item = &'w str>,
    ) -> Result<Command> {
        let mut command = self.mounted(program);
        command.args(arguments);
        let mut command = self.host.wrap(&command)?;
        command.current_dir(&self.host.home).env("PLIMSOLL_CONFIG", self.host.config());
        command.env("PGHOST", self.host.home.join("pg")).env("PGPORT", "5432");
        Ok(command)
    }

    /// Runs a line that starts with `plimsoll`, as root.
    pub async fn run(&self, line: &str) -> Result<Outcome> {
        outcome(self.command(line)?).await
    }

    /// The same, which must succeed. Returns its standard output.
    pub async fn ok(&self, line: &str) -> Result<String> {
        Ok(self.run(line).await?.succeeded().context(line.to_owned())?.out)
    }

    pub async fn until_status(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<()> {
        until_status(&self.host, what, holds).await
    }

    pub fn start_service(&mut self) -> Result<()> {
        let log =
            File::options().create(true).append(true).open(self.host.home.join("plimsoll.log"))?;
        let mut command = self.command("plimsoll up")?;
        self.service =
            Some(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    /// Ends the server without a checkpoint, if there is one.
    pub async fn quit_server(&self) -> Result<()> {
        let Some(pid) = self.postmaster() else { return Ok(()) };
        send(pid, Signal::Quit)?;
        process::exits("the server ends", STEP_TIMEOUT, pid).await
    }

    fn postmaster(&self) -> Option<u32> {
        fs::read_to_string(self.data.join("postmaster.pid")).ok()?.lines().next()?.parse().ok()
    }

    pub async fn stop_service(&mut self) -> Result<()> {
        let mut service = self.service.take().context("not started")?;
        send(service.id(), Signal::Terminate)?;
        wait::until("the service stops", STEP_TIMEOUT, async || {
            service.try_wait()?.context("it runs")
        })
        .await
        .map(drop)
    }
}

impl Drop for Stock<'_> {
    fn drop(&mut self) {
        if let Some(mut service) = self.service.take() {
            drop(service.kill());
            drop(service.wait());
        }
        if let Some(pid) = self.postmaster() {
            drop(send(pid, Signal::Quit));
        }
    }
}

/// A client that inserts a row into `counter` 50 times a second, and ends at its first error.
pub struct Writer(Child);

impl Writer {
    pub fn start(primary: &Stock<'_>) -> Result<Writer> {
        let script = primary.host.home.join("writer.sql");
        fs::write(&script, "INSERT INTO counter DEFAULT VALUES \\watch 0.02\n")?;
        let mut psql = primary
            .program("psql", &["-Xq", "-vON_ERROR_STOP=1", "-f", &script.to_string_lossy()])?;
        Ok(Writer(psql.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?))
    }

    /// Waits until a row that is committed from now on shows at each of `standbys`.
    pub async fn reaches(&mut self, primary: &Stock<'_>, standbys: &[&Stock<'_>]) -> Result<()> {
        let last = primary.sql(&["SELECT coalesce(max(id), 0) FROM counter"]).await?;
        for server in [primary].iter().chain(standbys) {
            server.until_sql(&format!("SELECT max(id) > {last} FROM counter"), "t").await?;
        }
        ensure!(self.0.try_wait()?.is_none(), "the writer got an error");
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
