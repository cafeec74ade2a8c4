//! At the source: asks the target of a switchover whether it could take writes now.

use std::time::Duration;

use plimsoll_node::cluster::{MemberName, causes};
use tokio::time::{Instant, timeout};

use super::SourceParts;
use crate::inquiry::{Inquiry, Peer, Readiness};

/// How long a lagging target may catch up while the source still takes writes.
const CATCH_UP: Duration = Duration::from_secs(20);
/// How long a read-only source waits for the target's confirmation.
const CONFIRM_WITHIN: Duration = Duration::from_secs(3);

/// At the source: the member that is to take over.
pub(crate) struct Target {
    name: MemberName,
    peer: Peer,
}

impl Target {
    /// Waits until the target has nearly caught up, while the source still takes writes.
    ///
    /// # Errors
    /// Why it cannot take writes soon.
    pub async fn prepare(parts: &SourceParts, name: MemberName) -> Result<Target, String> {
        let peer = Peer::connect(&parts.view, &parts.identity, &name).await;
        let peer = peer.map_err(|error| {
            format!("the agent of {name} cannot be reached: {}", causes(&*error))
        })?;
        let mut target = Target { name, peer };
        let deadline = Instant::now() + CATCH_UP;
        loop {
            match target.ask(parts).await {
                Readiness::Lagging(_) if Instant::now() < deadline => {}
                answer => return target.judge(answer).map(|()| target),
            }
        }
    }

    /// Asks again once the source is read-only: the last transactions may have run into a lock.
    ///
    /// # Errors
    /// Why it cannot take writes now.
    pub async fn confirm(&mut self, parts: &SourceParts) -> Result<(), String> {
        let answer = timeout(CONFIRM_WITHIN, self.ask(parts)).await;
        let late = "it has not applied the last transactions in time";
        self.judge(answer.unwrap_or_else(|_| Readiness::Refused(late.to_owned())))
    }

    async fn ask(&mut self, parts: &SourceParts) -> Readiness {
        let released = parts.shared.ack_state().released.map(|released| released.lsn);
        // Replicas learn late that a heartbeat is committed, and do not need it.
        let last = released.and_then(|lsn| parts.freshness.names.last(lsn));
        let through = last.map(|last| last.lsn).or(released);
        let answer = self.peer.ask(Inquiry::Ready { through }).await;
        answer.unwrap_or_else(|error| {
            Readiness::Refused(format!("its agent was asked, but {}", causes(&*error)))
        })
    }

    fn judge(&self, answer: Readiness) -> Result<(), String> {
        let why = match answer {
            Readiness::Ready => return Ok(()),
            Readiness::Lagging(records) => {
                format!(
                    "it still has {records} records to apply; try again when `plimsoll status` shows no lag"
                )
            }
            Readiness::Refused(why) => why,
        };
        Err(format!("{} cannot take writes now: {why}", self.name))
    }
}
