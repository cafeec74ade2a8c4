//! Object storage for the tests: a folder, or a server on loopback that speaks S3.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use wal::{
    BinlogPosition, Body, ClusterId, Epoch, EpochStart, FrameBuilder, Incarnation, Log, LogOptions,
    Lsn, Timestamp,
};

use super::{http, wait};
use crate::support::environment::cache;
use crate::support::ports::free_port;

/// A Python program on a busy machine.
const START_MAX: Duration = Duration::from_secs(60);

pub const KEY: &str = "AKIAPLIMSOLLTESTS";
pub const SECRET: &str = "a secret of the tests/with+signs=";
const BUCKET: &str = "logs";

/// What keeps the objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `file://`.
    Folder,
    /// Checks each request's signature; ignores conditions.
    Signed,
    /// Keeps to conditions; asks for no credentials.
    Conditional,
}

/// A running storage; its objects go with it.
pub struct Storage {
    kind: Kind,
    home: TempDir,
    port: u16,
    server: Option<Child>,
}

impl Storage {
    pub async fn start(kind: Kind) -> Result<Storage> {
        let home = tempfile::tempdir().context("make a folder")?;
        fs::create_dir_all(home.path().join("data").join(BUCKET))?;
        let port = free_port()?;
        let mut storage = Storage { kind, home, port, server: None };
        fs::write(storage.credentials(), storage.options(SECRET))?;
        storage.back().await?;
        Ok(storage)
    }

    /// Lines of a credentials file.
    fn options(&self, secret: &str) -> String {
        let endpoint = format!("AWS_ENDPOINT=http://127.0.0.1:{}\nAWS_ALLOW_HTTP=true", self.port);
        match self.kind {
            Kind::Folder => "# a folder asks for nothing\n".to_owned(),
            _ => format!("AWS_ACCESS_KEY_ID={KEY}\nAWS_SECRET_ACCESS_KEY={secret}\n{endpoint}\n"),
        }
    }

    /// `agent.archive`.
    pub fn url(&self) -> String {
        match self.kind {
            Kind::Folder => format!("file://{}", self.bucket().display()),
            _ => format!("s3://{BUCKET}/of/tests"),
        }
    }

    /// `agent.archive_credentials_file`.
    pub fn credentials(&self) -> PathBuf {
        self.home.path().join("archive.env")
    }

    /// The same with a secret that is not the right one.
    pub fn wrong_credentials(&self) -> Result<PathBuf> {
        let file = self.home.path().join("wrong.env");
        fs::write(&file, self.options("another"))?;
        Ok(file)
    }

    /// Both servers keep buckets as folders and objects as files.
    fn bucket(&self) -> PathBuf {
        self.home.path().join("data").join(BUCKET)
    }

    /// The files of all objects whose names end so.
    pub fn objects(&self, end: &str) -> Result<Vec<PathBuf>> {
        fn below(folder: &Path, found: &mut Vec<PathBuf>) -> Result<()> {
            for entry in fs::read_dir(folder)? {
                let path = entry?.path();
                if path.is_dir() { below(&path, found)? } else { found.push(path) }
            }
            Ok(())
        }
        let mut found = Vec::new();
        below(&self.bucket(), &mut found)?;
        found.retain(|path| path.to_string_lossy().ends_with(end));
        found.sort();
        Ok(found)
    }

    /// It is not there any more.
    pub fn away(&mut self) -> Result<()> {
        match self.server.take() {
            Some(mut server) => {
                server.kill()?;
                server.wait()?;
            }
            None => fs::rename(self.bucket(), self.home.path().join("away"))?,
        }
        Ok(())
    }

    /// It is there again.
    pub async fn back(&mut self) -> Result<()> {
        let away = self.home.path().join("away");
        if away.exists() {
            fs::rename(away, self.bucket())?;
        }
        let (port, data) = (self.port.to_string(), self.home.path().join("data"));
        let mut command = Command::new(python()?);
        match self.kind {
            Kind::Folder => return Ok(()),
            Kind::Signed => {
                command.args(["-m", "nanio", "serve", "--no-access-log", "--data-dir"]).arg(&data);
                command.env("NANIO_ACCESS_KEY", KEY).env("NANIO_SECRET_KEY", SECRET);
            }
            Kind::Conditional => {
                command.args(["-m", "localbucket"]).arg(&data);
            }
        }
        command.args(["--host", "127.0.0.1", "--port", &port]);
        let words = fs::File::create(self.home.path().join("storage.log"))?;
        command.stdin(Stdio::null()).stdout(words.try_clone()?).stderr(words);
        self.server = Some(command.spawn().context("start the storage")?);
        let address = format!("127.0.0.1:{port}");
        wait::until("the storage answers", START_MAX, async || {
            let said = fs::read_to_string(self.home.path().join("storage.log"))?;
            ensure!(http::get(&address, "/").await.is_ok(), "not yet: {said}");
            Ok(())
        })
        .await
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            drop(server.kill());
            drop(server.wait());
        }
    }
}

/// A log of one epoch and some heartbeats.
pub fn small_log(folder: &Path) -> Result<Log> {
    let cluster = ClusterId::from_bytes([7; 16]);
    let incarnation = Incarnation::from_bytes([9; 16]);
    let mut log = Log::create(folder, cluster, incarnation, LogOptions { segment_bytes: 4096 })?;
    let mut builder = FrameBuilder::new();
    for counter in 1..=20 {
        let timestamp = Timestamp::new(counter, 0).context("a timestamp")?;
        let body = match counter {
            1 => Body::EpochStart(EpochStart {
                member: "s1".to_owned(),
                server_uuid: "uuid".to_owned(),
                server_version: "10.11".to_owned(),
                position: BinlogPosition::new("bin.000001", 4),
                last_gtid: None,
                end_crc: None,
                format_description: vec![1; 40].into(),
            }),
            _ => Body::Heartbeat { closed: timestamp },
        };
        builder.push(timestamp, &body)?;
    }
    log.append(&builder.seal(Epoch::FIRST, Lsn::FIRST, log.chain())?)?;
    log.sync()?;
    Ok(log)
}

/// The Python of `cargo xtask servers` that has the servers.
fn python() -> Result<PathBuf> {
    let python = cache()?.join("storage/bin/python");
    ensure!(python.exists(), "{} is not there: cargo xtask servers brings it", python.display());
    Ok(python)
}
