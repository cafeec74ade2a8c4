//! Signals to child processes.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail, ensure};

/// What can be sent to a process.
#[allow(missing_docs)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    Kill,
    Stop,
    Continue,
    Terminate,
    Hangup,
    Interrupt,
    Quit,
}

/// Has the playground end in order when the test's thread is gone: a run of tests that was killed
/// leaves nothing.
#[allow(unsafe_code)]
pub fn end_with_this_thread(command: &mut Command) {
    let ask = || {
        // SAFETY: prctl with these arguments takes plain numbers only.
        match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) } {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        }
    };
    // SAFETY: between fork and exec `ask` makes one system call; it neither allocates nor locks.
    unsafe { command.pre_exec(ask) };
}

/// Starts the child in a session of its own. Linux shares processors equally between sessions (autogroup
/// scheduling), so a busy cluster does not starve another one, or another one's low-priority threads.
#[allow(unsafe_code)]
pub(crate) fn in_own_session(command: &mut Command) {
    // SAFETY: setsid is one system call without arguments; it neither allocates nor locks.
    let ask = || match unsafe { libc::setsid() } {
        -1 => Err(std::io::Error::last_os_error()),
        _ => Ok(()),
    };
    // SAFETY: `ask` is safe between fork and exec, as said above.
    unsafe { command.pre_exec(ask) };
}

/// Whether a process of this pid is there, as a zombie too.
pub fn exists(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// Whether a SIGSTOP has taken effect, or the process has ended. The signal reaches one thread, and the others
/// run on until that one is scheduled and stops them all.
pub(crate) fn has_stopped(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let states: Vec<String> = threads
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok())
        .collect();
    states.iter().any(|stat| stat.contains(") T "))
        || states.iter().all(|stat| stat.contains(") Z "))
}

/// The processes whose parent is `pid`.
pub fn children(pid: u32) -> Vec<u32> {
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let child = |entry: std::fs::DirEntry| {
        let own = entry.file_name().to_str()?.parse().ok()?;
        let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        let parent: u32 = stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?;
        (parent == pid).then_some(own)
    };
    all.filter_map(child).collect()
}

/// Sends a signal to a PostgreSQL server. A kill, stop or continue reaches all its processes, and
/// [`Signal::Terminate`] asks for a fast shutdown, which does not wait for clients.
pub fn send_to_postgres(pid: u32, signal: Signal) -> Result<()> {
    match signal {
        Signal::Terminate => send(pid, Signal::Interrupt),
        Signal::Kill | Signal::Stop | Signal::Continue => {
            // Stopped, it neither starts nor reaps a backend.
            send(pid, Signal::Stop)?;
            for child in children(pid) {
                // It may have just exited.
                drop(send(child, signal));
            }
            send(pid, signal)
        }
        _ => send(pid, signal),
    }
}

/// Sends a signal by pid.
#[allow(unsafe_code)]
pub fn send(pid: u32, signal: Signal) -> Result<()> {
    let number = match signal {
        Signal::Kill => libc::SIGKILL,
        Signal::Stop => libc::SIGSTOP,
        Signal::Continue => libc::SIGCONT,
        Signal::Terminate => libc::SIGTERM,
        Signal::Hangup => libc::SIGHUP,
        Signal::Interrupt => libc::SIGINT,
        Signal::Quit => libc::SIGQUIT,
    };
    let pid = libc::pid_t::try_from(pid)?;
    ensure!(pid > 1, "{pid} is no child of the playground");
    // SAFETY: plain numbers only.
    let done = unsafe { libc::kill(pid, number) };
    if done != 0 {
        bail!("signal {signal:?} to {pid}: {}", std::io::Error::last_os_error());
    }
    Ok(())
}
