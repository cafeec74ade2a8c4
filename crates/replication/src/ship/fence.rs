//! Promises from a fence quorum: the first step of a new epoch (I5, I6, I7).

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{Grant, MemberAddress, MemberName, Shipper, causes};
use plimsoll_node::wire::Identity;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::adopt::{self, Fence};
use super::error;
use super::message::{Ask, MemberLog, kind};
use super::request::{ask, connect};

/// Pauses between attempts to reach a member that has not promised.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

async fn promise(
    member: &MemberAddress,
    identity: &Identity,
    shipper: Shipper,
) -> Result<MemberLog, Error> {
    let (mut to, mut from) = connect(member, identity).await?.split();
    let asked = Ask { shipper, applied_at_once: true };
    ask(member, &mut to, &mut from, kind::PROMISE, kind::PROMISED, asked).await
}

/// Collects the promises for one grant, and keeps retrying unreachable members.
pub struct Fencing {
    grant: Grant,
    fence: Fence,
    identity: Identity,
    answers: mpsc::Receiver<(MemberName, Result<MemberLog, Error>)>,
    sender: mpsc::Sender<(MemberName, Result<MemberLog, Error>)>,
    asking: JoinSet<()>,
    /// Why each member has not promised yet, for status output.
    errors: BTreeMap<MemberName, String>,
}

impl Fencing {
    /// Asks every member of `grant` but this one, whose own promise is `own`.
    pub fn start(grant: Grant, own: MemberLog, identity: &Identity) -> Fencing {
        let (sender, answers) = mpsc::channel(grant.members.len().max(1));
        let mut fencing = Fencing {
            fence: Fence::default(),
            identity: identity.clone(),
            answers,
            sender,
            asking: JoinSet::new(),
            errors: BTreeMap::new(),
            grant,
        };
        let me = own.voter.member.clone();
        fencing.take(own);
        let others: Vec<MemberAddress> =
            fencing.grant.members.iter().filter(|member| member.member != me).cloned().collect();
        for member in others {
            fencing.ask_until_promised(member);
        }
        fencing
    }

    fn ask_until_promised(&mut self, member: MemberAddress) {
        let (identity, grant) = (self.identity.clone(), self.grant.clone());
        let answers = self.sender.clone();
        self.asking.spawn(async move {
            let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
            loop {
                let answer = promise(&member, &identity, grant.shipper).await;
                // A member that is not a voter may still be repaired, so keep asking it.
                let last = match &answer {
                    Ok(member_log) => adopt::counts(&grant, member_log).is_ok(),
                    Err(error) => error.is::<error::Fenced>(),
                };
                if answers.send((member.member.clone(), answer)).await.is_err() || last {
                    return;
                }
                pause.wait().await;
            }
        });
    }

    fn take(&mut self, member_log: MemberLog) {
        let member = member_log.voter.member.clone();
        match adopt::counts(&self.grant, &member_log) {
            Ok(()) => {
                self.errors.remove(&member);
                self.fence.promised(member_log);
            }
            Err(reason) => {
                let (code, reason) = (reason.code(), reason.to_string());
                if self.errors.insert(member.clone(), reason.clone()).as_ref() != Some(&reason) {
                    tracing::warn!(%code, peer = %member, reason, "ignoring a fencing promise from a member that is not a voter");
                }
            }
        }
    }

    /// Waits until the promises form a fence quorum, and returns the log to adopt. Fails if a member has promised a
    /// newer epoch.
    pub async fn chosen(&mut self) -> Result<MemberLog, Error> {
        loop {
            if let Some(chosen) = self.fence.choose(&self.grant) {
                return Ok(chosen.clone());
            }
            // `self.sender` keeps the channel open, so this never returns `None`.
            let Some((member, answer)) = self.answers.recv().await else { continue };
            match answer {
                Ok(member_log) => self.take(member_log),
                Err(error) if error.is::<error::Fenced>() => return Err(error),
                Err(error) => {
                    let trouble = causes(&error);
                    if self.errors.insert(member.clone(), trouble.clone()) != Some(trouble) {
                        tracing::info!(peer = %member, error = %causes(&error),
                            "waiting for a member to accept the new epoch");
                    }
                }
            }
        }
    }

    /// The chosen member was lost before its log was fetched. Asks it again, and repeats the choice (I7).
    pub fn lost(&mut self, member: &MemberName) {
        self.fence.lost(member);
        let address = self.grant.members.iter().find(|known| known.member == *member).cloned();
        if let Some(address) = address {
            self.ask_until_promised(address);
        }
    }

    /// The voters that have not promised, each with its last error.
    pub fn missing(&self) -> Vec<(MemberName, Option<String>)> {
        let missing = self.fence.missing(&self.grant).into_iter();
        missing.map(|member| (member.clone(), self.errors.get(&member).cloned())).collect()
    }
}
