//! A Python script that prints lines of JSON.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};

use plimsoll_driver::end_with_this_thread;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::environment::cache;
use crate::support::{Result, ensure};

pub struct Script {
    process: Child,
    home: TempDir,
}

impl Script {
    pub fn start(home: TempDir, script: &str, arguments: &[String]) -> Result<Script> {
        let mut command = Command::new(cache()?.join("python/bin/python"));
        command.args(["-c", script]).args(arguments);
        command
            .stdout(File::create(home.path().join("out"))?)
            .stderr(File::create(home.path().join("err"))?);
        end_with_this_thread(&mut command);
        Ok(Script { process: command.spawn()?, home })
    }

    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// The complete lines so far.
    pub fn lines(&self) -> Result<Vec<Value>> {
        let printed = fs::read_to_string(self.home().join("out"))?;
        let lines = printed.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let lines: Vec<Value> = lines.map(serde_json::from_str).collect::<Result<_, _>>()?;
        ensure!(
            !lines.is_empty(),
            "Python has printed nothing: {}",
            fs::read_to_string(self.home().join("err"))?
        );
        Ok(lines)
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
