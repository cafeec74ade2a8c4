//! The part of `plimsoll join` that concerns a standby of a PostgreSQL source.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use plimsoll_postgres::physical::admin::check_logins;
use plimsoll_postgres::physical::client::Client;
use plimsoll_postgres::physical::directory::DataDirectory;
use plimsoll_postgres::physical::timeline::System;
use plimsoll_postgres::physical::{Error, Kind};

use super::local_server::{LocalServer, agent_config};
use super::plan::{Plan, owner_of};
use super::primary::{MemberServer, Primary, process};
use super::source::describe;
use super::url::AdminUrl;
use super::{Options, hba, is_same_server};
use crate::cli::output::{note, say};
use crate::cli::setup::address::Address;
use crate::cli::setup::files::{Layout, Owner, PASSWORD, cannot, system_user};
use crate::cli::setup::{HostArgs, confirm, host_refused, random_secret, server_refused};
use crate::cli::status::clean;
use crate::config::{PostgresServerConfig, ServerConfig, TlsMode};

pub(in crate::cli::setup) const NOT_MYSQL: &str = "this cluster's source is PostgreSQL, so a MySQL or MariaDB server, or a \
    PostgreSQL replica of one, cannot join it: pass --server postgres://..., --data-directory or --witness";

/// What the command line names.
pub(in crate::cli::setup) enum Target {
    Server(AdminUrl),
    Directory { path: PathBuf, port: u16 },
}

/// The same, after the checks that need no coordinator.
pub(in crate::cli::setup) enum Candidate {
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

/// A host that can have a standby, and what that takes.
pub(in crate::cli::setup) struct Standby {
    pub plan: Plan,
    candidate: Candidate,
    primary: Primary,
    /// This host, as `pg_hba.conf` writes it.
    network: String,
    /// The databases that a copy replaces. `None` for a standby that is kept.
    replaced: Option<Vec<String>>,
}

impl Standby {
    /// Changes nothing. `tls` is how the agents connect to servers.
    pub async fn inspect(
        candidate: Candidate,
        (primary, tls): (&Primary, &TlsMode),
        (options, address): (&Options, &Address),
        layout: &Layout,
    ) -> anyhow::Result<Standby> {
        let (mut config, owner, pid_file) = match &candidate {
            Candidate::Running(server) => {
                check_server(server, primary, layout).await?;
                say(describe(server))?;
                (
                    server.directory.config.clone(),
                    owner_of(&server.directory)?,
                    Some(&*server.facts.pid_file),
                )
            }
            Candidate::Empty(directory, owner) => {
                let bin_directory = find_programs(directory, primary.system.major)?;
                say(clean(&format!("Server:  a new one, in {}", directory.path().display())))?;
                (PostgresServerConfig { bin_directory, ..directory.config.clone() }, *owner, None)
            }
        };
        (config.database, config.connection.user) =
            (primary.database.clone(), primary.user.clone());
        config.connection.tls = tls.clone();
        if matches!(tls, TlsMode::VerifyFull { .. }) {
            config.connection.host.clone_from(&address.host);
        }
        let mut plan = Plan::new((config, owner), (pid_file, &primary.networks), options, layout)?;
        let replaced = match &candidate {
            Candidate::Running(server)
                if server.state.in_recovery && server.facts.system == primary.system =>
            {
                plan.fix_settings(server, address).await?;
                plan.admit_agents(server).await?;
                None
            }
            Candidate::Running(server) => {
                plan.admit_agents(server).await?;
                Some(user_databases(server).await?)
            }
            Candidate::Empty(..) => Some(Vec::new()),
        };
        if pid_file.is_none() && options.postgres_unit.is_none() {
            plan.warnings.push(
                "nothing starts this server after a reboot; --postgres-unit names a unit for it"
                    .to_owned(),
            );
        }
        let network = hba::network(&address.ip.to_string()).map_err(host_refused)?;
        let standby = Standby { plan, candidate, primary: primary.clone(), network, replaced };
        Box::pin(standby.probe_source()).await?;
        Ok(standby)
    }

    /// The password comes only with the use of the invitation. A wrong one shows whether `pg_hba.conf` admits this host.
    async fn probe_source(&self) -> anyhow::Result<()> {
        let own = self.plan.login(&random_secret());
        let source = self.primary.servers.iter().find(|server| server.is_source);
        let source = source
            .ok_or_else(|| server_refused("the source's agent has not run yet: start it first"))?;
        if own.tls != TlsMode::Disabled {
            // The CA is not on this host yet.
            return Ok(());
        }
        match Client::connect(&source.login(&own)).await {
            Ok(client) => client.close().await,
            Err(error) if error.kind == Kind::Login && !error.text.contains("pg_hba.conf") => {}
            Err(error) => return Err(server_refused(self.unreachable(source, &own, &error)).into()),
        }
        Ok(())
    }

    fn unreachable(&self, server: &MemberServer, own: &ServerConfig, error: &Error) -> String {
        let (member, line) = (&server.member, hba::line(own, &self.network));
        clean(&match error.kind {
            Kind::Login => format!(
                "{error}. On {member}, add `{line}` at the top of pg_hba.conf, and reload the server"
            ),
            _ => format!(
                "{error}. Check the firewall, and listen_addresses on {member}, which changes only at a restart"
            ),
        })
    }

    /// Shows the changes and asks, unless the flags answer.
    pub fn confirm(&self, yes: bool, overwrite: bool) -> anyhow::Result<()> {
        self.plan.show()?;
        say(match (&self.replaced, &self.candidate) {
            (None, _) => {
                "\nThe standby keeps its data. From the agent's start on, it gets its WAL from the agent."
            }
            (_, Candidate::Empty(..)) => {
                "\nThe agent copies the source with pg_basebackup, and starts the server."
            }
            _ => {
                "\nThe agent stops this server, replaces its data and roles with a copy of the source, and starts it."
            }
        })?;
        if let Some(databases) = self.replaced.as_ref().filter(|databases| !databases.is_empty()) {
            say(format!(
                "Seeding DELETES these databases on it: {}",
                clean(&databases.join(", "))
            ))?;
            confirm(overwrite, "\nDelete these databases?", "--overwrite")?;
        }
        confirm(yes, "\nMake these changes?", "--yes")
    }

    /// Prepares the host, before the invitation is used.
    pub async fn apply(&self) -> anyhow::Result<()> {
        match &self.candidate {
            Candidate::Running(server) => self.plan.apply(Some(server)).await,
            Candidate::Empty(directory, owner) => {
                create(directory.path(), *owner)
                    .with_context(|| cannot("create", directory.path()))?;
                directory.check_programs(self.primary.system.major).await?;
                self.plan.apply(None).await
            }
        }
    }

    /// Tries the agent's logins and requests the copy. Returns `[agent.postgres_server]`.
    pub async fn finish(&self, password: &str) -> anyhow::Result<String> {
        self.plan.layout.write_secret(PASSWORD, password)?;
        let own = self.plan.login(password);
        for server in &self.primary.servers {
            let Err(error) =
                Box::pin(check_logins(&server.login(&own), &self.primary.database)).await
            else {
                continue;
            };
            let text = self.unreachable(server, &own, &error);
            anyhow::ensure!(
                !server.is_source,
                server_refused(format!("{text}. Then run this command again"))
            );
            note(format!("warning: {text}"));
        }
        match (&self.replaced, &self.candidate) {
            (None, _) => Box::pin(self.plan.check_own_logins(password)).await?,
            (Some(databases), Candidate::Running(server)) => {
                if !server.state.in_recovery {
                    // So the agent sees a database that appears after the confirmation, and deletes nothing then.
                    server.session.create_agent_role(&own.user, password).await?;
                }
                self.plan.layout.request_seed(databases.clone(), true)?;
            }
            (Some(_), Candidate::Empty(..)) => self.plan.layout.request_seed(Vec::new(), false)?,
        }
        Ok(self.plan.finish())
    }
}

async fn check_server(
    server: &LocalServer,
    primary: &Primary,
    layout: &Layout,
) -> anyhow::Result<()> {
    let own = &server.facts.system;
    primary.system.admit(&System { major: own.major, ..primary.system.clone() })?;
    if *own == primary.system && process(&server.facts) == primary.process {
        return Err(
            server_refused("this server is the cluster's source; name another server").into()
        );
    }
    if *own != primary.system && layout.secret(PASSWORD)?.is_none() {
        server.check_no_role(&primary.user).await?;
    }
    Ok(())
}

/// The databases that a copy would delete. One that `initdb` has made counts only if it has tables.
async fn user_databases(server: &LocalServer) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    let all = "SELECT datname FROM pg_database WHERE datname <> 'template0' ORDER BY 1";
    for name in server.session.column(all).await? {
        if ["postgres", "template1"].contains(&name.as_str()) {
            // Lower object IDs are those of `initdb`.
            let sql = "SELECT EXISTS(SELECT FROM pg_class WHERE oid >= 16384)";
            if !server.login.open(&name).await?.holds(sql).await? {
                continue;
            }
        }
        names.push(name);
    }
    Ok(names)
}

/// The directory of the source's version of the server. `None`: it is in PATH.
fn find_programs(directory: &DataDirectory, major: u32) -> anyhow::Result<Option<PathBuf>> {
    let program = directory.program("postgres", Some(major));
    let output = Command::new(&program).arg("--version").output();
    let output = output
        .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        .unwrap_or_default();
    let version = output.split_whitespace().nth(2).unwrap_or_default();
    if version.split(|letter: char| !letter.is_ascii_digit()).next() == Some(&major.to_string()) {
        return Ok(program.parent().filter(|parent| parent.is_absolute()).map(Path::to_owned));
    }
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
fn create(path: &Path, Owner { user, group }: Owner) -> std::io::Result<()> {
    if !path.exists() {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::DirBuilder::new().mode(0o700).create(path)?;
        chown(path, Some(user), Some(group))?;
    }
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
}
