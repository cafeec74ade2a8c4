//! Checks the agent's access to the data directory, PostgreSQL's programs, and each member's server.

use std::path::Path;

use plimsoll_coordinator::Status;
use plimsoll_node::address;
use plimsoll_node::config::{AgentConfig, PostgresServerConfig, ServerConfig};
use plimsoll_postgres::admin::check_logins;
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::facts::Facts;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::{Error, Kind};

use crate::client::api::{Api, CoordinatorAddress};
use crate::doctor::{Finding, Verdict};
use crate::explain::Code;
use crate::setup::postgres_source::hba;
use crate::setup::postgres_source::primary::MemberServer;

pub(super) async fn directory(directory: &DataDirectory, facts: &Facts) -> Finding {
    let check = async {
        directory.confirm(&facts.pid_file)?;
        directory.check_programs(facts.system.major).await?;
        directory.control().await?;
        let programs =
            ["pg_ctl", "pg_rewind"].map(|name| directory.program(name, Some(facts.system.major)));
        match programs.iter().find(|program| program.is_absolute() && !program.is_file()) {
            Some(missing) => Err(Error::new(
                Kind::Program,
                format!("{} is missing: install it", missing.display()),
            )),
            None => Ok(()),
        }
    };
    match Box::pin(check).await {
        Ok(()) => {
            let what = format!(
                "the data directory {} and PostgreSQL's programs are usable",
                directory.path().display()
            );
            Finding::good("data_directory", what)
        }
        Err(error) => {
            Finding::new("data_directory", Verdict::Wrong, &*error.text).code(error.code())
        }
    }
}

pub(super) async fn hba_errors(session: &Session) -> Result<Option<Finding>, Error> {
    let errors = session.hba_errors().await?;
    let what = format!(
        "pg_hba.conf has errors, so the server would not start again: {}",
        errors.join("; ")
    );
    Ok((!errors.is_empty())
        .then(|| Finding::new("pg_hba", Verdict::Wrong, what).by_hand("correct those lines")))
}

/// Red Hat's policy for the server does not know the agent's socket.
pub(super) fn selinux(facts: &Facts) -> Option<Finding> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let context = read(&format!("/proc/{}/attr/current", facts.pid_file.lines().next()?));
    let is_confined =
        context.contains(":postgresql_t:") && read("/sys/fs/selinux/enforce").trim() == "1";
    let what = "SELinux confines the server, and may keep it from connecting to the agent's socket as a standby";
    let fix = "if `ausearch -m avc -c postgres` shows denials, allow them with audit2allow";
    is_confined.then(|| Finding::new("selinux", Verdict::Warning, what).by_hand(fix))
}

/// Finds the parts of the source's configuration that this standby lacks. Configuration is not replicated.
async fn differences(
    own: &PostgresServerConfig,
    facts: &Facts,
    source: &ServerConfig,
) -> Result<Vec<Finding>, Error> {
    let (ours, theirs) =
        (Session::connect(own).await?, Session::connect_to(source, &own.database).await?);
    let (of_source, mut findings) = (Facts::read(&theirs).await?, Vec::new());
    for name in ["ssl", "archive_mode", "shared_preload_libraries"] {
        let (here, there) = (facts.get(name), of_source.get(name));
        if here != there {
            let what = format!(
                "{name} is {there:?} at the source, and would be {here:?} after a failover to this server"
            );
            findings.push(
                Finding::new(name, Verdict::Warning, what)
                    .by_hand("set it here as at the source, and restart"),
            );
        }
    }
    let agent = &own.connection.user;
    let (rules, mut missing) = (ours.hba_rules(agent).await?, theirs.hba_rules(agent).await?);
    missing.retain(|rule| !rules.contains(rule));
    if !missing.is_empty() {
        let what = format!(
            "pg_hba.conf lacks rules of the source's, so clients may be refused after a failover to this server: {}",
            missing.join("; ")
        );
        findings.push(
            Finding::new("pg_hba", Verdict::Warning, what)
                .by_hand("add them, and reload the server"),
        );
    }
    Ok(findings)
}

/// Logs in at the agent's own server, and at every member's as the coordinator lists them.
pub(super) async fn logins(
    file: &Path,
    agent: &AgentConfig,
    own: &PostgresServerConfig,
    facts: &Facts,
) -> Vec<Finding> {
    let (host, port) = (own.connection.host.clone(), own.connection.port);
    let mut servers = vec![MemberServer {
        member: agent.name.to_string(),
        host: host.clone(),
        port,
        is_source: false,
    }];
    let (coordinator, mut findings) = (CoordinatorAddress::of(file), Vec::new());
    // The lookup blocks, and may start a runtime of its own.
    let status =
        tokio::task::spawn_blocking(|| Api::new(coordinator)?.get_json::<Status>("/v1/status"))
            .await;
    match status.map_err(anyhow::Error::new).flatten() {
        Ok(status) => {
            let all = MemberServer::all(&status).into_iter();
            servers.extend(all.filter(|server| (&server.host, server.port) != (&host, port)));
        }
        Err(_) => findings.push(Finding::new(
            "login",
            Verdict::Note,
            "no coordinator answers, so the other servers were not tried",
        )),
    }
    for (index, server) in servers.iter().enumerate() {
        let MemberServer { member, host, port, .. } = server;
        let login = server.login(&own.connection);
        let error = match Box::pin(check_logins(&login, &own.database)).await {
            Ok(()) => {
                let what = format!(
                    "the agent can log in at {member} ({}), for SQL and for replication",
                    address::join(host, *port)
                );
                findings.push(Finding::good("login", what));
                if server.is_source && *member != agent.name.as_str() {
                    let compared = Box::pin(differences(own, facts, &login)).await;
                    findings.extend(compared.unwrap_or_else(|error| {
                        vec![Finding::new(
                            "settings",
                            Verdict::Note,
                            format!("not compared with the source's: {error}"),
                        )]
                    }));
                }
                continue;
            }
            Err(error) => error,
        };
        let fix = match error.kind {
            Kind::Login => format!(
                "on {member}, add `{}` at the top of pg_hba.conf, with the members' network, and reload the server",
                hba::line(&own.connection, "NETWORK")
            ),
            _ if *member == agent.name.as_str() => format!(
                "listen_addresses is {:?}: add {host}, and restart the server",
                facts.get("listen_addresses")
            ),
            _ => format!(
                "on {member}, check that the server runs, its listen_addresses, and the firewall"
            ),
        };
        // The way to another server matters only when that is the source.
        let is_needed = index == 0 || server.is_source && *member != agent.name.as_str();
        let verdict = if is_needed { Verdict::Wrong } else { Verdict::Warning };
        findings.push(
            Finding::new("login", verdict, error.text).code(Code::POSTGRES_SERVER).by_hand(fix),
        );
    }
    findings
}
