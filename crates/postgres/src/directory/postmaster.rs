//! Starts, stops and signals the server.

use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::config::OPTIONS;
use super::control::LIMITS;
use super::files::{ignore_missing, open_output};
use super::programs::{last_lines, read_end};
use super::server_log::{OUTPUT, STDERR};
use super::{DataDirectory, failed, pid_file};
use crate::error::{Error, Kind};

/// The timeout for a shutdown, including its checkpoint.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);
/// The time that a service manager gets to pass the signal on.
const STOP_BEGINS: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);
/// The server's environment when it last ran, in the agent's `data_dir`.
const ENVIRONMENT: &str = "postgres-environment";
/// Environment variables that apply to only one start of the server.
const NOT_KEPT: [&[u8]; 2] = [b"PG_GRANDPARENT_PID", b"NOTIFY_SOCKET"];

/// The options in a `postmaster.opts`. A relative `-D` is left out: it was relative to another working directory.
fn start_options(text: &str) -> Option<String> {
    let options = &text[text.find(" \"")?..];
    let relative = options.split_once(" \"-D\" \"").filter(|(_, path)| !path.starts_with('/'));
    let kept = match relative {
        Some((before, path)) => format!("{before}{}", path.split_once('"')?.1),
        None => options.to_owned(),
    };
    Some(kept.trim().to_owned()).filter(|kept| !kept.is_empty())
}

impl DataDirectory {
    /// The environment of the running server, as `/proc` has it.
    fn environment(&self) -> Option<Vec<u8>> {
        let pid = self.postmaster().filter(|_| self.is_running())?;
        fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero()))
            .ok()
            .filter(|all| !all.is_empty())
    }

    /// As [`DataDirectory::command`], with the server's own environment, which its `archive_command` may need. Not for
    /// an agent that is root: `setpriv` would get that environment too.
    pub(super) fn server_command(&self, name: &str) -> Result<Command, Error> {
        let mut command = self.command(name, self.major())?;
        let environment = self.environment().or_else(|| fs::read(self.work.join(ENVIRONMENT)).ok());
        let environment = environment.filter(|_| !rustix::process::geteuid().is_root());
        for variable in environment.iter().flat_map(|all| all.split(|byte| *byte == 0)) {
            let mut parts = variable.splitn(2, |byte| *byte == b'=');
            if let Some((name, value)) = parts.next().zip(parts.next())
                && !name.is_empty()
                && !NOT_KEPT.contains(&name)
            {
                command.env(OsStr::from_bytes(name), OsStr::from_bytes(value));
            }
        }
        Ok(command)
    }

    /// Saves the running server's environment for its next start, and where it logs. A full disk is no reason to fail.
    pub fn remember_process(&self) {
        let Some((pid, environment)) = self.postmaster().zip(self.environment()) else { return };
        let save = || {
            let (path, link) = (self.work.join(ENVIRONMENT), self.work.join(STDERR));
            if fs::read(&path).ok().as_ref() != Some(&environment) {
                let mut options = OpenOptions::new();
                options.write(true).create(true).truncate(true).mode(0o600);
                options.open(path)?.write_all(&environment)?;
            }
            ignore_missing(fs::remove_file(&link))?;
            let log = fs::read_link(format!("/proc/{}/fd/2", pid.as_raw_nonzero()))?;
            if log.is_file() { symlink(log, link) } else { Ok(()) }
        };
        if let Err(error) = save() {
            tracing::info!(%error, "cannot save the server's environment for its next start");
        }
    }

    fn postmaster(&self) -> Option<Pid> {
        pid_file::read(self.path())
    }

    /// Whether a postmaster runs in the directory.
    pub fn is_running(&self) -> bool {
        let Some(pid) = self.postmaster() else { return false };
        // After a crash, the number can belong to a zombie or to another program.
        match fs::read_link(format!("/proc/{}/cwd", pid.as_raw_nonzero())) {
            Ok(directory) => fs::canonicalize(self.path()).is_ok_and(|ours| ours == directory),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
            Err(_) => test_kill_process(pid).is_ok(),
        }
    }

    /// Invalidates the ID in `postmaster.pid` if one of Plimsoll's processes [has it](pid_file). The other lines stay,
    /// because they protect against a crashed server's backends.
    fn disown_pid_file(&self) -> Result<(), Error> {
        let name = |pid: Pid| fs::read_link(format!("/proc/{}/exe", pid.as_raw_nonzero())).ok();
        let Some(program) = self.postmaster().and_then(name) else { return Ok(()) };
        if program == std::env::current_exe()? || program.ends_with("etcd") {
            let path = self.path().join("postmaster.pid");
            let text = fs::read_to_string(&path).map_err(failed("read", &path))?;
            let rest = text.split_once('\n').unwrap_or_default().1;
            self.write("postmaster.pid", format!("{}\n{rest}", i32::MAX).as_bytes())?;
        }
        Ok(())
    }

    /// Whether the server has begun to shut down.
    pub fn is_stopping(&self) -> bool {
        self.has_status("stopping")
    }

    /// Whether the postmaster runs, has once accepted logins, and is not shutting down. If it refuses them now, it is
    /// recovering from the crash of another process.
    pub fn has_started(&self) -> bool {
        self.is_running() && self.has_status("ready")
    }

    fn has_status(&self, wanted: &str) -> bool {
        let text = fs::read_to_string(self.path().join("postmaster.pid")).unwrap_or_default();
        text.lines().nth(7).is_some_and(|status| status.trim() == wanted)
    }

    /// Whether the process works in the directory, as all of the server's do. `None` if that cannot be seen.
    pub fn has_process(&self, pid: i32) -> Option<bool> {
        let identity =
            |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
        Some(identity(format!("/proc/{pid}/cwd").as_ref())? == identity(self.path())?)
    }

    /// Does what `pg_terminate_backend` does, for a server that accepts no more connections.
    pub fn terminate(&self, pid: i32) {
        if let Some(process) = Pid::from_raw(pid).filter(|_| self.has_process(pid) == Some(true)) {
            // It may have ended just now.
            let _ = kill_process(process, Signal::TERM);
        }
    }

    /// Asks for an immediate shutdown. After the shutdown checkpoint, the next start still needs no recovery.
    pub fn quit(&self) {
        if let Some(postmaster) = self.postmaster().filter(|_| self.is_running()) {
            // It may have ended just now.
            let _ = kill_process(postmaster, Signal::QUIT);
        }
    }

    /// Ends WAL senders: with `own` those of the agents' role, and with `logical` all whose process title shows no
    /// physical streaming.
    pub fn terminate_senders(&self, own: bool, logical: bool) {
        let agents = format!(" walsender {} ", self.config.connection.user);
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let Ok(pid) = entry.file_name().to_string_lossy().parse() else { continue };
            let title = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let title = String::from_utf8_lossy(&title);
            let is_logical = title.contains(" walsender ") && !title.contains(" streaming ");
            if own && title.contains(&agents) || logical && is_logical {
                self.terminate(pid);
            }
        }
    }

    async fn hook(&self, name: &'static str, command: &str) -> Result<(), Error> {
        let environment = vec![("PGDATA", self.path().to_string_lossy().into_owned())];
        match plimsoll_node::hook::run(name, command.to_owned(), environment).await {
            true => Ok(()),
            false => Err(Error::new(
                Kind::Program,
                format!("agent.postgres_server.{name} failed; its output is in the agent's log"),
            )),
        }
    }

    /// Stops the server in fast mode. That ends waiting COMMITs without reporting success.
    pub async fn stop(&self) -> Result<(), Error> {
        if !self.is_running() {
            return Ok(());
        }
        self.remember_process();
        let mut signalled = match &self.config.stop_command {
            Some(command) => self.hook("stop_command", command).await,
            None => self.signal_stop().await,
        };
        let (began, mut by_command) = (Instant::now(), self.config.stop_command.is_some());
        while self.is_running() {
            signalled.clone()?;
            // `systemctl stop` succeeds without effect on a server that was started outside its unit.
            if by_command && began.elapsed() > STOP_BEGINS && !self.is_stopping() {
                tracing::info!("stop_command has had no effect; stopping the server with pg_ctl");
                (signalled, by_command) = (self.signal_stop().await, false);
                continue;
            }
            if began.elapsed() > STOP_TIMEOUT {
                return Err(Error::new(
                    Kind::Program,
                    format!("the server has not stopped within {} s", STOP_TIMEOUT.as_secs()),
                ));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn signal_stop(&self) -> Result<(), Error> {
        let arguments = [
            "stop".as_ref(),
            "-W".as_ref(),
            "-mfast".as_ref(),
            "-D".as_ref(),
            self.path().as_os_str(),
        ];
        self.output("pg_ctl", self.major(), &arguments).await.map(drop)
    }

    /// The value that `name` would have if the server started now, with the options of its last start.
    pub async fn configured(&self, name: &str) -> Option<String> {
        self.read_setting(name).await.ok()
    }

    /// Whether its COMMITs would wait for the agent if it started as a primary now.
    pub async fn commits_would_wait(&self) -> bool {
        self.configured("synchronous_standby_names").await.as_deref() == Some(crate::NAME)
            && !matches!(
                self.configured("synchronous_commit").await.as_deref(),
                Some("off" | "local")
            )
    }

    /// As [`DataDirectory::configured`]. Fails with the server's message if its configuration has an error.
    pub async fn read_setting(&self, name: &str) -> Result<String, Error> {
        let options =
            self.read_own(OPTIONS).and_then(|text| start_options(&text)).unwrap_or_default();
        let mut command = self.command("postgres", self.major())?;
        command.args(["-C", name]).args(
            options
                .strip_prefix('"')
                .and_then(|rest| rest.strip_suffix('"'))
                .into_iter()
                .flat_map(|words| words.split("\" \"")),
        );
        let output = command.env("PGDATA", self.path()).output().await?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
            false => {
                Err(Error::new(Kind::Program, last_lines(&String::from_utf8_lossy(&output.stderr))))
            }
        }
    }

    /// Has a server that accepts no logins reload its configuration.
    pub async fn reload(&self) -> Result<(), Error> {
        let arguments = ["reload".as_ref(), "-D".as_ref(), self.path().as_os_str()];
        self.output("pg_ctl", self.major(), &arguments).await.map(drop)
    }

    /// Promotes a standby that accepts no logins, and returns when it is a primary.
    pub async fn promote(&self) -> Result<(), Error> {
        let arguments =
            ["promote".as_ref(), "-t600".as_ref(), "-D".as_ref(), self.path().as_os_str()];
        self.output("pg_ctl", self.major(), &arguments).await.map(drop)
    }

    /// Runs a checkpoint on the stopped server's own timeline, in single-user mode, which accepts no clients.
    pub async fn checkpoint_alone(&self) -> Result<(), Error> {
        let options = self.read_own(OPTIONS).unwrap_or_default();
        let config_file = options
            .split('"')
            .find_map(|word| word.split_once("config_file=").or(word.split_once("config-file=")));
        let config_file = config_file.map(|(_, path)| format!("--config_file={path}"));
        let mut arguments = vec!["--single".as_ref(), "-D".as_ref(), self.path().as_os_str()];
        arguments.extend(config_file.iter().map(OsStr::new));
        arguments.push("template1".as_ref());
        self.set_standby_signal(false)?;
        let ran = self.output("postgres", self.major(), &arguments).await;
        self.set_standby_signal(true).and(ran.map(drop))
    }

    /// Starts the server with the options and the environment of its last start. It may still be recovering on return.
    pub async fn start(&self) -> Result<(), Error> {
        if self.is_running() {
            return Ok(());
        }
        self.set_temporarily(&[])?;
        if self.has_standby_signal() {
            self.set_temporarily(&self.lowered_limits().await?)?;
        }
        self.disown_pid_file()?;
        let started = self.launch().await;
        // A postmaster reads its configuration first. A `start_command` that returns earlier leaves this to the next
        // login.
        if started.is_err() || self.is_running() {
            self.set_temporarily(&[])?;
        }
        let Err(error) = started else { return Ok(()) };
        let why = match self.exit_reason().await {
            Some(reason) if self.config.start_command.is_some() => {
                format!("{error}. It last logged {reason}")
            }
            reason => reason.unwrap_or(error.text),
        };
        Err(Error::new(Kind::Program, format!("the server does not start: {why}")))
    }

    /// The limits that are configured lower than the WAL needs, with the needed values. A standby would exit with
    /// those.
    async fn lowered_limits(&self) -> Result<Vec<(&'static str, i64)>, Error> {
        let mut lowered = Vec::new();
        for ((name, _), needed) in LIMITS.into_iter().zip(self.control().await?.limits) {
            let configured =
                self.configured(name).await.and_then(|value| value.parse::<i64>().ok());
            if let Some(configured) = configured.filter(|configured| *configured < needed) {
                tracing::info!(
                    name,
                    configured,
                    needed,
                    "starting with the primary's higher limit; a restart stays pending"
                );
                lowered.push((name, needed));
            }
        }
        Ok(lowered)
    }

    async fn launch(&self) -> Result<(), Error> {
        if let Some(command) = &self.config.start_command {
            return self.hook("start_command", command).await;
        }
        let path = self.work.join(OUTPUT);
        let log = open_output(&path)?;
        let mut command = self.server_command("pg_ctl")?;
        // With -D, postmaster.opts would grow by one more -D at every start.
        command.args(["start", "-s", "-w", "-t2"]).env("PGDATA", self.path());
        if let Some(options) = self.read_own(OPTIONS).and_then(|text| start_options(&text)) {
            command.arg("-o").arg(options);
        } else {
            command.arg("-D").arg(self.path());
        }
        command.stdout(log.try_clone().map_err(failed("open", &path))?).stderr(log);
        let status =
            command.status().await.map_err(failed("run", &self.program("pg_ctl", self.major())))?;
        if status.success() || self.is_running() {
            return Ok(());
        }
        Err(Error::new(Kind::Program, last_lines(&read_end(&path))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_relative_data_directory_is_left_out_of_the_next_start() {
        for (text, expected) in [
            (r#"/bin/postgres "-D" "/srv/a b" "-p" "1""#, Some(r#""-D" "/srv/a b" "-p" "1""#)),
            (r#"/bin/postgres "-D" "data" "-p" "1""#, Some(r#""-p" "1""#)),
            (r#"/bin/postgres "-D" "./data""#, None),
            ("/bin/postgres", None),
        ] {
            assert_eq!(start_options(&format!("{text}\n")).as_deref(), expected);
        }
    }
}
