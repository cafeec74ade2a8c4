//! A Python script that prints lines of JSON.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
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

    /// The complete lines from `offset` on, which it moves past them.
    pub fn lines_from(&self, offset: &mut u64) -> Result<Vec<Value>> {
        let (mut file, mut printed) = (File::open(self.home().join("out"))?, String::new());
        file.seek(SeekFrom::Start(*offset))?;
        file.read_to_string(&mut printed)?;
        let whole = &printed[..printed.rfind('\n').map_or(0, |at| at + 1)];
        *offset += whole.len() as u64;
        Ok(whole.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    /// The complete lines so far.
    pub fn lines(&self) -> Result<Vec<Value>> {
        let lines = self.lines_from(&mut 0)?;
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
