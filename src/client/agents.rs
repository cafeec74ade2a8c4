//! A client for the subcommands that call the members' agents one by one.

use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::{MemberStatus, Status};
use plimsoll_node::config::ConfigFile;
use plimsoll_node::explain::MysqlOnly;
use plimsoll_replication::report::MemberRole;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::api::{Api, CoordinatorAddress};
use super::discovery::{Discovery, of_member};
use crate::cluster::reachable;
use crate::explain::{Code, Coded};
use crate::http::Refusal;
use crate::http::{Answer, Client};

/// The cluster's agents, as the coordinator lists them.
pub(crate) struct Agents {
    client: Client,
    pub status: Status,
    /// The configuration file that applies to this command.
    pub file: Option<ConfigFile>,
}

impl Agents {
    /// Each request may take `within`.
    pub fn of(coordinator: CoordinatorAddress, within: Duration) -> anyhow::Result<Agents> {
        let api = Api::new(coordinator)?;
        Agents::known(&api.discovery, api.get_json("/v1/status")?, within)
    }

    /// The agents listed in `status`.
    pub fn known(
        discovery: &Discovery,
        status: Status,
        within: Duration,
    ) -> anyhow::Result<Agents> {
        Ok(Agents { client: discovery.client(within)?, status, file: discovery.file().cloned() })
    }

    /// As [`Agents::of`], but fails if the source is PostgreSQL.
    pub fn of_mysql(
        feature: MysqlOnly,
        coordinator: CoordinatorAddress,
        within: Duration,
    ) -> anyhow::Result<Agents> {
        let agents = Agents::of(coordinator, within)?;
        require_mysql(feature, &agents.status)?;
        Ok(agents)
    }

    /// The member of that name, which must have a MySQL or MariaDB server.
    pub fn with_server(&self, name: &str) -> anyhow::Result<&MemberStatus> {
        let member = self.with_database(name)?;
        if member.is_postgres_replica() {
            let text = format!(
                "{name} is a PostgreSQL replica, and this needs a member with a MySQL or MariaDB server"
            );
            return Err(Coded::new(Code::WRONG_MEMBER, text).into());
        }
        Ok(member)
    }

    /// The member of that name, which must have a server of any engine.
    pub fn with_database(&self, name: &str) -> anyhow::Result<&MemberStatus> {
        let wrong = |text: String| Coded::new(Code::WRONG_MEMBER, text);
        let member = self.status.members.iter().find(|member| member.name == name);
        let member = member.ok_or_else(|| {
            wrong(format!("there is no member {name}; `plimsoll status` lists the members"))
        })?;
        if member.role == MemberRole::Witness {
            return Err(wrong(format!("{name} is a witness: it has no server")).into());
        }
        Ok(member)
    }

    pub fn post<T: DeserializeOwned>(
        &self,
        member: &MemberStatus,
        path: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<T> {
        Agents::request(member, |http| self.client.post(http, path, Some(body)))
    }

    pub fn get<T: DeserializeOwned>(&self, member: &MemberStatus, path: &str) -> anyhow::Result<T> {
        Agents::request(member, |http| self.client.get(http, path))
    }

    fn request<T: DeserializeOwned>(
        member: &MemberStatus,
        send: impl FnOnce(&str) -> Result<Answer, plimsoll_node::Error>,
    ) -> anyhow::Result<T> {
        let name = &member.name;
        let http = http_address(member).ok_or_else(|| {
            let text = format!("the agent of {name} has not registered yet: start it first");
            Coded::new(Code::WRONG_MEMBER, text)
        })?;
        let answer = send(&http).map_err(anyhow::Error::new);
        let Answer { status, text } = answer.with_context(|| {
            let text =
                format!("cannot reach the agent of {name} at {http} (check that it is running)");
            Coded::new(Code::PEER_UNREACHABLE, text)
        })?;
        let strange = || {
            Coded::new(
                Code::NOT_A_COORDINATOR,
                format!("unexpected response from the agent at {http}: {status}: {text}"),
            )
        };
        if status == 200 {
            return serde_json::from_str(&text).with_context(strange);
        }
        Err(match serde_json::from_str(&text) {
            Ok(Refusal { error, code, .. }) => Coded::new(code, error).into(),
            Err(_) => strange().into(),
        })
    }
}

/// Refuses `feature` if the source is PostgreSQL.
pub(crate) fn require_mysql(feature: MysqlOnly, status: &Status) -> Result<(), Coded> {
    if status.log_format.is_postgres() { Err(feature.refusal()) } else { Ok(()) }
}

/// Whether the member has a MySQL or MariaDB server.
pub(crate) fn has_server(member: &MemberStatus) -> bool {
    member.role != MemberRole::Witness && !member.is_postgres_replica()
}

/// Where the member's agent serves HTTP; `None` until it has registered.
pub(crate) fn http_address(member: &MemberStatus) -> Option<String> {
    Some(of_member(member.http.as_deref()?, &member.listen))
}

/// The host and port of the source's server: those `given` with --source, or else those that its agent reports.
pub(crate) fn source_address(
    source: &MemberStatus,
    given: Option<&str>,
) -> anyhow::Result<(String, u16)> {
    let Some(given) = given else {
        let server = source.server.as_ref().ok_or_else(|| {
            let text = "the source's agent has not reported its server's address yet; pass --source HOST:PORT";
            Coded::new(Code::WRONG_MEMBER, text)
        })?;
        return Ok((reachable(&server.host, &source.listen).to_owned(), server.port));
    };
    let parts = plimsoll_node::address::split(given);
    let bad = || Coded::new(Code::CONFIG_ADDRESS, format!("--source {given}: expected HOST:PORT"));
    let (host, port) = parts.ok_or_else(bad)?;
    Ok((host.to_owned(), port))
}
