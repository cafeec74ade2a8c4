//! The information that the coordinator sends a joining standby.

use anyhow::Context;
use plimsoll_coordinator::{MemberStatus, Status};
use plimsoll_node::config::ServerConfig;
use plimsoll_postgres::facts::Facts;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::timeline::System;
use serde::{Deserialize, Serialize};

use crate::cluster::reachable;

/// The source's server. It holds no secret.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Primary {
    /// The agents' role.
    pub user: String,
    /// The database that they log in to.
    pub database: String,
    pub system: System,
    /// The start of its `postmaster.pid`, which tells it from a promoted copy.
    pub process: String,
    /// The networks from which the primary's `pg_hba.conf` admits the role.
    pub networks: Vec<String>,
    /// All members' servers.
    pub servers: Vec<MemberServer>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MemberServer {
    pub member: String,
    pub host: String,
    pub port: u16,
    pub is_source: bool,
}

impl MemberServer {
    /// Where other hosts reach each member's server.
    pub fn all(status: &Status) -> Vec<MemberServer> {
        let of = |member: &MemberStatus| {
            let server = member.server.as_ref()?;
            Some(MemberServer {
                member: member.name.clone(),
                host: reachable(&server.host, &member.listen).to_owned(),
                port: server.port,
                is_source: member.name == status.source,
            })
        };
        status.members.iter().filter_map(of).collect()
    }

    /// An agent's `own` login, at this server.
    pub fn login(&self, own: &ServerConfig) -> ServerConfig {
        ServerConfig { host: self.host.clone(), port: self.port, ..own.clone() }
    }
}

impl Primary {
    pub async fn read(
        login: &ServerConfig,
        database: &str,
        status: &Status,
    ) -> anyhow::Result<Primary> {
        let read = async {
            let session = Session::connect_to(login, database).await?;
            anyhow::Ok((Facts::read(&session).await?, session.hba_networks(&login.user).await?))
        };
        let unreadable =
            || format!("the coordinator cannot read the settings of {}", status.source);
        let (facts, networks) = read.await.with_context(unreadable)?;
        Ok(Primary {
            user: login.user.clone(),
            database: database.to_owned(),
            process: process(&facts),
            system: facts.system,
            networks,
            servers: MemberServer::all(status),
        })
    }
}

/// The process ID, directory, start time and port.
pub(crate) fn process(facts: &Facts) -> String {
    facts.pid_file.lines().take(4).collect::<Vec<_>>().join("\n")
}
