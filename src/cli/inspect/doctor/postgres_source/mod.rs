//! `plimsoll doctor` for a PostgreSQL source or one of its standbys.
//!
//! `server` has what SQL shows, and `access` the files, programs and logins that the agent needs.

mod access;
mod server;

use std::path::Path;

use plimsoll_node::address;
use plimsoll_node::config::{AgentConfig, Config};
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::facts::{Facts, State};

use super::{Args, Report, fix};
use crate::doctor::{self, Role};
use crate::setup::postgres_source::Options;
use crate::setup::postgres_source::local_server::{LocalServer, Login};
use crate::setup::url::AdminUrl;
use crate::terminal::failure::Usage;
use crate::terminal::output::note;

/// A server to check.
pub(super) struct Subject<'a> {
    login: Login,
    /// The database to log in to.
    database: String,
    directory: DataDirectory,
    /// The configuration file and its agent. `None` before set-up.
    member: Option<(&'a Path, &'a AgentConfig)>,
}

impl<'a> Subject<'a> {
    /// The server of `[agent.postgres_server]`, if the file has that table.
    pub fn of(config: &'a Config) -> Option<Subject<'a>> {
        let agent = config.agent.as_ref()?;
        let server = agent.postgres_server()?;
        Some(Subject {
            login: Login::of_agent(&server.connection),
            database: server.database.clone(),
            directory: DataDirectory { config: server.clone(), work: agent.data_dir.clone() },
            member: Some((&config.path, agent)),
        })
    }

    /// The server of `--source`.
    pub async fn at(url: &str, password_file: Option<&Path>) -> anyhow::Result<Subject<'a>> {
        let url = AdminUrl::parse(url).map_err(|why| Usage(format!("--source: {why}")))?;
        let options = Options::default();
        let LocalServer { login, directory, .. } =
            Box::pin(LocalServer::log_in(&url, password_file, &options)).await?;
        Ok(Subject { login, database: url.0.database, directory, member: None })
    }

    pub async fn examine(&self, role: Option<Role>) -> anyhow::Result<Report> {
        let session = self.login.open(&self.database).await?;
        let (facts, state) = (Facts::read(&session).await?, State::read(&session).await?);
        // Standbys have no slots, so a server in recovery that has them is a source that has restarted.
        let role = role.unwrap_or(if state.in_recovery && state.slots == 0 {
            Role::Replica
        } else {
            Role::Source
        });
        let free_bytes = wal::free_bytes(&self.directory.path().join("pg_wal")).ok();
        let mut findings = server::settings(&session, &facts, free_bytes).await?;
        findings.extend(server::commits(&session, &facts, &state).await?);
        findings.extend(server::replication(&session, &facts, &state).await?);
        let failover_slots = self.directory.config.failover_slots;
        findings.extend(server::other_slots(&session, &facts, &state, failover_slots).await?);
        findings.extend(server::unlogged_tables(&session, &self.login).await?);
        findings.push(access::directory(&self.directory, &facts).await);
        findings.extend(access::hba_errors(&session).await?);
        findings.extend(access::selinux(&facts));
        if let Some((file, agent)) = self.member {
            findings.extend(
                Box::pin(access::logins(file, agent, &self.directory.config, &facts)).await,
            );
        }
        findings.sort_by_key(|finding| finding.verdict);
        let connection = &self.directory.config.connection;
        Ok(Report {
            member: self
                .member
                .map_or_else(|| "this host".to_owned(), |(_, agent)| agent.name.to_string()),
            server: address::join(&connection.host, connection.port),
            role,
            version: format!("PostgreSQL {}", facts.get("server_version")),
            findings,
            facts: None,
        })
    }

    /// Runs the report's statements, after asking.
    pub async fn fix(&self, args: &Args, report: &Report) -> anyhow::Result<()> {
        let statements: Vec<String> =
            doctor::statements(&report.findings).into_iter().map(str::to_owned).collect();
        if statements.is_empty() || !fix::agreed(args, &report.member, &statements)? {
            return Ok(());
        }
        let session = self.login.open(&self.database).await?;
        for statement in &statements {
            session
                .rows(statement)
                .await
                .map_err(|error| error.during(format!("run {statement}")))?;
        }
        session.alter_system(&[]).await?;
        // New sessions have the new settings once the postmaster has passed the signal on.
        session.rows("SELECT pg_sleep(0.2)").await?;
        note(format!("{}: done", report.member));
        Ok(())
    }
}
