//! Privileges that some tests need. Without them those tests fail: `cargo xtask test` reports them as
//! skipped instead of running them.

use std::process::Command;

use anyhow::{Result, ensure};

/// Fails unless this user can mount a tmpfs in a private mount namespace.
pub fn require_mounts() -> Result<()> {
    require("mount a file system", &["--mount", "mount", "-t", "tmpfs", "none", "/mnt"])
}

/// Fails unless this user can make network namespaces with TUN devices.
pub fn require_network_namespaces() -> Result<()> {
    require("make network namespaces", &["--net", "test", "-w", "/dev/net/tun"])
}

/// Fails unless this user can run programs as another one.
pub fn require_other_users() -> Result<()> {
    require("run programs as other users", &["setpriv", "--reuid=65533", "true"])
}

/// Fails unless this user can make hosts with their own network and disks.
pub fn require_loop_devices() -> Result<()> {
    require(
        "use loop devices in namespaces",
        &["--mount", "--net", "test", "-w", "/dev/loop-control"],
    )
}

fn require(privilege: &str, probe: &[&str]) -> Result<()> {
    let allowed =
        Command::new("unshare").args(probe).output().is_ok_and(|done| done.status.success());
    ensure!(allowed, "this test needs the privilege to {privilege}: run it as root");
    Ok(())
}
