//! Finds and signals the processes of a data directory. An agent's `pg_ctl` starts servers that are not our children.

use std::path::Path;

use procfs::process::{Process, Stat, all_processes};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process, waitid, waitpid,
};

fn process(pid: u32) -> Option<Process> {
    Process::new(i32::try_from(pid).ok()?).ok()
}

fn stat(pid: u32) -> Option<Stat> {
    process(pid)?.stat().ok()
}

fn pids() -> impl Iterator<Item = u32> {
    all_processes().into_iter().flatten().flatten().map(|process| process.pid.cast_unsigned())
}

fn as_pid(pid: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(pid).ok()?)
}

/// Whether `pid` is a live PostgreSQL program that works on `data`. After a crash, the number in `postmaster.pid` can
/// belong to another process.
pub fn works_on(pid: u32, data: &Path) -> bool {
    const PROGRAMS: [&str; 4] = ["postgres", "pg_ctl", "pg_rewind", "pg_basebackup"];
    let is_program =
        |process: &Process| process.stat().is_ok_and(|stat| PROGRAMS.contains(&&*stat.comm));
    let Some(process) = process(pid).filter(is_program) else { return false };
    // A backend overwrites its arguments.
    process
        .cmdline()
        .unwrap_or_default()
        .iter()
        .any(|argument| data.as_os_str() == argument.as_str())
        || process.cwd().is_ok_and(|its| data.canonicalize().is_ok_and(|ours| ours == its))
}

/// Sends a signal to a process and its children.
pub fn signal_with_children(pid: u32, signal: Signal) {
    // Stopped, a postmaster starts no more backends.
    send(pid, Signal::STOP);
    for child in
        pids().filter(|child| stat(*child).is_some_and(|stat| stat.ppid.cast_unsigned() == pid))
    {
        send(child, signal);
    }
    send(pid, signal);
}

/// Sends a signal to a process, unless it has exited.
pub fn send(pid: u32, signal: Signal) {
    if let Some(pid) = as_pid(pid) {
        let _ = kill_process(pid, signal);
    }
}

/// Kills the PostgreSQL programs that work on `data`. Returns whether there were any.
pub fn kill_all(data: &Path) -> bool {
    let found: Vec<u32> = pids().filter(|pid| works_on(*pid, data)).collect();
    for pid in &found {
        signal_with_children(*pid, Signal::KILL);
    }
    !found.is_empty()
}

/// The servers and backends that this process has inherited, and that have `exited` or still run.
///
/// It reads no other process's `stat`, which for thousands of backends would take as long as a failover.
pub fn orphans(exited: bool) -> Vec<u32> {
    let session = |pid| stat(pid).map(|stat| stat.session);
    let own = session(std::process::id());
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let is_child = |pid: &u32| {
        let status = as_pid(*pid).and_then(|pid| waitid(WaitId::Pid(pid), peek).ok());
        status.is_some_and(|status| status.is_some() == exited)
    };
    // Our own children stay in our session, and have their own threads that wait for them.
    pids()
        .filter(is_child)
        .filter(|pid| session(*pid).is_some_and(|its| Some(its) != own))
        .collect()
}

/// PostgreSQL does not start while a zombie has the number in `postmaster.pid`.
pub fn reap_orphans() {
    for pid in orphans(true).into_iter().filter_map(as_pid) {
        let _ = waitpid(Some(pid), WaitOptions::NOHANG);
    }
}
