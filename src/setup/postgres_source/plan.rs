//! What must change on a host so that its PostgreSQL server can be a member, and the steps that change it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::config::{PostgresServerConfig, Secret, ServerConfig, TlsMode};
use plimsoll_postgres::admin::check_logins;
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::{Error, Kind, checks};

use super::altered::Altered;
use super::local_server::{LocalServer, listens};
use super::settings::Change;
use super::systemd::Service;
use super::{Options, hba};
use crate::explain::{Code, Coded};
use crate::setup::host::address::Address;
use crate::setup::host::config_text;
use crate::setup::host::files::{Layout, Owner};
use crate::setup::host::systemd;
use crate::setup::{host_refused, list, server_refused};
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// A reload, and a new role's way to a standby, take a moment.
const LOGIN_ATTEMPTS: u32 = 10;
const LOGIN_PAUSE: Duration = Duration::from_millis(200);

/// The changes on one host.
pub(crate) struct Plan {
    /// Its files belong to the server's user.
    pub layout: Layout,
    pub(crate) config: PostgresServerConfig,
    pub(crate) warnings: Vec<String>,
    /// Besides those of `changes`.
    pub(crate) statements: Vec<String>,
    owner: Owner,
    service: Service,
    changes: Vec<Change>,
    /// The settings without which the agent cannot start, and which need a restart.
    restart: Vec<&'static str>,
    /// The networks from which the agents log in.
    networks: Vec<String>,
    hba_lines: Vec<String>,
    hba: Option<hba::Addition>,
    /// Where other hosts reach the server already.
    public_host: Option<String>,
}

impl Plan {
    /// The service's part. `pid_file` is that of a running server, and `networks` are the source's.
    pub(crate) fn new(
        (mut config, owner): (PostgresServerConfig, Owner),
        (pid_file, networks): (Option<&str>, &[String]),
        options: &Options,
        layout: &Layout,
    ) -> anyhow::Result<Plan> {
        let (agent_dir, directory) = (layout.agent_dir(), &config.data_directory);
        if !plimsoll_postgres::socket_fits(&agent_dir) {
            let text = "has the agent's Unix socket, so its path must be short and without a comma; pass another --data-dir";
            return Err(host_refused(format!("{} {text}", agent_dir.display())).into());
        }
        if agent_dir.starts_with(directory) || layout.config.starts_with(directory) {
            let text = "--config and --data-dir must be outside the server's data directory, which a rebuild empties";
            return Err(host_refused(text).into());
        }
        if directory.to_str().is_none_or(|path| path.contains(char::is_control)) {
            return Err(host_refused(
                "the data directory's path must be UTF-8, without control characters",
            )
            .into());
        }
        let unit = options.postgres_unit.clone().or_else(|| systemd::unit_of(pid_file?));
        let service = Service::plan(unit.as_deref(), (directory, owner), layout.is_packaged())?;
        (config.start_command, config.stop_command) =
            (service.start_command.clone(), service.stop_command.clone());
        let inherited = networks.iter().filter_map(|network| hba::network(network).ok()).collect();
        let choices = [options.allow_from.clone(), inherited];
        let networks = choices
            .into_iter()
            .find(|list| !list.is_empty())
            .unwrap_or_else(|| vec!["samenet".to_owned()]);
        let networks = ["samehost"].into_iter().chain(networks.iter().map(String::as_str));
        let networks: Vec<String> = networks.map(str::to_owned).collect();
        Ok(Plan {
            layout: layout.owned_by(owner),
            hba_lines: networks
                .iter()
                .map(|network| hba::line(&config.connection, network))
                .collect(),
            networks,
            config,
            warnings: Vec::new(),
            statements: Vec::new(),
            owner,
            service,
            changes: Vec::new(),
            restart: Vec::new(),
            hba: None,
            public_host: None,
        })
    }

    /// Adds the lines for the server's `pg_hba.conf`. They come first there, so they demand TLS if other lines do.
    pub(crate) async fn admit_agents(&mut self, server: &LocalServer) -> anyhow::Result<()> {
        let login = &mut self.config.connection;
        if server.session.hba_demands_tls(&login.user).await? {
            login.tls = login.tls.at_least_preferred();
        }
        // A `hostssl` line admits nobody at a server without TLS.
        let has_tls = login.tls == TlsMode::Preferred && server.facts.get("ssl") == "on";
        let line =
            |network: &String| hba::line_with(has_tls || login.tls.is_required(), login, network);
        self.hba_lines = self.networks.iter().map(line).collect();
        self.hba = Some(hba::Addition::inspect(server, &self.hba_lines).await?);
        Ok(())
    }

    /// Adds the settings of a server that keeps its data, or refuses it.
    pub(crate) async fn fix_settings(
        &mut self,
        server: &LocalServer,
        address: &Address,
    ) -> anyhow::Result<()> {
        let facts = &server.facts;
        let free_bytes = wal::free_bytes(&server.directory.path().join("pg_wal")).ok();
        let mut blockers = Vec::new();
        for problem in checks::problems(facts) {
            let is_offered = problem.refuses
                || ["wal_log_hints", "max_slot_wal_keep_size"].contains(&problem.topic);
            match Change::of(problem.topic, facts, free_bytes).filter(|_| is_offered) {
                Some(change) => {
                    self.restart.extend(problem.refuses.then_some(change.name));
                    self.changes.push(change);
                }
                // Without a limit, our slot fills the disk while the agent is stopped.
                None if problem.topic == "max_slot_wal_keep_size" && !server.state.in_recovery => {
                    blockers.push(format!(
                        "{}. The limit also applies to the server's other slots, so choose it yourself: ALTER \
                         SYSTEM SET max_slot_wal_keep_size = '…GB'; SELECT pg_reload_conf()",
                        problem.text
                    ));
                }
                None if problem.refuses => blockers.push(problem.sentence()),
                None => self.warnings.push(problem.sentence()),
            }
        }
        blockers.extend(self.choose_host(server, address));
        if !blockers.is_empty() {
            return Err(server_refused(clean(&blockers.join(". "))).into());
        }
        let written = server.session.altered().await?;
        self.changes.retain(|change| written.get(change.name) != Some(&change.value));
        if self.restart.contains(&"max_wal_senders") {
            self.warnings.push(
                "raise max_wal_senders on existing standbys first, or their replay pauses"
                    .to_owned(),
            );
        }
        if server.directory.path().join("patroni.dynamic.json").exists() {
            self.warnings.push(
                "Patroni has managed this server: turn it off, or two programs promote servers"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Decides where the agent connects. Returns the reason if the server cannot be used.
    fn choose_host(&mut self, server: &LocalServer, address: &Address) -> Option<String> {
        let setting = server.facts.get("listen_addresses");
        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        let checks_name = matches!(self.config.connection.tls, TlsMode::VerifyFull { .. });
        let loopback = loopback.into_iter().find(|ip| !checks_name && listens(setting, *ip));
        self.config.connection.host =
            loopback.map_or_else(|| address.host.clone(), |ip| ip.to_string());
        if listens(setting, address.ip) {
            self.public_host = Some(address.host.clone());
            return None;
        }
        let lack = format!(
            "listen_addresses is {setting:?}, so other hosts cannot connect at {}",
            address.host
        );
        let Some(change) = Change::listen_at(address.ip, &server.facts) else {
            return Some(format!(
                "{lack}: add that address on the server's command line, and restart"
            ));
        };
        self.restart.extend(loopback.is_none().then_some(change.name));
        self.changes.push(change);
        self.warnings
            .push(format!("{lack}. Restart the server before another server joins or follows it"));
        None
    }

    pub fn show(&self) -> std::io::Result<()> {
        list("Warnings", &self.warnings)?;
        let changes = self.changes.iter().map(|change| {
            let when = if change.at_restart { "  -- takes effect at the next restart" } else { "" };
            format!("{};{when}", change.statement())
        });
        list(
            "Statements to run",
            &changes.chain(self.statements.iter().cloned()).collect::<Vec<_>>(),
        )?;
        self.hba.iter().try_for_each(hba::Addition::show)?;
        self.service.show()
    }

    /// Fails with PLM142 if the agent cannot start without a restart. The layout's directories must exist.
    pub(crate) async fn apply(&self, server: Option<&LocalServer>) -> anyhow::Result<()> {
        self.check_access()?;
        self.service.apply(self.owner, server.is_some())?;
        let Some(server) = server else { return Ok(()) };
        self.hba.iter().try_for_each(hba::Addition::write)?;
        let changes: Vec<_> =
            self.changes.iter().map(|change| (change.name, Some(&*change.value))).collect();
        Altered::record(&self.layout, &server.session, &self.changes).await?;
        server.session.alter_system(&changes).await?;
        if self.restart.is_empty() {
            return Ok(());
        }
        let text = format!(
            "restart the server, then run this command again: {} can change only at startup",
            self.restart.join(" and ")
        );
        Err(Coded::new(Code::SETUP_RESTART, text).into())
    }

    /// Root writes files that the server's user must be able to use.
    fn check_access(&self) -> anyhow::Result<()> {
        if !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        let Owner { user, group } = self.owner;
        for (access, directory) in
            [("-x", self.layout.beside_config(".")), ("-w", self.layout.agent_dir())]
        {
            let status =
                Command::new("test").arg(access).arg(&directory).uid(user).gid(group).status();
            if !status.context("cannot run test(1)")?.success() {
                return Err(host_refused(format!(
                    "Plimsoll runs as the server's system user ({user}), who cannot use {}: give that user access to it \
                     and to its parents, or pass --config and --data-dir with other directories",
                    directory.display()
                ))
                .into());
            }
        }
        Ok(())
    }

    pub(crate) fn login(&self, password: &str) -> ServerConfig {
        ServerConfig { password: Secret::new(password), ..self.config.connection.clone() }
    }

    /// Logs in at this host's server, as its own agent and as the others will.
    pub(crate) async fn check_own_logins(&self, password: &str) -> anyhow::Result<()> {
        let own = self.login(password);
        let public = self.public_host.clone().filter(|host| *host != own.host);
        for login in
            [own.clone()].into_iter().chain(public.map(|host| ServerConfig { host, ..own.clone() }))
        {
            let text = format!(
                "the agents' role cannot log in. The server's pg_hba.conf needs these lines at its top: {}. \
                 A standby that gets no WAL lacks the role or its password: pass --overwrite to copy it again",
                self.hba_lines.join("; ")
            );
            self.wait_for_login(&login).await.context(server_refused(clean(&text)))?;
        }
        Ok(())
    }

    async fn wait_for_login(&self, login: &ServerConfig) -> Result<(), Error> {
        for _ in 1..LOGIN_ATTEMPTS {
            match Box::pin(check_logins(login, &self.config.database)).await {
                Err(error) if error.kind == Kind::Login => tokio::time::sleep(LOGIN_PAUSE).await,
                other => return other,
            }
        }
        Box::pin(check_logins(login, &self.config.database)).await
    }

    /// Returns `[agent.postgres_server]`, and reminds of the restart.
    pub(crate) fn finish(&self) -> String {
        let later: Vec<&str> =
            self.changes.iter().filter(|one| one.at_restart).map(|one| one.name).collect();
        if !later.is_empty() {
            note("");
            note(format!("Restart the server when it suits you, for {}.", later.join(" and ")));
        }
        config_text::postgres_server(&self.config)
    }
}

/// The user and group of a data directory.
pub(crate) fn owner_of(directory: &DataDirectory) -> Result<Owner, Error> {
    directory.owner().map(|(user, group)| Owner { user, group })
}
