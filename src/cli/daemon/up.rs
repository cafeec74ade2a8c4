//! `plimsoll up`: runs each role of a configuration file as a child process.
//!
//! Separate processes keep one role's failure away from the others: COMMITs wait while the source's agent
//! is down, but not for a coordinator or router. A child never outlives `up` for longer than it takes to stop.

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::config::{Config, ConfigFile, StoreConfig};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{error, info, warn};

use super::role;
use crate::agent::SeedOptions;
use crate::cli::inspect::seed_progress;
use crate::client::api::CoordinatorAddress;
use crate::client::discovery::dashboard;
use crate::explain::{Code, Coded};
use crate::terminal::default_config;
use crate::terminal::logging::start_log;
use crate::terminal::output::{note, say};

/// As `RestartSec` in the systemd units.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// The source's agent may hand over, and then ship until its server has shut down. With the other two, this
/// fits into `TimeoutStopSec` of the systemd unit.
const AGENT_STOP: Duration = Duration::from_secs(85);
const OTHER_STOP: Duration = Duration::from_secs(15);

struct Role {
    name: &'static str,
    listen: String,
    stop_timeout: Duration,
    manages_etcd: bool,
    process: Process,
}

enum Process {
    Running(Child),
    StartsAt(Instant),
}

/// How each role is started.
struct Launcher {
    /// Looked up once: after an upgrade, /proc names the deleted file.
    program: PathBuf,
    config: PathBuf,
    log_json: bool,
    run_as: Option<Account>,
}

#[derive(Clone)]
struct Account {
    user: u32,
    group: u32,
    /// As under systemd. A PostgreSQL server that the agent starts may need one to read its TLS key.
    other_groups: Vec<u32>,
}

pub(crate) fn run(args: role::Args) -> anyhow::Result<ExitCode> {
    let file = default_config::or(args.config)?;
    let config = Config::load(&file)?;
    role::avoid_postmaster_id(&config)?;
    let roles = roles(&config);
    check_not_running(&roles, &file)?;
    start_log(args.log_json)?;
    if let Some(coordinator) = &config.coordinator {
        say(format!("Dashboard: {}", dashboard(coordinator)))?;
    }
    if !args.log_json {
        show_seeding(&config);
    }
    let launcher = Launcher {
        program: std::env::current_exe().context("cannot find the plimsoll binary")?,
        config: std::path::absolute(file)?,
        log_json: args.log_json,
        run_as: data_owner(&config),
    };
    // One thread: the children are signaled when the thread that started them ends.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")?.block_on(supervise(roles, &launcher))?;
    Ok(ExitCode::SUCCESS)
}

/// Follows the seeding that `join` has requested, or a PostgreSQL replica's first copy, in the background.
fn show_seeding(config: &Config) {
    let seeds = config.agent.as_ref().filter(|agent| {
        SeedOptions::are_pending(&agent.data_dir)
            || agent.postgres().is_some() && !agent.log_dir().exists()
    });
    let Some(name) = seeds.map(|agent| agent.name.to_string()) else { return };
    let coordinator = CoordinatorAddress::of(&config.path);
    std::thread::spawn(move || {
        // The agent logs a failure itself.
        if seed_progress::follow(&coordinator, &name).is_ok() {
            note(format!("{name} is seeded and replicating"));
        }
    });
}

/// In the order of stopping. The router's COMMITs need the agent, whose last report needs the coordinator.
fn roles(config: &Config) -> Vec<Role> {
    let roles = [
        ("router", config.router.as_ref().map(|role| &role.listen), OTHER_STOP),
        ("agent", config.agent.as_ref().map(|role| &role.listen), AGENT_STOP),
        ("coordinator", config.coordinator.as_ref().map(|role| &role.listen), OTHER_STOP),
    ];
    let role = |(name, listen, stop_timeout): (_, Option<&String>, _)| {
        let process = Process::StartsAt(Instant::now());
        let manages_etcd =
            name == "coordinator" && config.coordinator.as_ref()?.managed_etcd.is_some();
        Some(Role { name, listen: listen?.clone(), stop_timeout, manages_etcd, process })
    };
    roles.into_iter().filter_map(role).collect()
}

/// Fails only if no role could start: a taken port must not keep the agent from running.
fn check_not_running(roles: &[Role], file: &Path) -> Result<(), Coded> {
    let Some(first) = roles.first() else {
        let text = format!("{} has no [agent], [coordinator] or [router]", file.display());
        return Err(Coded::new(Code::CONFIG_NO_TABLE, text));
    };
    let in_use = |role: &Role| {
        TcpListener::bind(&role.listen)
            .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse)
    };
    if roles.iter().all(in_use) {
        let text = format!("{} is in use: Plimsoll is probably running here already", first.listen);
        return Err(Coded::new(Code::SETUP_HOST, text));
    }
    Ok(())
}

/// Started by root, the roles run as the data directory's owner. Root's files there would lock the service out.
fn data_owner(config: &Config) -> Option<Account> {
    let store = config.coordinator.as_ref().and_then(|role| match &role.store {
        StoreConfig::Folder(directory) => Some(directory),
        StoreConfig::Etcd(_) => None,
    });
    let of_router = config.router.as_ref().and_then(|router| router.data_dir.as_ref());
    let found = config
        .agent
        .as_ref()
        .map(|agent| &agent.data_dir)
        .or(store)
        .or(of_router)?
        .metadata()
        .ok()?;
    (rustix::process::geteuid().is_root() && found.uid() != 0).then(|| Account {
        user: found.uid(),
        group: found.gid(),
        other_groups: groups_of(found.uid()),
    })
}

/// None for a user without a name.
fn groups_of(user: u32) -> Vec<u32> {
    let output = std::process::Command::new("id").args(["-G", &user.to_string()]).output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    text.unwrap_or_default().split_whitespace().filter_map(|group| group.parse().ok()).collect()
}

async fn supervise(mut roles: Vec<Role>, launcher: &Launcher) -> anyhow::Result<()> {
    let listen = |kind| signal(kind).context("cannot listen for signals");
    let (mut interrupt, mut terminate) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let (mut hangup, mut child_exited) =
        (listen(SignalKind::hangup())?, listen(SignalKind::child())?);
    let mut marker = ConfigFile::read(&launcher.config)?.managed_etcd_marker();
    marker.take_if(|_| roles.iter().any(|role| role.manages_etcd));
    loop {
        let next_start =
            roles.iter_mut().rev().filter_map(|role| role.keep_running(launcher)).min();
        tokio::select! {
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
            _ = hangup.recv() => reload(&mut roles, &launcher.config).await,
            () = created(&mut marker), if marker.is_some() => reload(&mut roles, &launcher.config).await,
            _ = child_exited.recv() => {}
            () = sleep_until(next_start.unwrap_or_else(Instant::now)), if next_start.is_some() => {}
        }
    }
    for role in &mut roles {
        role.stop().await;
    }
    Ok(())
}

/// Returns once, when `plimsoll coordinator enable --all` has created the file. An agent may be unable to signal `up`.
async fn created(marker: &mut Option<PathBuf>) {
    while marker.take_if(|path| path.exists()).is_none() {
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

/// Applies what `plimsoll join --router` or `plimsoll coordinator enable` has added to the file. The roles themselves
/// report a file that cannot be used.
async fn reload(running: &mut Vec<Role>, file: &Path) {
    running.iter().for_each(|role| role.send(Signal::HUP));
    let Ok(config) = Config::load(file) else { return };
    for new in roles(&config) {
        match running.iter_mut().find(|old| old.name == new.name) {
            Some(old)
                if new.manages_etcd && !old.manages_etcd
                    || new.name == "router" && new.listen != old.listen =>
            {
                old.stop().await;
                *old = new;
            }
            Some(_) => {}
            None if new.name == "router" => running.insert(0, new),
            None if new.manages_etcd => running.push(new),
            None => {}
        }
    }
}

impl Role {
    /// Starts the process if that is due. Returns when to try again, if it is not running.
    fn keep_running(&mut self, launcher: &Launcher) -> Option<Instant> {
        let reason = match &mut self.process {
            Process::Running(child) => child.try_wait().ok()??.to_string(),
            Process::StartsAt(at) if *at > Instant::now() => return Some(*at),
            Process::StartsAt(_) => match launcher.start(self.name) {
                Ok(child) => {
                    info!(role = self.name, pid = child.id(), "started");
                    self.process = Process::Running(child);
                    return None;
                }
                Err(error) => format!("cannot run {}: {error}", launcher.program.display()),
            },
        };
        warn!(code = %Code::ROLE_EXITED, role = self.name, reason, "a role has exited and is restarted");
        let at = Instant::now() + RESTART_PAUSE;
        self.process = Process::StartsAt(at);
        Some(at)
    }

    fn send(&self, signal: Signal) {
        if let Process::Running(child) = &self.process
            && let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?))
        {
            // It may have exited just now.
            let _ = kill_process(pid, signal);
        }
    }

    async fn stop(&mut self) {
        self.send(Signal::TERM);
        let Process::Running(child) = &mut self.process else { return };
        if timeout(self.stop_timeout, child.wait()).await.is_err() {
            error!(code = %Code::ROLE_EXITED, role = self.name, "a role did not stop in time and is killed");
            drop(child.kill().await);
        }
        info!(role = self.name, "stopped");
    }
}

impl Launcher {
    #[allow(unsafe_code)]
    fn start(&self, role: &str) -> std::io::Result<Child> {
        let mut command = Command::new(&self.program);
        command
            .arg(role)
            .arg("--config")
            .arg(&self.config)
            .args(self.log_json.then_some("--log-json"));
        // The child has its own process group, so Ctrl-C reaches it only through `up`, in the stopping order.
        command.stdin(Stdio::null()).process_group(0);
        let run_as = self.run_as.clone();
        if run_as.is_some() {
            // libpq would fail on root's ~/.postgresql.
            command.env_remove("HOME");
        }
        let prepare = move || {
            if let Some(Account { user, group, other_groups }) = &run_as {
                // SAFETY: they take plain numbers, and a list with its length.
                let failed = unsafe {
                    libc::setgroups(other_groups.len(), other_groups.as_ptr()) != 0
                        || libc::setgid(*group) != 0
                        || libc::setuid(*user) != 0
                };
                if failed {
                    return Err(std::io::Error::last_os_error());
                }
            }
            // SAFETY: takes plain numbers. A SIGHUP must not end the role before it has its handler.
            unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
            Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?)
        };
        // SAFETY: between fork and exec, `prepare` makes only system calls; it neither allocates nor locks.
        unsafe { command.pre_exec(prepare) };
        command.spawn()
    }
}
