//! `plimsoll coordinator recover`: rebuilds a lost or restored store from the members.
//!
//! It listens at the coordinator's address, and each agent that connects reports what it knows. The result is
//! a store that the next coordinator continues from. Nothing is written before enough members have answered,
//! and nothing is guessed. It does not lead, and answers no other requests.

pub(crate) mod rebuild;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use plimsoll_node::cluster::{GrantId, MemberName};
use plimsoll_node::config::CoordinatorConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::wall_clock::Time;
use plimsoll_node::wire::{Connection, Identity, Listener, PeerRole};
use plimsoll_replication::report::{
    ANSWER, Answer, Ask, Controls, Durability, KNOWN, MAX_BODY, Reply, Request, ViewMessage,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use self::rebuild::{MemberAnswer, rebuild};
use crate::engine::{Settings, State};
use crate::leader::election::settings;
use crate::store::{Configured, Document, DocumentStore, Error, Lease, Store};

/// An agent that has not answered by then is disconnected, and reconnects.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The lease of a coordinator that was killed has run out by then.
const LEASE_OVER: Duration = Duration::from_secs(6);
/// Between two renewals of the lease.
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// How long to wait for further agents once the answers are enough. Agents retry every two seconds, and even
/// one that is not a voter may have the last view.
const LATE: Duration = Duration::from_secs(3);
/// The queue of answers that wait to be processed.
const ANSWER_QUEUE: usize = 16;

/// Collects the agents' answers until they determine the state, writes it, and returns a summary. `None` if
/// it was stopped first. `lost`: members that will never answer.
///
/// # Errors
/// A coordinator is running, the store cannot be used, or it is as new as the members.
pub async fn recover(
    config: CoordinatorConfig,
    lost: BTreeSet<MemberName>,
    stop: CancellationToken,
) -> anyhow::Result<Option<String>> {
    let settings = settings(&config);
    let store = Configured::open(&config)?;
    let identity = Identity::new(&config.cluster, PeerRole::Coordinator, "coordinator")?;
    let listener = Listener::bind(&config.listen, identity).await?;
    let rebuilding = async {
        loop {
            lead(&store).await?;
            info!(agents = %listener.local_addr(), "collecting state from the members");
            let (answer_sender, mut answer_receiver) = answers();
            let document = tokio::select! {
                document = rebuild_from_answers(&mut answer_receiver, &lost, &settings) => document,
                error = accept(&listener, answer_sender) => return Err(error.into()),
                () = lease_lost(&store) => {
                    info!("another coordinator may have been the leader meanwhile; starting over");
                    continue;
                }
            };
            write(&store, &document).await?;
            return anyhow::Ok(summary(&document, &lost));
        }
    };
    let rebuilt = stop.run_until_cancelled(rebuilding).await;
    store.release().await;
    rebuilt.transpose()
}

/// Renews the lease until it is lost.
async fn lease_lost(store: &Configured) {
    loop {
        sleep(RENEW_EVERY).await;
        match store.lease().await {
            Ok(Lease::Theirs(_)) | Err(Error::Deposed) => return,
            Ok(Lease::Ours(_)) => {}
            Err(error) => debug!(%error, "cannot renew the lease"),
        }
    }
}

async fn lead(store: &Configured) -> anyhow::Result<()> {
    let until = Instant::now() + LEASE_OVER;
    loop {
        match store.lease().await {
            Ok(Lease::Ours(_)) => return Ok(()),
            Ok(Lease::Theirs(leader)) if Instant::now() > until => {
                let text = format!(
                    "the coordinator at {} is the leader: stop it and all other coordinators first",
                    leader.http
                );
                return Err(Coded::new(Code::RECOVER, text).into());
            }
            // The next attempt shows which coordinator has the lease.
            Ok(Lease::Theirs(_)) | Err(Error::Deposed) => {}
            Err(error) => return Err(error.into()),
        }
        sleep(Duration::from_millis(250)).await;
    }
}

/// Where [`collect`] sends what a member knows.
pub(crate) type Answers = mpsc::Sender<(MemberAnswer, Controls)>;

pub(crate) fn answers() -> (Answers, mpsc::Receiver<(MemberAnswer, Controls)>) {
    mpsc::channel(ANSWER_QUEUE)
}

/// Returns only if the listener fails.
async fn accept(listener: &Listener, answer_sender: Answers) -> plimsoll_node::wire::Error {
    let mut connections = JoinSet::new();
    loop {
        let incoming = match listener.accept().await {
            Ok(incoming) => incoming,
            Err(error) => return error,
        };
        while connections.try_join_next().is_some() {}
        let answer_sender = answer_sender.clone();
        connections.spawn(async move {
            match timeout(ANSWER_TIMEOUT, Box::pin(incoming.handshake())).await {
                Ok(Ok(connection)) => collect(connection, answer_sender).await,
                _ => debug!("no handshake"),
            }
        });
    }
}

/// Returns the rebuilt store once the answers are enough, and late agents have had their time.
pub(crate) async fn rebuild_from_answers(
    answer_receiver: &mut mpsc::Receiver<(MemberAnswer, Controls)>,
    lost: &BTreeSet<MemberName>,
    settings: &Settings,
) -> Document {
    let mut answered: BTreeMap<MemberName, MemberAnswer> = BTreeMap::new();
    let mut controls = Controls { lost: lost.clone(), ..Controls::default() };
    let mut lacking = String::new();
    let (mut found, mut late) = (None, tokio::time::Instant::now());
    loop {
        tokio::select! {
            () = sleep_until(late), if found.is_some() => {
                if let Some(state) = found.take() {
                    return Document { state, controls };
                }
            }
            one = answer_receiver.recv() => {
                let Some((one, reported)) = one else { return std::future::pending().await };
                // Where members disagree, the setting that rules out automatic failover wins.
                controls.observe |= reported.observe;
                controls.paused |= reported.paused;
                if answered.is_empty() || reported.durability == Durability::Local {
                    controls.durability = reported.durability;
                }
                controls.max_clock_skew = controls.max_clock_skew.max(reported.max_clock_skew);
                controls.never_protected |= reported.never_protected;
                controls.unprotected = controls.unprotected.take().or(reported.unprotected);
                controls.event_scheduler = controls.event_scheduler.or(reported.event_scheduler);
                controls.binlog_gap = controls.binlog_gap.take().or(reported.binlog_gap);
                controls.servers.extend(reported.servers);
                info!(
                    member = %one.registration.member,
                    promised = ?one.registration.promised,
                    knows_epoch = ?one.view.as_ref().and_then(|view| view.epoch),
                    "a member has answered"
                );
                answered.insert(one.registration.member.clone(), one);
                let rebuilt = rebuild(&answered, lost, settings, GrantId(rand::random()), Time::now().micros());
                if let Some(why) = rebuilt.as_ref().err().filter(|why| **why != lacking) {
                    info!(why, "not enough members have answered yet");
                    lacking.clone_from(why);
                }
                if found.is_none() {
                    late = tokio::time::Instant::now() + LATE;
                }
                found = rebuilt.ok();
            }
        }
    }
}

/// Asks the member on `connection` what it knows.
pub(crate) async fn collect(connection: Connection, answer_sender: Answers) {
    match timeout(ANSWER_TIMEOUT, ask(connection)).await {
        // The rebuild may have ended.
        Ok(Ok(answer)) => drop(answer_sender.send(answer).await),
        Ok(Err(why)) => debug!(why = why.to_string(), "no answer"),
        Err(_) => debug!("no answer in time"),
    }
}

/// The member registers, and the refusal makes it send what it knows.
async fn ask(connection: Connection) -> anyhow::Result<(MemberAnswer, Controls)> {
    let peer = connection.peer().clone();
    let (mut sender, receiver) = connection.split();
    let mut receiver = receiver.with_limit(MAX_BODY);
    let first = receiver.next().await?.context("closed")?;
    let Request { id, ask } = first.json()?;
    let Ask::Register(registration) = ask else { bail!("no registration") };
    if peer.role != PeerRole::Member || peer.name != registration.member.as_str() {
        bail!("{} is not allowed to act as {}", peer.name, registration.member);
    }
    let reason = "the coordinator's store is being rebuilt from the members".to_owned();
    let answer = Answer { id, reply: Reply::Refused { code: Code::RECOVER, reason } };
    sender.send_json(ANSWER, &answer).await?;
    let second = receiver.next().await?.context("closed")?;
    ensure!(second.kind == KNOWN, "message of unknown kind {}", second.kind);
    let known: Option<ViewMessage> = second.json()?;
    let (view, controls) = known.map(|known| (known.view, known.controls)).unzip();
    Ok((MemberAnswer { registration: *registration, view }, controls.unwrap_or_default()))
}

/// Overwrites an empty or older store.
async fn write(store: &Configured, document: &Document) -> anyhow::Result<()> {
    let state = &document.state;
    let (revision, before) = store.load().await?.unzip();
    let known = before.filter(|before| before.cluster == state.cluster);
    let lacks_nothing = |known: &State| state.knowledge().beyond(&known.knowledge()).is_none();
    if let Some(known) = known.filter(lacks_nothing) {
        let epoch = known.epoch().map_or_else(|| "none".to_owned(), |epoch| epoch.to_string());
        let text = format!(
            "the store already has epoch {epoch}, as its members do: nothing is lost; start the \
             coordinator"
        );
        return Err(Coded::new(Code::RECOVER, text).into());
    }
    store.save_document(revision, document).await?;
    Ok(())
}

fn summary(Document { state, controls }: &Document, lost: &BTreeSet<MemberName>) -> String {
    let rules: Vec<String> =
        state.commit().iter().map(plimsoll_replication::quorum::rule::in_words).collect();
    let epoch = state.epoch().map_or_else(|| "none".to_owned(), |epoch| epoch.to_string());
    let members: Vec<&str> = state.members.iter().map(|member| member.name.as_str()).collect();
    let mut text = format!(
        "The store is rebuilt: cluster {}, source {}, members {}, last epoch {epoch}, {}.\nStart \
         the coordinator now.\nNot recovered: the history of recent source failures, and each \
         member's log position until it reports again. A log directory that was restored from a \
         copy in the meantime will not be detected.",
        state.cluster,
        state.source,
        members.join(", "),
        if rules.is_empty() { "no quorum policy yet".to_owned() } else { rules.join(", and ") },
    );
    if state.granted.as_ref().is_some_and(|granted| !granted.complete) {
        text += &format!(
            "\nRestart the agent of {} when convenient: members and quorum policy cannot be \
             changed until it has started a new epoch.",
            state.source
        );
    }
    text += &format!(
        "\nProtection is {}, and automatic failover is {}, according to the agents.",
        if controls.observe { "off" } else { "on" },
        if controls.paused { "paused" } else { "not paused" },
    );
    if !lost.is_empty() {
        let lost: Vec<&str> = lost.iter().map(MemberName::as_str).collect();
        text += &format!(
            "\nDeclared lost, but still members: {}. Remove them with `plimsoll member remove`, \
             or replace them.",
            lost.join(", ")
        );
    }
    text
}
