//! Brings a stopped server's data in line with the source's, by `pg_rewind` or by `pg_basebackup`.
//!
//! These programs can outlive the agent. Their output goes to a locked file, which tells the next agent whether one
//! still runs, and how far it got.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_node::config::{ServerConfig, TlsMode};
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use wal::postgres::parse_lsn;

use super::files::{SIGNAL, ignore_missing, open_output};
use super::programs::{last_lines, other_version, read_end};
use super::staging::{STAGING, Staging};
use super::{DataDirectory, failed};
use crate::error::{Error, Kind};

const POLL: Duration = Duration::from_millis(250);
const OUTPUT: &str = "postgres-copy.log";
/// `pg_rewind` prints this before it changes the first file.
const BEGINS: &str = "need to copy";

/// How far a `pg_rewind` got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rewound {
    /// The server can follow the source.
    Done,
    /// It changed nothing, for this reason.
    Refused(String),
    /// The data directory is unusable, for this reason.
    Broken(String),
}

/// A value in a libpq connection string.
pub fn quote(value: &str) -> String {
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// A libpq connection string for `server`, without the password.
pub fn conninfo(server: &ServerConfig, application: &str) -> String {
    let tls = match &server.tls {
        TlsMode::Auto | TlsMode::Disabled | TlsMode::Preferred => "sslmode=prefer".to_owned(),
        TlsMode::Required => "sslmode=require".to_owned(),
        TlsMode::VerifyCa { ca } => {
            format!("sslmode=verify-ca sslrootcert={}", quote(&ca.to_string_lossy()))
        }
        TlsMode::VerifyFull { ca } => {
            format!("sslmode=verify-full sslrootcert={}", quote(&ca.to_string_lossy()))
        }
    };
    let (host, user, application) = (quote(&server.host), quote(&server.user), quote(application));
    format!(
        "host={host} port={} user={user} application_name={application} {tls} connect_timeout=10 keepalives_idle=10",
        server.port
    )
}

/// The bytes copied and the bytes in all, from the last progress line of `pg_basebackup`.
pub fn parse_progress(output: &str) -> Option<(u64, u64)> {
    let line = |line: &str| {
        let (done, total) = line.trim_start().split_once(" kB")?.0.split_once('/')?;
        Some((
            done.parse::<u64>().ok()?.saturating_mul(1024),
            total.parse::<u64>().ok()?.saturating_mul(1024),
        ))
    };
    output.rsplit(['\n', '\r']).find_map(line)
}

/// The end of the backup, from the output of `pg_basebackup`.
fn parse_end(output: &str) -> Option<u64> {
    parse_lsn(output.rsplit_once("write-ahead log end point: ")?.1.split_whitespace().next()?)
}

/// How far `pg_rewind` got, judging by its `output`. After a reboot, the end of the output can be missing.
fn judge_rewind(output: &str, rebooted: bool) -> Rewound {
    let why = last_lines(output);
    if output.contains("on the same timeline") {
        // `pg_rewind` has compared nothing.
        Rewound::Refused(why)
    } else if output.contains("pg_rewind: Done!") || output.contains("no rewind required") {
        Rewound::Done
    } else if !output.contains(BEGINS) && (!rebooted || output.contains("pg_rewind: error")) {
        Rewound::Refused(why)
    } else {
        Rewound::Broken(why)
    }
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Why `pg_basebackup`, run by `user`, cannot fill the tablespace `directory` once the entries that begin with one of
/// `wiped` are gone.
fn obstacle(directory: &Path, wiped: &[String], user: u32) -> Option<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    if let Some(name) = names.find(|name| !wiped.iter().any(|start| name.starts_with(start))) {
        return Some(format!("which is not empty on this host: move {name} out of it"));
    }
    let nearest = directory.ancestors().find_map(|path| fs::metadata(path).ok())?;
    (nearest.uid() != user && nearest.mode() & 0o022 == 0).then(|| {
        "which the server's system user cannot write on this host: create it, and give it to that user".to_owned()
    })
}

impl DataDirectory {
    /// The output file, once no program writes to it.
    async fn lock_output(&self) -> Result<File, Error> {
        let path = self.work.join(OUTPUT);
        let file = open_output(&path)?;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => sleep(POLL).await,
                Err(TryLockError::Error(error)) => return Err(failed("lock", &path)(error)),
            }
        }
    }

    /// Waits for the last program to exit, and clears its output.
    pub async fn clear_output(&self) -> Result<(), Error> {
        let mut file = self.lock_output().await?;
        file.set_len(0)
            .and_then(|()| file.write_all(boot_id().as_bytes()))
            .and_then(|()| file.sync_all())
            .map_err(failed("write", &self.work.join(OUTPUT)))
    }

    async fn copier(
        &self,
        name: &str,
        major: Option<u32>,
        source: &ServerConfig,
    ) -> Result<Command, Error> {
        let output = self.lock_output().await?;
        let mut command = self.command(name, major)?;
        command
            .stdout(output.try_clone().map_err(failed("open", &self.work.join(OUTPUT)))?)
            .stderr(output);
        command
            .env("LC_ALL", "C")
            .env("PGPASSWORD", source.last_password().reveal())
            .env("PGOPTIONS", crate::login::superuser_options())
            .arg("--progress");
        Ok(command)
    }

    /// Runs `pg_rewind`, which goes on if this future is dropped. [`DataDirectory::rewound`] has the result.
    pub async fn rewind(&self, source: &ServerConfig, database: &str) -> Result<(), Error> {
        let mut command = self.copier("pg_rewind", self.major(), source).await?;
        let source = format!("{} dbname={}", conninfo(source, "plimsoll_rewind"), quote(database));
        command
            .arg("-D")
            .arg(self.path())
            .arg("--no-ensure-shutdown")
            .arg("--source-server")
            .arg(source);
        command
            .status()
            .await
            .map(drop)
            .map_err(failed("run", &self.program("pg_rewind", self.major())))
    }

    /// Waits for the last `pg_rewind`, and reads how far it got.
    pub async fn rewound(&self) -> Result<Rewound, Error> {
        let (_ended, path) = (self.lock_output().await?, self.work.join(OUTPUT));
        let output =
            String::from_utf8_lossy(&fs::read(&path).map_err(failed("read", &path))?).into_owned();
        let this_boot = output.strip_prefix(&boot_id()).filter(|rest| rest.len() < output.len());
        Ok(judge_rewind(this_boot.unwrap_or(&output), this_boot.is_none()))
    }

    /// Whether libpq, as a standby uses it, can log in at `source` for replication. It tries TLS even where the agent
    /// does not.
    pub async fn libpq_can_replicate(&self, source: &ServerConfig) -> bool {
        let Ok(mut psql) = self.command("psql", self.major()) else { return false };
        psql.args(["-Xwc", "IDENTIFY_SYSTEM"])
            .arg(conninfo(source, "plimsoll_detach") + " replication=true");
        let output = psql.env("PGPASSWORD", source.last_password().reveal()).output().await;
        output.is_ok_and(|output| output.status.success())
    }

    /// Whether the directory is empty apart from `lost+found` and a `standby.signal` that the agent may have written.
    pub fn is_empty(&self) -> Result<bool, Error> {
        let mut entries = fs::read_dir(self.path()).map_err(failed("read", self.path()))?;
        let is_no_data = |name: OsString| name == "lost+found" || name == SIGNAL;
        Ok(entries.all(|entry| entry.is_ok_and(|entry| is_no_data(entry.file_name()))))
    }

    /// A segment in `pg_wal` whose size no segment can have. The server gives each its full size before its name.
    pub fn short_wal_file(&self) -> Option<String> {
        let mut files = fs::read_dir(self.path().join("pg_wal")).ok()?.flatten();
        files.find_map(|file| {
            let (name, bytes) = (file.file_name().into_string().ok()?, file.metadata().ok()?.len());
            let is_segment = name.len() == 24 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            (is_segment && !(bytes.is_power_of_two() && bytes >= 1 << 20)).then_some(name)
        })
    }

    /// Where `pg_wal` links to, if it is on another disk.
    pub fn wal_directory(&self) -> Option<PathBuf> {
        fs::read_link(self.path().join("pg_wal")).ok().map(|target| self.path().join(target))
    }

    /// Checks that `pg_basebackup` can fill the directory and the donor's `tablespaces` after a wipe. Removes an empty
    /// `lost+found`, which would stop a later copy of this server.
    pub fn check_room(&self, tablespaces: &[PathBuf], major: u32) -> Result<(), Error> {
        let (own, user) = (self.tablespaces(), self.owner()?.0);
        for directory in tablespaces {
            let wiped = if own.contains(directory) { self.versions(major) } else { Vec::new() };
            if let Some(obstacle) = obstacle(directory, &wiped, user) {
                let why =
                    format!("the source has a tablespace in {}, {obstacle}", directory.display());
                return Err(Error::new(Kind::Unfit, why));
            }
        }
        for directory in [self.path().to_owned()].into_iter().chain(self.wal_directory()) {
            let path = directory.join("lost+found");
            ignore_missing(fs::remove_dir(&path)).map_err(failed("remove", &path))?;
        }
        Ok(())
    }

    /// The directories of this server's tablespaces.
    pub fn tablespaces(&self) -> Vec<PathBuf> {
        let links = fs::read_dir(self.path().join("pg_tblspc")).into_iter().flatten().flatten();
        links.filter_map(|link| fs::read_link(link.path()).ok()).collect()
    }

    /// The name prefixes of a tablespace's directories for this server's version and for the donor's `major`.
    pub(super) fn versions(&self, major: u32) -> Vec<String> {
        self.major().into_iter().chain([major]).map(|major| format!("PG_{major}_")).collect()
    }

    /// Checks that the programs are there, in the source's version.
    pub async fn check_programs(&self, major: u32) -> Result<(), Error> {
        let output = self.output("pg_basebackup", Some(major), &["--version".as_ref()]).await?;
        let Some(version) = other_version(&output, major) else { return Ok(()) };
        let why = format!(
            "the source is PostgreSQL {major}, and {} is version {version}: mixed major versions are not supported. \
             Install PostgreSQL {major}, and set agent.postgres_server.bin_directory",
            self.program("pg_basebackup", Some(major)).display()
        );
        Err(Error::new(Kind::Unfit, why))
    }

    /// Runs `pg_basebackup` into `staging`. `max_rate` is in bytes per second. Returns where
    /// the backup ends in the WAL. Dropping this ends the program.
    pub async fn base_backup(
        &self,
        (source, major, has_free_slot): (&ServerConfig, u32, bool),
        (staging, max_rate): (&Staging, Option<u64>),
        mut progress: impl FnMut(u64, u64),
    ) -> Result<u64, Error> {
        let mut command = self.copier("pg_basebackup", Some(major), source).await?;
        command.args([
            "--no-password",
            "--checkpoint=fast",
            "--wal-method=stream",
            "--no-manifest",
            "--no-clean",
            "--verbose",
            "--dbname",
        ]);
        command.arg(conninfo(source, "plimsoll_seed")).process_group(0);
        if !has_free_slot {
            command.arg("--no-slot");
        }
        command.arg("-D").arg(staging.data.join(STAGING));
        if let Ok(wal) = staging.wal().canonicalize() {
            command.arg("--waldir").arg(wal.join(STAGING));
        }
        for directory in &staging.tablespaces {
            let directory = directory.to_string_lossy().replace('=', "\\=");
            command.arg(format!("--tablespace-mapping={directory}={directory}/{STAGING}"));
        }
        if let Some(rate) = max_rate {
            command.arg(format!("--max-rate={}k", (rate >> 10).clamp(32, 1 << 20)));
        }
        let program = self.program("pg_basebackup", Some(major));
        let mut child = command.spawn().map_err(failed("run", &program))?;
        let mut group = ProcessGroup(child.id());
        let status = loop {
            let ended = timeout(POLL, child.wait()).await;
            if let Some((done, total)) = parse_progress(&read_end(&self.work.join(OUTPUT))) {
                progress(done, total);
            }
            if let Ok(status) = ended {
                break status.map_err(failed("run", &program))?;
            }
        };
        if status.success() {
            group.0 = None;
            let end = parse_end(&read_end(&self.work.join(OUTPUT)));
            return end
                .ok_or_else(|| Error::new(Kind::Program, "pg_basebackup printed no end point"));
        }
        Err(Error::new(
            Kind::Program,
            format!("pg_basebackup failed: {}", last_lines(&read_end(&self.work.join(OUTPUT)))),
        ))
    }
}

/// Ends `pg_basebackup` together with its WAL streamer, whose temporary slot would hold back the source's WAL.
struct ProcessGroup(Option<u32>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()))
        {
            // It may have ended by itself.
            let _ = rustix::process::kill_process_group(leader, rustix::process::Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tablespace_must_be_writable_and_empty_after_the_wipe() {
        let root = tempfile::tempdir().unwrap();
        let (user, wiped) = (root.path().metadata().unwrap().uid(), ["PG_15_".to_owned()]);
        fs::set_permissions(root.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))
            .unwrap();
        let space = root.path().join("disk/space");
        assert_eq!(obstacle(&space, &wiped, user), None);
        assert!(obstacle(&space, &wiped, user + 1).unwrap().contains("cannot write"));
        fs::create_dir_all(space.join("PG_15_202209061")).unwrap();
        assert_eq!(obstacle(&space, &wiped, user), None);
        assert!(obstacle(&space, &[], user).unwrap().contains("move PG_15_202209061"));
        fs::create_dir(space.join("PG_14_202107181")).unwrap();
        assert!(obstacle(&space, &wiped, user).unwrap().contains("move PG_14_202107181"));
    }

    #[test]
    fn a_rewind_is_broken_only_if_it_may_have_changed_a_file() {
        let kind = |output, rebooted| match judge_rewind(output, rebooted) {
            Rewound::Done => "done",
            Rewound::Refused(_) => "refused",
            Rewound::Broken(_) => "broken",
        };
        let copying = "pg_rewind: need to copy 115 MB\n";
        assert_eq!(kind("pg_rewind: need to copy 115 MB\npg_rewind: Done!", true), "done");
        assert_eq!(kind(copying, false), "broken");
        assert_eq!([false, true].map(|rebooted| kind("", rebooted)), ["refused", "broken"]);
        let same = "pg_rewind: source and target cluster are on the same timeline\npg_rewind: no rewind required";
        assert_eq!(kind(same, false), "refused");
    }
}
