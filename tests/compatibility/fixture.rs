//! Unpacks what a cluster of a release stored, and compares results with those recorded from it.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Context, Result, bail, ensure};

/// The agents whose data directories were kept.
pub const AGENTS: [&str; 4] = ["s1-agent", "s2-agent", "s3-agent", "witness-1"];

/// The releases, by their directories.
pub const FIRST: &str = "543ad4d";
pub const SECOND: &str = "4017f12";
pub const THIRD: &str = "c0fcdae";
pub const FOURTH: &str = "f6488349";
pub const RELEASES: [&str; 4] = [FIRST, SECOND, THIRD, FOURTH];

/// A committed file of a release.
pub fn released(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility").join(release).join(name)
}

pub fn unpack(release: &str, name: impl Display) -> Result<TempDir> {
    let (dir, archive) = (tempfile::tempdir()?, released(release, &format!("{name}.tar.xz")));
    let tar = Command::new("tar").arg("-xJf").arg(&archive).arg("-C").arg(dir.path()).status();
    let unpacked = tar.context("run tar")?.success();
    ensure!(unpacked, "cannot unpack {}; is xz installed?", archive.display());
    Ok(dir)
}

/// A private copy of a stopped cluster's files.
pub struct Fixture {
    dir: TempDir,
    /// What the released binary reported about them.
    pub expected: Value,
}

impl Fixture {
    pub fn unpack(release: &str, source: impl Display) -> Result<Fixture> {
        let dir = unpack(release, source)?;
        let expected = serde_json::from_slice(&std::fs::read(dir.path().join("expected.json"))?)?;
        Ok(Fixture { dir, expected })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// One token after each batch of writes, oldest first.
    pub fn tokens(&self) -> Result<Vec<String>> {
        Ok(serde_json::from_value(self.expected["tokens"].clone())?)
    }
}

/// Checks that `now` equals `released`, except that its objects may have more fields.
pub fn includes(now: &Value, released: &Value) -> Result<()> {
    match (now, released) {
        (Value::Object(now), Value::Object(released)) => {
            for (key, value) in released {
                let field = now.get(key).with_context(|| format!("{key} is missing"))?;
                includes(field, value).with_context(|| key.clone())?;
            }
        }
        (Value::Array(now), Value::Array(released)) => {
            ensure!(now.len() == released.len(), "{} items, not {}", now.len(), released.len());
            for (index, (now, released)) in now.iter().zip(released).enumerate() {
                includes(now, released).with_context(|| format!("item {index}"))?;
            }
        }
        _ if now == released => {}
        _ => bail!("{now}, but the release had {released}"),
    }
    Ok(())
}
