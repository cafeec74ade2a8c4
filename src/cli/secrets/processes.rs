//! The processes of the cluster that have some secret, and the requests to them.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_coordinator::{CoordinatorState, Status};
use plimsoll_node::cluster_ca::CaSeeds;
use plimsoll_node::config::{ConfigFile, Encryption, HttpAccess, OwnHttps, Secret};
use plimsoll_node::rotation::{Reply, Request, Step, Subject};

use super::refused;
use crate::client::agents::{has_server, http_address};
use crate::client::api::{Api, CoordinatorAddress};
use crate::client::discovery::of_member;
use crate::explain::{Code, Coded};
use crate::http::{Answer, Client, Credentials};
use crate::terminal::escape::clean;
use crate::terminal::output::note;

/// A step can wait for a server.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// For the leader to notice that a node of the managed etcd has stopped, and for that node to be back.
const ETCD_STOPS: Duration = Duration::from_secs(2);
const ETCD_RETURNS: Duration = Duration::from_secs(60);
/// After `plimsoll encrypt` or a change of leader.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(200);

struct Process {
    name: String,
    http: String,
    /// Its node restarts when the secret changes.
    runs_etcd: bool,
}

pub(super) struct Processes<'a> {
    /// Its secrets are read again for each request.
    file: &'a ConfigFile,
    subject: Subject,
    all: Vec<Process>,
}

impl fmt::Display for Processes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all.iter().try_for_each(|one| writeln!(f, "  {}, at {}", one.name, one.http))
    }
}

impl<'a> Processes<'a> {
    /// Fails if one of them is down.
    pub fn find(file: &'a ConfigFile, subject: Subject) -> anyhow::Result<Processes<'a>> {
        let began = Instant::now();
        loop {
            match Processes::find_now(file, subject) {
                Err(_) if began.elapsed() < RECONNECTS_WITHIN => std::thread::sleep(POLL),
                found => return found,
            }
        }
    }

    fn find_now(file: &'a ConfigFile, subject: Subject) -> anyhow::Result<Processes<'a>> {
        let api = Api::new(CoordinatorAddress::of(file.path()))?;
        let status = api.status()?;
        let mut all = agents(&status, subject)?;
        if !matches!(subject, Subject::Password | Subject::Coordinator) {
            all.extend(coordinators(&api, file, &status)?);
            all.extend(routers(&status)?);
        }
        Ok(Processes { file, subject, all })
    }

    /// Returns when every process has completed the step.
    pub fn run(&self, step: Step, value: &str) -> anyhow::Result<()> {
        let outcome = match step {
            Step::Check => "nothing was changed",
            _ => "the cluster keeps working, but the change is unfinished; run this command again",
        };
        for process in &self.all {
            let name = &process.name;
            let reply = self.send(&process.http, step, value);
            if let Some(warning) = reply.with_context(|| format!("{outcome}: {name}"))?.warning {
                note(format!("warning: {name}: {}", clean(&warning)));
            }
            if process.runs_etcd && self.subject == Subject::Secret && step != Step::Check {
                note(format!("waiting for the etcd node of {name} to restart"));
                self.wait_for_etcd().context(outcome)?;
            }
        }
        Ok(())
    }

    fn send(&self, http: &str, step: Step, value: &str) -> anyhow::Result<Reply> {
        let (cluster, mut access) = (self.file.cluster()?, self.file.http(true)?);
        // HTTPS even if the cluster is not encrypted yet.
        access.own_https = Some(OwnHttps { ca: CaSeeds::of(&cluster), encryption: Encryption::On });
        let request = Request::new(self.subject, step, value, &cluster);
        let post = |token: Option<&Secret>| {
            let access =
                HttpAccess { tokens: token.into_iter().cloned().collect(), ..access.clone() };
            let client = Client::with_access(&Credentials::default(), &access, ANSWER_WITHIN)?;
            client.post(http, "/v1/secrets", Some(&request))
        };
        let mut answer = post(access.tokens.first());
        // After an interruption, this host may have a token that the other lacks.
        for token in access.tokens.iter().skip(1) {
            if answer.as_ref().is_ok_and(|answer| answer.status == 401) {
                answer = post(Some(token));
            }
        }
        let Answer { status, text } = answer.context(refused(
            "cannot reach it over HTTPS; check that it runs, and is of this version",
        ))?;
        let body: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        match (status, body["error"].as_str()) {
            (200, _) => Ok(serde_json::from_value(body)?),
            (_, why) => Err(refused(clean(why.unwrap_or(&format!("HTTP status {status}")))).into()),
        }
    }

    /// etcd must not lose a second node meanwhile.
    fn wait_for_etcd(&self) -> anyhow::Result<()> {
        let nodes = self.all.iter().filter(|process| process.runs_etcd).count();
        std::thread::sleep(ETCD_STOPS);
        let began = Instant::now();
        let is_whole = |status: Status| {
            status.coordinators.iter().filter(|one| one.state.can_lead()).count() >= nodes
        };
        while !Api::new(CoordinatorAddress::of(self.file.path()))?.status().is_ok_and(is_whole) {
            let late = refused("a node of etcd has not returned; see `plimsoll status`");
            anyhow::ensure!(began.elapsed() < ETCD_RETURNS, late);
            std::thread::sleep(POLL);
        }
        Ok(())
    }
}

/// Has a running host with a server issue an invitation for a replica.
pub(super) fn remote_invitation(file: &ConfigFile, valid_for: &str) -> anyhow::Result<String> {
    let status = Api::new(CoordinatorAddress::of(file.path()))?.status()?;
    let has_coordinator = |name: &str| {
        status
            .coordinators
            .iter()
            .any(|one| one.member.as_str() == name && one.state != CoordinatorState::Down)
    };
    let mut hosts = status
        .members
        .iter()
        .filter(|one| one.live && has_server(one) && has_coordinator(&one.name));
    let none = "no running host has both a server and a coordinator, so none can pass the agents' password on";
    let http = hosts.find_map(http_address).ok_or_else(|| Coded::new(Code::INVITATION, none))?;
    let issuer = Processes { file, subject: Subject::Invitation, all: Vec::new() };
    let reply =
        issuer.send(&http, Step::Add, valid_for).with_context(|| format!("the agent at {http}"))?;
    reply.invitation.context("the reply lacks the invitation")
}

fn is_down(name: &str) -> Coded {
    refused(format!("{name} is down, and would miss the change; start it, or remove the member"))
}

fn agents(status: &Status, subject: Subject) -> Result<Vec<Process>, Coded> {
    let members =
        status.members.iter().filter(|one| subject != Subject::Password || has_server(one));
    members
        .map(|member| {
            let name = format!("the agent of {}", clean(&member.name));
            let http =
                http_address(member).filter(|_| member.live).ok_or_else(|| is_down(&name))?;
            Ok(Process { name, http, runs_etcd: false })
        })
        .collect()
}

fn coordinators(api: &Api, file: &ConfigFile, status: &Status) -> anyhow::Result<Vec<Process>> {
    let has_etcd = status.coordinators.iter().any(|one| one.state == CoordinatorState::Standby);
    let mut all = Vec::new();
    for one in &status.coordinators {
        let name = format!("the coordinator of {}", one.member);
        let http = of_member(one.http.as_deref().ok_or_else(|| is_down(&name))?, &one.listen);
        all.push(Process { name, http, runs_etcd: has_etcd && one.state.can_lead() });
    }
    if !all.is_empty() {
        return Ok(all);
    }
    // Without a managed etcd, only the configuration lists them.
    let mut addresses = file.addresses()?.coordinators_http;
    if addresses.is_empty() {
        addresses.extend(api.address());
    }
    let text = format!("list every coordinator in http.coordinators of {}", file.path().display());
    anyhow::ensure!(addresses.len() >= api.discovery.coordinator_addresses().len(), refused(text));
    let process = |http| Process { name: "the coordinator".to_owned(), http, runs_etcd: false };
    Ok(addresses.into_iter().map(process).collect())
}

fn routers(status: &Status) -> Result<Vec<Process>, Coded> {
    let routers = status.routers.iter().map(|router| match &router.http {
        Some(http) => {
            Ok(Process { name: format!("the router of {}", plimsoll_node::address::host(&router.peer)), http: of_member(http, &router.peer), runs_etcd: false })
        }
        None => Err(refused(format!(
            "the router that connects from {} is too old, or has no router.http; correct that and restart it",
            router.peer
        ))),
    });
    routers.collect()
}
