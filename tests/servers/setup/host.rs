//! A host as a new user has it: its own network and name, and perhaps a server with a package's settings.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use plimsoll::playground::{Installation, ServerFlavor, copy_template};
use plimsoll_driver::{Signal, send};

use crate::support::environment::server_directory;
use crate::support::network::{Cable, Network};
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Flavor, Result, ensure, footprint, sql, wait};

pub const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Server options with which `init` and `join` need no restart on MariaDB.
pub const READY: &str = "log_bin=binlog\nbind-address=0.0.0.0";

/// MySQL's root has a password. MariaDB's logs in through the socket without one.
const ROOT_PASSWORD: &str = "it's \\ a pässword";

/// The network and the directory of some hosts. The first has the address 10.77.0.1, and so on.
pub struct Site {
    network: Network,
    root: tempfile::TempDir,
}

impl Site {
    pub async fn new(names: &[&str]) -> Result<Site> {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let network = Network::start(&names).await?;
        network.add_private_addresses().await?;
        Ok(Site { network, root: server_directory()? })
    }
}

/// Prints the end of each host's log if a test has failed.
pub fn with_logs(done: Result<()>, hosts: &[Host]) -> Result<()> {
    for host in hosts.iter().filter(|_| done.is_err()) {
        let log = host.log();
        let lines: Vec<&str> = log.lines().collect();
        eprintln!("--- {}\n{}", host.name, lines[lines.len().saturating_sub(40)..].join("\n"));
    }
    done
}

pub struct Host<'a> {
    pub name: &'static str,
    network: &'a Network,
    pub home: PathBuf,
    /// The installed `plimsoll`.
    pub binary: PathBuf,
    installation: Option<Installation>,
    server: Option<Child>,
    service: Option<Child>,
}

/// How a command ended.
#[derive(Debug)]
pub struct Outcome {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Outcome {
    pub fn succeeded(self) -> Result<Outcome> {
        ensure!(self.code == Some(0), "{}{}", self.out, self.err);
        Ok(self)
    }

    pub fn failed_with(self, expected: &str) -> Result<Outcome> {
        let refused = matches!(self.code, Some(1 | 2)) && self.err.contains(expected);
        ensure!(refused, "expected {expected:?}: {}{}", self.out, self.err);
        Ok(self)
    }
}

impl<'a> Host<'a> {
    pub fn new(name: &'static str, site: &'a Site) -> Result<Host<'a>> {
        let (network, home) = (&site.network, site.root.path().join(name));
        fs::create_dir_all(home.join("mysql/conf.d"))?;
        let binary = PLIMSOLL.into();
        Ok(Host { name, network, home, binary, installation: None, server: None, service: None })
    }

    /// Installs and starts a server. `includes`: its option file includes a directory, as Debian's does.
    pub async fn install(&mut self, flavor: Flavor, includes: bool) -> Result<()> {
        self.install_with(flavor, includes, "").await
    }

    /// The same, with `more` lines in the option file.
    pub async fn install_with(&mut self, flavor: Flavor, includes: bool, more: &str) -> Result<()> {
        let version = std::env::var("PLIMSOLL_TEST_VERSION").ok();
        self.install_version((flavor, version.as_deref()), includes, more).await
    }

    pub async fn install_version(
        &mut self,
        (flavor, version): (Flavor, Option<&str>),
        includes: bool,
        more: &str,
    ) -> Result<()> {
        let installed =
            if flavor == Flavor::Mysql { ServerFlavor::Mysql } else { ServerFlavor::Mariadb };
        let installation = Installation::find(installed, version)?;
        let directory = self.home.join("mysql");
        copy_template(&installation, &directory.join("data"))?;
        let small = footprint::arguments(flavor, &["segment ="]);
        let small = small.into_iter().filter(|word| *word != "--server-option");
        let prefix = if version == Some("5.7") { "loose-" } else { "" };
        let small = small.map(|option| format!("{prefix}{option}"));
        let lines: Vec<String> = installation.needs.iter().cloned().chain(small).collect();
        let (at, lines) = (directory.display(), lines.join("\n"));
        let mut options = format!(
            "[mysqld]\n{lines}\ndatadir={at}/data\ntmpdir={at}\nsocket={at}/socket\npid-file={at}/pid\n\
             bind-address=127.0.0.1\nskip-name-resolve\nperformance_schema=OFF\ninnodb_buffer_pool_size=64M"
        );
        if flavor == Flavor::Mariadb {
            options += "\ninnodb_log_file_size=64M";
        }
        options += &format!("\n{more}");
        if includes {
            options += &format!("\n!includedir {at}/conf.d/\n");
        }
        fs::write(directory.join("my.cnf"), options)?;
        self.installation = Some(installation);
        self.spawn_server()?;
        let no_password = OptsBuilder::default().socket(self.socket().to_str()).user(Some("root"));
        let mut root = wait::until("the server starts", STEP_TIMEOUT, async || {
            sql::open(no_password.clone()).await
        })
        .await?;
        if flavor == Flavor::Mysql {
            root.query_drop("ALTER USER root@localhost IDENTIFIED BY 'it''s \\\\ a pässword'")
                .await?;
        }
        Ok(root.disconnect().await?)
    }

    fn spawn_server(&mut self) -> Result<()> {
        let server = self.installation.as_ref().context("no server")?.server();
        let mut command = self.network.command(self.name)?;
        command.arg(server.get_program()).args(server.get_args());
        command.arg(format!("--defaults-file={}", self.home.join("mysql/my.cnf").display()));
        self.server = Some(self.spawn(command, "server.log")?);
        Ok(())
    }

    fn spawn(&self, mut command: Command, log: &str) -> Result<Child> {
        let log = File::options().create(true).append(true).open(self.home.join(log))?;
        Ok(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    pub async fn stop_server(&mut self, signal: Signal) -> Result<()> {
        stop(self.server.take(), signal).await.map(drop)
    }

    pub async fn start_server(&mut self) -> Result<()> {
        self.spawn_server()?;
        wait::until("the server starts", STEP_TIMEOUT, async || self.value("SELECT 1").await)
            .await
            .map(drop)
    }

    /// Kills a MariaDB server, and starts it on a new data directory.
    pub async fn lose_data_directory(&mut self) -> Result<()> {
        self.stop_server(Signal::Kill).await?;
        let data = self.home.join("mysql/data");
        fs::remove_dir_all(&data)?;
        copy_template(self.installation.as_ref().context("no server")?, &data)?;
        self.start_server().await
    }

    pub fn socket(&self) -> PathBuf {
        self.home.join("mysql/socket")
    }

    fn root_password(&self) -> Option<&'static str> {
        let is_mysql =
            self.installation.as_ref().is_some_and(|one| one.flavor == ServerFlavor::Mysql);
        is_mysql.then_some(ROOT_PASSWORD)
    }

    pub async fn root(&self) -> Result<Conn> {
        let options = OptsBuilder::default().socket(self.socket().to_str()).user(Some("root"));
        sql::open(options.pass(self.root_password())).await
    }

    /// Runs statements as root, and returns the first value of the first one's result.
    pub async fn value(&self, statements: &str) -> Result<String> {
        let mut root = self.root().await?;
        let value: Option<String> =
            root.query_first(statements).await.context(statements.to_owned())?;
        root.disconnect().await?;
        Ok(value.unwrap_or_default())
    }

    pub fn config(&self) -> PathBuf {
        self.home.join("etc/plimsoll.toml")
    }

    /// `line` starts with `plimsoll`. The environment stands in for the standard paths.
    pub fn command(&self, line: &str) -> Result<Command> {
        let line = without_shell(line);
        let arguments = line.strip_prefix("plimsoll ").context(line.clone())?.split_whitespace();
        let mut command = self.network.command(self.name)?;
        command.arg(&self.binary).args(arguments).current_dir(&self.home);
        command.env("PLIMSOLL_CONFIG", self.config()).env("MYSQL_UNIX_PORT", self.socket());
        command.envs(self.root_password().map(|password| ("PLIMSOLL_PASSWORD", password)));
        Ok(command)
    }

    /// Makes `command` run on this host.
    pub fn wrap(&self, command: &Command) -> Result<Command> {
        let mut wrapped = self.network.command(self.name)?;
        wrapped.arg(command.get_program()).args(command.get_args());
        Ok(wrapped)
    }

    /// Runs statements with the stock client on this host, as the account `remote`.
    pub async fn as_remote(
        &self,
        (address, port): (&str, u16),
        statements: &str,
    ) -> Result<Outcome> {
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "-uremote", "-premote", "-N", "-h", address]);
        client.args(["-P", &port.to_string(), "-e", statements]);
        outcome(self.wrap(&client)?).await
    }

    /// Where the test itself reaches this host.
    pub fn address_for_tests(&self) -> Result<std::net::Ipv4Addr> {
        self.network.address_of(self.name)
    }

    pub async fn run(&self, line: &str) -> Result<Outcome> {
        outcome(self.command(line)?).await
    }

    /// Runs `init` or `join`, with a restart of the server if it asks for one.
    pub async fn set_up(&mut self, line: &str) -> Result<()> {
        let mut done = self.run(line).await?;
        if done.code != Some(0) && done.err.contains("PLM142") {
            self.stop_server(Signal::Terminate).await?;
            self.start_server().await?;
            done = self.run(line).await?;
        }
        done.succeeded().map(drop)
    }

    /// Starts a `plimsoll leave`, and returns when that waits for the service to be stopped.
    pub async fn start_leaving(&self, command: Command) -> Result<Leaving> {
        let log = self.home.join("leave.log");
        let mut leaving = Leaving { process: self.spawn(command, "leave.log")?, log };
        let waits = wait::until("leave waits for the service", STEP_TIMEOUT, async || {
            let said = fs::read_to_string(&leaving.log)?;
            let waits = said.contains("Stop `plimsoll up`");
            ensure!(waits || leaving.process.try_wait()?.is_some(), "{said}");
            Ok(waits)
        });
        ensure!(waits.await?, "{}", fs::read_to_string(&leaving.log)?);
        Ok(leaving)
    }

    pub fn set_cable(&self, cable: Cable) {
        self.network.set_cables(self.name, cable);
    }

    /// What `systemctl start plimsoll` runs.
    pub fn start_service(&mut self) -> Result<()> {
        let unit = include_str!("../../../ops/systemd/plimsoll.service");
        let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/"));
        let line = start.context("no ExecStart")?.replace("/etc/plimsoll/", "etc/");
        self.service = Some(self.spawn(self.command(&line)?, "plimsoll.log")?);
        Ok(())
    }

    pub fn signal_service(&self, signal: Signal) -> Result<()> {
        send(self.service.as_ref().context("not started")?.id(), signal)
    }

    pub async fn stop_service(&mut self) -> Result<()> {
        ensure!(stop(self.service.take(), Signal::Terminate).await?, "up failed to stop");
        Ok(())
    }

    /// Kills everything, and nobody else is told.
    pub async fn power_off(&mut self) -> Result<()> {
        self.set_cable(Cable::Cut);
        kill_roles(self.service.as_ref().context("not started")?)?;
        for process in [self.service.take(), self.server.take()].into_iter().flatten() {
            stop(Some(process), Signal::Kill).await?;
        }
        Ok(())
    }

    pub async fn power_on(&mut self) -> Result<()> {
        self.set_cable(Cable::Whole);
        self.start_service()?;
        if self.installation.is_some() { self.start_server().await } else { Ok(()) }
    }

    /// After `power_off`: the host is back on the network, with empty disks.
    pub fn wipe(&mut self) -> Result<()> {
        self.set_cable(Cable::Whole);
        fs::remove_dir_all(&self.home)?;
        Ok(fs::create_dir_all(self.home.join("mysql/conf.d"))?)
    }

    /// As if Plimsoll's service were disabled.
    pub async fn power_on_server(&mut self) -> Result<()> {
        self.set_cable(Cable::Whole);
        self.start_server().await
    }

    /// Waits until the service has logged this.
    pub async fn logs(&self, words: &str) -> Result<()> {
        wait::until(words, STEP_TIMEOUT, async || {
            ensure!(self.log().contains(words), "not logged");
            Ok(())
        })
        .await
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.home.join("plimsoll.log")).unwrap_or_default()
    }
}

/// A line from `plimsoll invite` without its redirection. The PostgreSQL procedures run that in a shell.
pub fn without_shell(line: &str) -> String {
    line.replace("<<<", "--invitation")
}

/// Stops `plimsoll up`, which would restart them, and kills its children.
pub fn kill_roles(up: &Child) -> Result<()> {
    let up = up.id();
    send(up, Signal::Stop)?;
    let roles = fs::read_to_string(format!("/proc/{up}/task/{up}/children"))?;
    roles.split_whitespace().try_for_each(|role| send(role.parse()?, Signal::Kill))
}

/// A running `plimsoll leave`.
pub struct Leaving {
    process: Child,
    log: PathBuf,
}

impl Leaving {
    pub async fn finish(mut self) -> Result<()> {
        let ended = wait::until("leave ends", STEP_TIMEOUT, async || {
            self.process.try_wait()?.context("it runs")
        });
        ensure!(ended.await?.success(), "{}", fs::read_to_string(&self.log)?);
        Ok(())
    }
}

pub async fn outcome(mut command: Command) -> Result<Outcome> {
    command.stdin(Stdio::null());
    let done = tokio::process::Command::from(command).kill_on_drop(true).output().await?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(Outcome { code: done.status.code(), out: text(&done.stdout), err: text(&done.stderr) })
}

/// Whether the process exited with 0.
async fn stop(child: Option<Child>, signal: Signal) -> Result<bool> {
    let mut child = child.context("not running")?;
    send(child.id(), signal)?;
    let exited = wait::until("the process exits", STEP_TIMEOUT, async || {
        child.try_wait()?.context("it runs")
    });
    Ok(exited.await?.success())
}

impl Drop for Host<'_> {
    fn drop(&mut self) {
        // The roles stop by themselves when `up` is gone.
        for mut child in [self.server.take(), self.service.take()].into_iter().flatten() {
            drop(child.kill());
            drop(child.wait());
        }
    }
}
