//! Makes a local disk as slow as a network volume for page reads, by preloading `slow_reads.c` into the servers.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

/// The compiled library, and the file that switches the delay on.
pub struct SlowReads(TempDir);

impl SlowReads {
    /// Compiles the library. The delay is off.
    pub fn build() -> Result<SlowReads> {
        let built = SlowReads(tempfile::tempdir()?);
        let source = built.0.path().join("slow_reads.c");
        std::fs::write(&source, include_str!("slow_reads.c"))?;
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O2", "-o"]).args([built.library(), source]).arg("-ldl");
        let status = cc.status().context("start cc; run: cargo xtask servers")?;
        ensure!(status.success(), "compile slow_reads.c: {status}");
        Ok(built)
    }

    /// The variables that a server must be started with.
    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        vec![("LD_PRELOAD", self.library()), ("PLIMSOLL_SLOW_READS", self.switch_file())]
    }

    pub fn switch(&self, on: bool) -> Result<()> {
        let file = self.switch_file();
        let done = if on { std::fs::write(&file, "") } else { std::fs::remove_file(&file) };
        done.with_context(|| file.display().to_string())
    }

    fn library(&self) -> PathBuf {
        self.0.path().join("slow_reads.so")
    }

    fn switch_file(&self) -> PathBuf {
        self.0.path().join("on")
    }
}
