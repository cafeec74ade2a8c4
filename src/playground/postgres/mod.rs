//! PostgreSQL servers of a playground: their data directories, roles and settings.

mod installation;
mod member;
pub(super) mod processes;
pub(super) mod user;

use std::fs;
use std::io::Write;
use std::net::SocketAddrV4;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

pub use self::installation::Installation;
use super::folder::private_file;
use super::layout::{AGENT_USER, USER};
use super::template::{self, run};

/// The database for applications.
pub const DATABASE: &str = "app";
/// The role that initdb creates.
const SUPERUSER: &str = "postgres";
/// Grows whenever the way a template is made changes.
const FORM: u32 = 1;

const SETTINGS: &str = "\
unix_socket_directories = ''
shared_buffers = 64MB
timezone = 'UTC'
log_timezone = 'UTC'
# in the data directory, so that a killed server leaves nothing in /dev/shm
dynamic_shared_memory_type = mmap
";

/// Passwords of the three roles. In a cluster whose source is PostgreSQL, all are superusers.
#[derive(Debug, Clone, Copy)]
pub struct Passwords<'a> {
    /// Of `player`, who can read every table that the owner creates.
    pub reader: &'a str,
    /// Of `plimsoll`, who owns the database and has no other privilege.
    pub owner: &'a str,
    /// Of `postgres`.
    pub superuser: &'a str,
}

/// The files of one server.
#[derive(Debug, Clone)]
pub struct Instance {
    installation: Installation,
    home: PathBuf,
}

impl Instance {
    /// A server whose files are, or will be, under `home`.
    pub fn new(installation: &Installation, home: &Path) -> Instance {
        Instance { installation: installation.clone(), home: home.to_owned() }
    }

    pub fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    /// Creates the files. `settings` are lines for postgresql.conf.
    pub fn create(
        &self,
        listen: SocketAddrV4,
        passwords: Passwords<'_>,
        settings: &[String],
    ) -> Result<()> {
        self.copy_template("postgresql", Instance::initialize)?;
        self.configure(listen, passwords, settings)
    }

    fn copy_template(
        &self,
        kind: &str,
        initialize: impl FnOnce(&Instance) -> Result<()>,
    ) -> Result<()> {
        let name = format!("{kind}-{}-{FORM}", self.installation.version);
        // What initdb writes depends on the build, and the files' owner on who ran it.
        let name = format!("{name}-{:08x}", self.installation.fingerprint());
        let template = template::cached(&self.installation.cache, &name, |home| {
            initialize(&Instance::new(&self.installation, home))
        })?;
        template::copy(&template, &self.home)
    }

    fn configure(
        &self,
        listen: SocketAddrV4,
        passwords: Passwords<'_>,
        settings: &[String],
    ) -> Result<()> {
        let Passwords { reader, owner, superuser } = passwords;
        let logins = [(USER, reader), (AGENT_USER, owner), (SUPERUSER, superuser)];
        let statements = logins.map(|(role, password)| {
            format!("ALTER ROLE {role} PASSWORD '{}'\n", password.replace('\'', "''"))
        });
        self.execute(DATABASE, &statements.concat())?;
        let (address, port, added) = (listen.ip(), listen.port(), settings.join("\n"));
        let text = format!("listen_addresses = '{address}'\nport = {port}\n{SETTINGS}{added}\n");
        self.replace("postgresql.conf", &text)
    }

    /// The command that runs the server in the foreground.
    pub fn server(&self) -> Command {
        self.postgres(&[])
    }

    /// Whether the server process `pid` accepts connections, from the file that `pg_ctl` waits on.
    pub fn is_ready(&self, pid: u32) -> bool {
        let lines = pid_file(&self.data());
        lines.first() == Some(&pid.to_string()) && lines.get(7).is_some_and(|line| line == "ready")
    }

    /// Removes the System V segment that a killed server leaves behind. The server must not run.
    pub(crate) fn remove_shared_memory(&self) {
        remove_shared_memory(&self.data());
    }

    /// The process ID in `postmaster.pid`. A crash leaves it there.
    pub(super) fn recorded_pid(&self) -> Option<u32> {
        pid_file(&self.data()).first()?.parse().ok()
    }

    /// The running postmaster, whoever started it.
    pub(super) fn postmaster(&self) -> Option<u32> {
        self.recorded_pid().filter(|pid| processes::works_on(*pid, &self.data()))
    }

    pub(super) fn installation(&self) -> &Installation {
        &self.installation
    }

    fn postgres(&self, mode: &[&str]) -> Command {
        let mut command = user::command(&self.installation.program("postgres"));
        command.args(mode).arg("-D").arg(self.data());
        command
    }

    fn create_directories(&self) -> Result<()> {
        for dir in [self.home.clone(), self.data()] {
            let created = fs::DirBuilder::new().mode(0o700).create(&dir);
            created.with_context(|| format!("cannot create {}", dir.display()))?;
        }
        user::give(&self.data())
    }

    fn initdb(&self, options: &[&str]) -> Result<()> {
        self.create_directories()?;
        let mut initdb = user::command(&self.installation.program("initdb"));
        initdb.args(["--username", SUPERUSER, "--encoding=UTF8", "--locale=C", "--auth=reject"]);
        run(initdb.args(options).arg("--no-sync").arg("--pgdata").arg(self.data()))
    }

    fn initialize(&self) -> Result<()> {
        self.initdb(&[])?;
        self.replace("pg_hba.conf", "host all all all scram-sha-256\n")?;
        let roles = format!(
            "CREATE ROLE {USER} LOGIN\nCREATE ROLE {AGENT_USER} LOGIN\n\
             CREATE DATABASE {DATABASE} OWNER {AGENT_USER}\n"
        );
        self.execute("postgres", &roles)?;
        let grants = ["USAGE ON SCHEMAS", "SELECT ON TABLES"].map(|privilege| {
            format!("ALTER DEFAULT PRIVILEGES FOR ROLE {AGENT_USER} GRANT {privilege} TO {USER}\n")
        });
        self.execute(DATABASE, &grants.concat())
    }

    /// Runs statements, one a line, in single-user mode.
    fn execute(&self, database: &str, statements: &str) -> Result<()> {
        let script = self.home.join("setup.sql");
        private_file(&script)?.write_all(statements.as_bytes())?;
        let mut single = self.postgres(&["--single"]);
        single.args(["-c", "exit_on_error=on", "-c", "fsync=off", "-c", "shared_buffers=4MB"]);
        run(single.arg(database).stdin(fs::File::open(&script)?))?;
        fs::remove_file(&script).with_context(|| format!("cannot remove {}", script.display()))
    }

    /// Overwrites a file of the data directory, which keeps its owner.
    fn replace(&self, name: &str, text: &str) -> Result<()> {
        let file = self.data().join(name);
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))
    }
}

/// Removes the System V segment of the killed server in `data`.
pub(super) fn remove_shared_memory(data: &Path) {
    if let Some(id) = pid_file(data).get(6).and_then(|line| line.split_whitespace().nth(1)) {
        // A failure is harmless: the segment is a few bytes, and is gone after a reboot.
        drop(Command::new("ipcrm").args(["-m", id]).output());
    }
}

fn pid_file(data: &Path) -> Vec<String> {
    let text = fs::read_to_string(data.join("postmaster.pid")).unwrap_or_default();
    text.lines().map(|line| line.trim().to_owned()).collect()
}
