//! Where a host keeps its configuration, secrets and data, and how they are written.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown,
};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use plimsoll_node::config::{Config, Secret, TlsMode};

use super::client_ports::RouterListeners;
use super::config_text;
use super::file_names::{FILES, JOIN_KEY, PASSWORD, SECRET, TOKEN};
use crate::agent::SeedOptions;
use crate::setup::{HostArgs, host_refused};
use crate::terminal::default_config;

/// As in the systemd units.
const SERVICE_USER: &str = "plimsoll";
const SERVICE_DATA: &str = "/var/lib/plimsoll";

#[derive(Debug, Clone, Copy)]
pub(crate) struct Owner {
    pub user: u32,
    pub group: u32,
}

/// The paths of one host.
#[derive(Clone)]
pub(crate) struct Layout {
    pub config: PathBuf,
    data: PathBuf,
    /// The packaged service's user, if root is setting that service up.
    service: Option<Owner>,
}

impl Layout {
    pub fn of(args: &HostArgs) -> anyhow::Result<Layout> {
        let config = std::path::absolute(args.config.clone().unwrap_or_else(default_config::path))?;
        let standard = config.parent() == Path::new(default_config::PATH).parent();
        let data = match &args.data_dir {
            Some(data) => std::path::absolute(data)?,
            None if standard => SERVICE_DATA.into(),
            None => config.with_file_name("data"),
        };
        if config.is_dir() || data.to_str().is_none() {
            let text = "--config must name a file, and the data directory's path must be UTF-8";
            return Err(host_refused(text).into());
        }
        let own = config.with_file_name(PASSWORD).canonicalize().ok();
        if own.is_some()
            && args.password_file.as_ref().and_then(|file| file.canonicalize().ok()) == own
        {
            let text = "--password-file names the file for the agent's own password; move it";
            return Err(host_refused(text).into());
        }
        let service = (standard && rustix::process::geteuid().is_root())
            .then(|| system_user(SERVICE_USER).map(|(_, owner)| owner));
        Ok(Layout { config, data, service: service.flatten() })
    }

    /// All in one directory.
    pub fn in_directory(directory: &Path) -> Layout {
        Layout {
            config: directory.join("plimsoll.toml"),
            data: directory.to_owned(),
            service: None,
        }
    }

    /// Whether root is setting up the packaged service.
    pub(crate) fn is_packaged(&self) -> bool {
        self.service.is_some()
    }

    /// The same paths for a service that must run as `owner`.
    pub(crate) fn owned_by(&self, owner: Owner) -> Layout {
        Layout { service: rustix::process::geteuid().is_root().then_some(owner), ..self.clone() }
    }

    pub fn agent_dir(&self) -> PathBuf {
        self.data.join("agent")
    }

    pub(crate) fn coordinator_dir(&self) -> PathBuf {
        self.data.join("coordinator")
    }

    /// `[router]` for a member, if it has one. Creates its directory.
    pub(crate) fn router_table(
        &self,
        router: Option<&RouterListeners>,
        coordinators: &[String],
        tls: &TlsMode,
    ) -> anyhow::Result<String> {
        let Some(router) = router else { return Ok(String::new()) };
        Ok(config_text::router(router, coordinators, &self.create_router_dir()?, tls))
    }

    fn create_router_dir(&self) -> anyhow::Result<PathBuf> {
        let directory = self.data.join("router");
        create_dir(&self.data, self.service).and_then(|()| create_dir(&directory, self.service))?;
        Ok(directory)
    }

    pub(crate) fn beside_config(&self, name: &str) -> PathBuf {
        self.config.with_file_name(name)
    }

    pub fn is_configured(&self) -> anyhow::Result<bool> {
        self.config.try_exists().with_context(|| cannot("read", &self.config))
    }

    /// Refuses the data of a member whose configuration is gone, and secrets that this command did not write.
    pub(crate) fn check_unused(&self, joining: bool) -> anyhow::Result<()> {
        if let Some(other) = self.neighbor() {
            return Err(host_refused(format!(
                "{} has its secrets in this directory: pass --config with a directory of its own",
                other.display()
            ))
            .into());
        }
        let mut foreign =
            vec![self.agent_dir().join("log"), self.coordinator_dir().join("coordinator.redb")];
        let key = self.beside_config(JOIN_KEY);
        if !joining {
            foreign.push(key);
        } else if !key.exists() {
            let names = [SECRET, TOKEN, PASSWORD].into_iter().chain(FILES);
            foreign.extend(names.map(|name| self.beside_config(name)));
        }
        let Some(found) = foreign.iter().find(|path| path.exists()) else { return Ok(()) };
        Err(host_refused(format!(
            "{} is left from an earlier set-up: move it away, or restore {}",
            found.display(),
            self.config.display()
        ))
        .into())
    }

    /// Another agent's configuration in the same directory, as for a second cluster on this host.
    fn neighbor(&self) -> Option<PathBuf> {
        let files = fs::read_dir(self.config.parent()?).ok()?.flatten().map(|entry| entry.path());
        let is_other = |path: &PathBuf| {
            *path != self.config && path.extension().is_some_and(|end| end == "toml")
        };
        let has_agent = |path: &PathBuf| {
            let tables = fs::read_to_string(path).map(|text| text.parse::<toml::Table>());
            // A file with a syntax error may be an agent's.
            tables.is_ok_and(|tables| tables.ok().is_none_or(|tables| tables.contains_key("agent")))
        };
        files.filter(is_other).find(has_agent).filter(|_| self.beside_config(SECRET).exists())
    }

    /// No other `init` or `join` gets further until the result is dropped.
    pub(crate) fn create_config_directory(&self) -> anyhow::Result<File> {
        let directory = self.config.parent().context("the configuration has no directory")?;
        create_dir(directory, self.service.map(|service| Owner { user: 0, ..service }))?;
        let lock = File::open(directory).with_context(|| cannot("read", directory))?;
        if lock.try_lock().is_err() || self.is_configured()? {
            let text = "another `plimsoll init` or `join` is setting up this host";
            return Err(host_refused(text).into());
        }
        check_writable(directory)?;
        Ok(lock)
    }

    /// The same, with the data directories.
    pub fn create(&self, with_coordinator: bool) -> anyhow::Result<File> {
        let lock = self.create_config_directory()?;
        create_dir(&self.data, self.service)?;
        create_dir(&self.agent_dir(), self.service)?;
        if with_coordinator {
            create_dir(&self.coordinator_dir(), self.service)?;
        }
        check_writable(&self.agent_dir())?;
        Ok(lock)
    }

    /// The last step of set-up. An unusable configuration is not written.
    pub(crate) fn write_config(&self, text: &str) -> anyhow::Result<()> {
        Config::parse(text, &self.config, &|_| None)?;
        self.write(&self.config, text)
    }

    /// Writes a file that only its owner and the service can read.
    fn write(&self, path: &Path, text: &str) -> anyhow::Result<()> {
        // For `plimsoll rotate`, the service rewrites these.
        let is_rotated = [SECRET, TOKEN, PASSWORD].iter().any(|name| path.ends_with(name));
        let mode = if is_rotated { 0o660 } else { 0o640 };
        match self.service {
            Some(service) => replace(path, text, mode, Some(Owner { user: 0, ..service })),
            None => replace(path, text, 0o600, None),
        }
    }

    /// The secret in the file `name`, if that exists.
    pub fn secret(&self, name: &str) -> anyhow::Result<Option<String>> {
        let path = self.beside_config(name);
        match Secret::from_password_file(&path) {
            Ok(secret) => Ok(Some(secret.reveal().to_owned()).filter(|text| !text.is_empty())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| cannot("read", &path)),
        }
    }

    pub(crate) fn write_secret(&self, name: &str, secret: &str) -> anyhow::Result<()> {
        self.write(&self.beside_config(name), &format!("{secret}\n"))
    }

    /// Writes a new secret, unless the file has one.
    pub(crate) fn keep_secret(&self, name: &str, new: fn() -> String) -> anyhow::Result<String> {
        let secret = self.secret(name)?.unwrap_or_else(new);
        self.write_secret(name, &secret)?;
        Ok(secret)
    }

    /// Has the agent seed the server when it first runs. It may delete only the `confirmed` databases. With
    /// `overwrite`, it also replaces a copy of the source, and a server that it cannot log in to.
    pub fn request_seed(&self, confirmed: Vec<String>, overwrite: bool) -> anyhow::Result<()> {
        let directory = self.agent_dir();
        let request = || {
            SeedOptions { databases: Some(confirmed), overwrite, ..SeedOptions::default() }
                .request(&directory)?;
            let Some(Owner { user, group }) = self.service else { return Ok(()) };
            fs::read_dir(&directory)?
                .try_for_each(|file| lchown(file?.path(), Some(user), Some(group)))
        };
        request().with_context(|| cannot("write to", &directory))
    }

    /// How to start the roles of this configuration.
    pub fn start_command(&self) -> String {
        let is_default = self.config == Path::new(default_config::PATH);
        match self.service {
            Some(_) if is_default && self.data.starts_with(SERVICE_DATA) => {
                "`systemctl enable --now plimsoll`, or `plimsoll up`".to_owned()
            }
            _ if is_default => "`plimsoll up`".to_owned(),
            _ => format!("`plimsoll up --config {}`", self.config.display()),
        }
    }
}

/// Replaces the text of an existing configuration, unless the new one is unusable.
pub(crate) fn edit_config(path: &Path, text: &str) -> anyhow::Result<()> {
    Config::parse(text, path, &|name| std::env::var(name).ok())?;
    rewrite(path, text.as_bytes())
}

/// Creates the directory of another `role` on the host of an agent, with the same owner.
pub(crate) fn create_role_dir(agent_dir: &Path, role: &str) -> anyhow::Result<PathBuf> {
    let directory = plimsoll_node::config::role_dir(agent_dir, role);
    let found = agent_dir.metadata().with_context(|| cannot("read", agent_dir))?;
    let owner = Owner { user: found.uid(), group: found.gid() };
    create_dir(&directory, rustix::process::geteuid().is_root().then_some(owner))?;
    Ok(directory)
}

/// The size of the file system with this directory.
pub(crate) fn disk_size(directory: &Path) -> anyhow::Result<u64> {
    let disk = rustix::fs::statvfs(directory).with_context(|| cannot("read", directory))?;
    Ok(disk.f_blocks.saturating_mul(disk.f_frsize))
}

fn check_writable(directory: &Path) -> anyhow::Result<()> {
    let probe = directory.join(".plimsoll-probe");
    replace(&probe, "", 0o600, None).and_then(|()| Ok(fs::remove_file(probe)?))
}

/// The name and IDs of the user with this name or number.
pub(crate) fn system_user(key: &str) -> Option<(String, Owner)> {
    let found = Command::new("getent").args(["passwd", key]).output().ok()?;
    let line = String::from_utf8(found.stdout).ok()?;
    let mut numbers = line.split(':').skip(2).map(str::parse);
    let owner = Owner { user: numbers.next()?.ok()?, group: numbers.next()?.ok()? };
    Some((line.split(':').next()?.to_owned(), owner))
}

/// An existing directory keeps its owner and mode, unless it is empty: an interrupted run may have left it.
pub(crate) fn create_dir(path: &Path, owner: Option<Owner>) -> anyhow::Result<()> {
    // The service reads root's configuration as a member of the group.
    let mode = if owner.is_some_and(|owner| owner.user == 0) { 0o750 } else { 0o700 };
    let create = || {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        DirBuilder::new().recursive(true).mode(mode).create(path)?;
        if let Some(Owner { user, group }) = owner
            && fs::read_dir(path)?.next().is_none()
        {
            lchown(path, Some(user), Some(group))?;
            if !path.is_symlink() {
                fs::set_permissions(path, Permissions::from_mode(mode))?;
            }
        }
        io::Result::Ok(())
    };
    create().with_context(|| cannot("create", path))
}

/// Replaces `path` atomically and durably. The text is never readable by more than `mode` allows.
pub(crate) fn replace(
    path: &Path,
    text: &str,
    mode: u32,
    owner: Option<Owner>,
) -> anyhow::Result<()> {
    replace_bytes(path, text.as_bytes(), mode, owner)
}

/// The same for an existing file, which keeps its mode, its owner and the symbolic links to it.
pub(crate) fn rewrite(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let file = path.canonicalize().with_context(|| cannot("read", path))?;
    let found = file.metadata()?;
    let owner = Owner { user: found.uid(), group: found.gid() };
    replace_bytes(
        &file,
        content,
        found.mode() & 0o777,
        rustix::process::geteuid().is_root().then_some(owner),
    )
}

fn replace_bytes(
    path: &Path,
    content: &[u8],
    mode: u32,
    owner: Option<Owner>,
) -> anyhow::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let temporary = path.with_file_name(format!(".{name}.tmp"));
    let write = || {
        drop(fs::remove_file(&temporary));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        if let Some(Owner { user, group }) = owner {
            fchown(&file, Some(user), Some(group))?;
        }
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    };
    write().with_context(|| cannot("write", path))
}

pub(crate) fn cannot(action: &str, path: &Path) -> crate::explain::Coded {
    let hint = if rustix::process::geteuid().is_root() { "" } else { " (try again as root)" };
    host_refused(format!("cannot {action} {}{hint}", path.display()))
}
