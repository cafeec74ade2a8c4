//! The running server or empty directory that is to become a standby.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use plimsoll_node::config::PostgresServerConfig;
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::directory::programs::other_version;

use super::local_server::{LocalServer, agent_config};
use super::plan::owner_of;
use super::{Options, is_same_server};
use crate::setup::host::files::{Owner, system_user};
use crate::setup::url::AdminUrl;
use crate::setup::{HostArgs, host_refused, server_refused};
use crate::terminal::escape::clean;

/// What the command line names.
pub(crate) enum Target {
    Server(AdminUrl),
    Directory { path: PathBuf, port: u16 },
}

/// The same, after the checks that need no coordinator.
pub(crate) enum Candidate {
    Running(Box<LocalServer>),
    Empty(Box<DataDirectory>, Owner),
}

impl Target {
    /// Whether it is the server of an existing configuration.
    pub fn is(&self, own: &PostgresServerConfig) -> bool {
        match self {
            Target::Server(url) => is_same_server(url, own),
            Target::Directory { path, port } => {
                (path, *port) == (&own.data_directory, own.connection.port)
            }
        }
    }

    pub async fn open(&self, args: &HostArgs, options: &Options) -> anyhow::Result<Candidate> {
        let (path, port) = match self {
            Target::Directory { path, port } => (path, *port),
            Target::Server(url) => {
                let server =
                    Box::pin(LocalServer::log_in(url, args.password_file.as_deref(), options))
                        .await?;
                server.check_no_member().await?;
                return Ok(Candidate::Running(Box::new(server)));
            }
        };
        let config = PostgresServerConfig {
            bin_directory: options.bin_directory()?,
            ..agent_config(path.clone(), port)
        };
        let directory = DataDirectory { config, work: PathBuf::new() };
        if path.exists() && !directory.is_empty()? {
            return Err(server_refused(format!(
                "{} is not empty. If it is a server's data directory, start that server and pass --server with its URL",
                path.display()
            ))
            .into());
        }
        if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
            return Err(host_refused(format!(
                "the standby cannot listen on port {port} ({error}); pass --port"
            ))
            .into());
        }
        let owner = if path.exists() { owner_of(&directory)? } else { new_owner(path)? };
        Ok(Candidate::Empty(Box::new(directory), owner))
    }
}

/// The user of a data directory that does not exist yet.
fn new_owner(path: &Path) -> anyhow::Result<Owner> {
    let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
    if !user.is_root() {
        return Ok(Owner { user: user.as_raw(), group: group.as_raw() });
    }
    let parent = path
        .ancestors()
        .find_map(|parent| parent.metadata().ok())
        .filter(|parent| parent.uid() != 0);
    let of_parent = parent.map(|parent| Owner { user: parent.uid(), group: parent.gid() });
    let text = format!(
        "there is no user postgres: create {}, and give it to the server's user",
        path.display()
    );
    Ok(of_parent.or_else(|| Some(system_user("postgres")?.1)).ok_or_else(|| host_refused(text))?)
}

/// The directory of the source's version of the server. `None`: it is in PATH.
pub(crate) fn find_programs(
    directory: &DataDirectory,
    major: u32,
) -> anyhow::Result<Option<PathBuf>> {
    let program = directory.program("postgres", Some(major));
    let output = Command::new(&program).arg("--version").output();
    let output = output
        .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        .unwrap_or_default();
    let Some(version) = other_version(&output, major) else {
        return Ok(program.parent().filter(|parent| parent.is_absolute()).map(Path::to_owned));
    };
    let found = match version {
        "" => "is not installed".to_owned(),
        _ => format!("is version {version}: mixed major versions are not supported"),
    };
    let text = format!(
        "the source is PostgreSQL {major}, and {} {found}. Install the server of PostgreSQL {major}, or pass --bin-directory",
        program.display()
    );
    Err(server_refused(clean(&text)).into())
}

/// PostgreSQL refuses a data directory that others can read.
pub(crate) fn create(path: &Path, Owner { user, group }: Owner) -> std::io::Result<()> {
    if !path.exists() {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::DirBuilder::new().mode(0o700).create(path)?;
        chown(path, Some(user), Some(group))?;
    }
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
}
