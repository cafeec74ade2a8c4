//! The stages of a test run, and their times.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Result;

/// The stages that have run.
#[derive(Default)]
pub struct Stages(Vec<(String, Duration, bool)>);

impl Stages {
    /// Runs one stage and notes its time.
    pub fn run<T>(&mut self, name: &str, stage: impl FnOnce() -> Result<T>) -> Result<T> {
        println!("== {name}");
        let began = Instant::now();
        let done = stage();
        self.0.push((name.to_owned(), began.elapsed(), done.is_ok()));
        done
    }
}

impl fmt::Display for Stages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = |name: &str, took: Duration, note: &str| {
            writeln!(f, "{:>3}:{:02}  {name}{note}", took.as_secs() / 60, took.as_secs() % 60)
        };
        for (name, took, passed) in &self.0 {
            line(name, *took, if *passed { "" } else { "  FAILED" })?;
        }
        line("total (minutes:seconds)", self.0.iter().map(|(_, took, _)| *took).sum(), "")
    }
}
