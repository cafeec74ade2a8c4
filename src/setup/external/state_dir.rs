//! The directory in which `plimsoll tail --source` and `plimsoll mirror` keep their cluster. It holds no server's password.

use std::fs::{DirBuilder, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use plimsoll_node::config::{
    AgentConfig, Backend, Config, Encryption, MemberConfig, PostgresConfig, Secret, Spool,
};

use super::{Source, second_log};
use crate::setup::host::address::Address;
use crate::setup::host::config_text::{self, Keys, path, string};
use crate::setup::host::file_names::{SECRET, TOKEN};
use crate::setup::host::files::{self, Layout, cannot};
use crate::setup::postgres_replica::database::Database;
use crate::setup::{host_refused, random_secret, sha256};
use crate::terminal::failure::Usage;

/// The members' names. The checkpoint in PostgreSQL has the target's.
pub(crate) const SOURCE: &str = "source";
pub(crate) const TARGET: &str = "target";

/// Holds the first port. It is written first, and so marks a directory as ours.
const ADDRESS: &str = "address";
/// What the log was filtered for: the path of the source's URL, and whether passwords are [`HIDDEN`]. A directory of
/// release 0.3.0 has neither, and everything in its log.
const DATABASE: &str = "database";
const PASSWORDS: &str = "passwords";
const HIDDEN: &str = "hidden";
/// Whether `mirror` has chosen its types, or they are [`OPEN`].
const TYPES: &str = "types";
const OPEN: &str = "open";
/// Two for each of the source's agent, the coordinator and the target's agent, which opens only its HTTP port.
const PORTS: u16 = 6;
const PASSWORD_KEY: &str = "password_env = \"PLIMSOLL_PASSWORD\"\n";
/// A quarter of the available space stays free, within these bounds.
const LEAVE_FREE: (u64, u64) = (24 << 20, 256 << 20);

pub(crate) struct StateDir {
    pub path: PathBuf,
    /// The reader needs statements whole.
    pub keeps_passwords: bool,
    /// The URL's database has narrowed a table filter.
    pub has_narrowed_filter: bool,
    layout: Layout,
    first: SocketAddr,
    secret: String,
    _lock: File,
}

/// What a directory has of its mirror. It can be read while that runs.
#[derive(Default)]
pub(crate) struct Remembered {
    /// With which `mirror` last ran.
    pub target: Option<PostgresConfig>,
    /// See [`StateDir::set_types_open`].
    pub has_open_types: bool,
    /// A process has the directory open.
    pub is_running: bool,
}

impl Remembered {
    pub fn read(path: &Path) -> anyhow::Result<Remembered> {
        let file = Layout::in_directory(&path.join(TARGET)).config;
        if !file.exists() {
            return Ok(Remembered::default());
        }
        let text = std::fs::read_to_string(&file).with_context(|| cannot("read", &file))?;
        let agent = Config::parse(&text, &file, &|_| Some("unused".to_owned()))?.agent;
        Ok(Remembered {
            target: agent.as_ref().and_then(|agent| agent.postgres()).cloned(),
            has_open_types: Layout::in_directory(path).secret(TYPES)?.as_deref() == Some(OPEN),
            is_running: File::open(path).is_ok_and(|directory| directory.try_lock().is_err()),
        })
    }
}

impl StateDir {
    /// The default for `command`, which differs for each `job`.
    pub fn default_path(command: &str, job: &str) -> anyhow::Result<PathBuf> {
        let variable =
            |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base =
            variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
        let base = base.ok_or_else(|| Usage("HOME is not set: pass --state-dir".to_owned()))?;
        Ok(base
            .join("plimsoll")
            .join(format!("{command}-{}", hex::encode(&sha256(job.as_bytes())[..6]))))
    }

    /// Creates it if necessary. No other process opens it until the result is dropped.
    pub fn open(path: &Path) -> anyhow::Result<StateDir> {
        let path = std::path::absolute(path)?;
        anyhow::ensure!(path.to_str().is_some(), Usage("--state-dir must be UTF-8".to_owned()));
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        let lock =
            created.and_then(|()| File::open(&path)).with_context(|| cannot("create", &path))?;
        let refused =
            |why: &str| host_refused(format!("{} {why}; pass another --state-dir", path.display()));
        anyhow::ensure!(
            lock.try_lock().is_ok(),
            refused("is in use by another `plimsoll tail` or `mirror`")
        );
        let layout = Layout::in_directory(&path);
        let first = match layout.secret(ADDRESS)? {
            Some(text) => text.parse().with_context(|| refused("is damaged"))?,
            None => {
                let mut names = path.read_dir()?.flatten().map(|entry| entry.file_name());
                let is_empty = names.all(|name| name == ".address.tmp" || name == "lost+found");
                anyhow::ensure!(is_empty, refused("has other files"));
                let first = free_address()?;
                layout.write_secret(ADDRESS, &first.to_string())?;
                first
            }
        };
        layout.keep_secret(TOKEN, random_secret)?;
        let secret = layout.keep_secret(SECRET, random_secret)?;
        Ok(StateDir {
            path,
            keeps_passwords: false,
            has_narrowed_filter: false,
            layout,
            first,
            secret,
            _lock: lock,
        })
    }

    /// Whether no cluster has run here.
    pub fn is_new(&self) -> bool {
        !self.layout.coordinator_dir().exists()
    }

    pub fn log_dir(&self) -> PathBuf {
        self.layout.agent_dir().join("log")
    }

    /// The source's configuration file, which the other subcommands take as `--config`.
    pub fn config_file(&self) -> &Path {
        &self.layout.config
    }

    /// Whether the mirror's types are still to be chosen, because the source had no table to choose them by.
    pub fn set_types_open(&self, is_open: bool) -> anyhow::Result<()> {
        self.layout.write_secret(TYPES, if is_open { OPEN } else { "chosen" })
    }

    /// Writes the configuration of the source's agent and the coordinator. The target's agent is their log reader.
    pub fn configure(&self, source: &Source, target: Option<&Database>) -> anyhow::Result<Config> {
        let target_layout = Layout::in_directory(&self.path.join(TARGET));
        if !self.is_new() && target_layout.config.exists() != target.is_some() {
            let other = if target.is_some() { "tail" } else { "mirror" };
            let text = format!(
                "{} belongs to `plimsoll {other}`; pass another --state-dir",
                self.path.display()
            );
            return Err(host_refused(text).into());
        }
        self.record_scope(source.connection.database.as_deref())?;
        if target.is_some() && !self.is_new() {
            second_log::remove(&self.layout, &target_layout)?;
        }
        let reader = target.map(|it| self.configure_target(it, &target_layout)).transpose()?;
        source.write_ca(&self.layout)?;
        let text = format!(
            "{}{}\n[coordinator]\ndata_dir = {}\nlisten = {}\nhttp = {}\nsource = \"{SOURCE}\"\n\
             initial_mode = \"observe\"\ntolerate = 0\nmembers = [{{ name = \"{SOURCE}\", listen = {} }}]\n",
            self.agent(SOURCE, &self.layout, 0),
            config_text::external(&source.connection, PASSWORD_KEY, super::server_id(&self.secret)),
            path(&self.layout.coordinator_dir()),
            self.port(2),
            self.port(3),
            self.port(0),
        );
        let mut config = write(&self.layout, &text, &source.connection.password)?;
        if let (Some(agent), Some(coordinator)) = (&mut config.agent, &mut config.coordinator) {
            coordinator.log_reader = reader.as_ref().map(|reader| MemberConfig {
                name: reader.name.clone(),
                listen: reader.listen.clone(),
                witness: true,
                domain: None,
            });
            (agent.spool, agent.log_reader) = (Some(self.spool()), reader.map(Box::new));
        }
        Ok(config)
    }

    fn configure_target(&self, target: &Database, layout: &Layout) -> anyhow::Result<AgentConfig> {
        files::create_dir(&self.path.join(TARGET), None)?;
        for name in [SECRET, TOKEN] {
            layout.write_secret(name, &self.layout.secret(name)?.unwrap_or_default())?;
        }
        target.write_ca(layout)?;
        let text =
            self.agent(TARGET, layout, 4) + &config_text::postgres(&target.config, PASSWORD_KEY);
        let agent = write(layout, &text, &target.config.connection.password)?.agent;
        let mut agent = agent.context("the target has no agent")?;
        // The file has neither.
        if let Backend::PostgresReplica(own) = &mut agent.backend {
            (own.masked, own.takeover) =
                (target.config.masked.clone(), target.config.takeover.clone());
        }
        Ok(AgentConfig { spool: Some(self.spool()), ..agent })
    }

    /// Refuses a job that needs what the log may lack.
    fn record_scope(&self, database: Option<&str>) -> anyhow::Result<()> {
        let url_path = format!("/{}", database.unwrap_or_default());
        let refused = |why: &str| {
            host_refused(format!("{} {why}; pass another --state-dir", self.path.display()))
        };
        if !self.is_new() {
            let stored = self.layout.secret(DATABASE)?;
            // Once capture has left out the other databases, there is no way back to them.
            if stored.is_none() && self.has_narrowed_filter {
                let text = format!(
                    "a table filter has a * for its database, and earlier runs in {0} applied it to every database. To \
                     go on like that, leave the database out of the URL, and pass --state-dir {0}. Otherwise write the \
                     database's name into the filter",
                    self.path.display()
                );
                return Err(host_refused(text).into());
            }
            if let Some(stored) = stored.filter(|stored| *stored != url_path) {
                let why = match stored.strip_prefix('/').unwrap_or_default() {
                    "" => "belongs to a URL without a database".to_owned(),
                    name => format!("has only the changes of database {name}"),
                };
                return Err(refused(&why).into());
            }
            if self.keeps_passwords && self.layout.secret(PASSWORDS)?.as_deref() == Some(HIDDEN) {
                let why = "has statements without their passwords, which --format sql needs";
                return Err(refused(why).into());
            }
        }
        self.layout.write_secret(DATABASE, &url_path)?;
        self.layout.write_secret(PASSWORDS, if self.keeps_passwords { "kept" } else { HIDDEN })
    }

    fn spool(&self) -> Spool {
        let available = wal::free_bytes(&self.path).unwrap_or(0).saturating_add(size(&self.path));
        Spool {
            directory: self.path.clone(),
            leave_free: (available / 4).clamp(LEAVE_FREE.0, LEAVE_FREE.1),
            keeps_passwords: self.keeps_passwords,
        }
    }

    /// `offset` is that of its first port. The limits on the log apply only while no position is stored.
    fn agent(&self, name: &str, layout: &Layout, offset: u16) -> String {
        format!(
            "# Written at each start of plimsoll tail --source or plimsoll mirror.\n\n{}\n\
             [agent]\nname = \"{name}\"\ndata_dir = {}\nlisten = {}\nhttp = {}\ncoordinators = [{}]\n\
             segment = \"8MiB\"\nrecompress_after = \"never\"\n\
             keep_age = \"1h\"\nkeep_bytes = \"1GiB\"\nkeep_free = \"never\"\n",
            // It listens only on loopback.
            config_text::cluster_tables("plimsoll", &Keys::new(Encryption::Off)),
            path(&layout.agent_dir()),
            self.port(offset),
            self.port(offset + 1),
            self.port(2),
        )
    }

    fn port(&self, offset: u16) -> String {
        string(
            &SocketAddr::new(self.first.ip(), self.first.port().saturating_add(offset)).to_string(),
        )
    }
}

/// The disk space that the files below `directory` take, as far as they can be read.
fn size(directory: &Path) -> u64 {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let of_entry = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => size(&entry.path()),
        found => found.map_or(0, |file| file.blocks() * 512),
    };
    entries.map(of_entry).sum()
}

fn write(layout: &Layout, text: &str, password: &Secret) -> anyhow::Result<Config> {
    let config = Config::parse(text, &layout.config, &|_| Some(password.reveal().to_owned()))?;
    files::replace(&layout.config, text, 0o600, None)?;
    Ok(config)
}

/// The members' addresses cannot change, so they must stay free between runs. A random loopback address
/// has no other user, and these ports are below the ephemeral range.
fn free_address() -> anyhow::Result<SocketAddr> {
    let candidate = || {
        let part = || rand::random_range(1..255);
        SocketAddr::from((
            Ipv4Addr::new(127, part(), part(), part()),
            rand::random_range(20_000..30_000),
        ))
    };
    let is_free =
        |first: &SocketAddr| Address::of(first.ip()).check_ports(first.port(), PORTS, "").is_ok();
    let found = std::iter::repeat_with(candidate).take(20).find(is_free);
    Ok(found.ok_or_else(|| {
        host_refused("cannot listen on a loopback address; check that the interface lo is up")
    })?)
}
