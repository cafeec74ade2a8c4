//! The offsets of the change feed's named consumers.
//!
//! The coordinator stores them, not an agent. So any member can serve a consumer, whichever has failed, and
//! all logs retain the same records. Each acknowledgement is one write to the store; a fast consumer
//! acknowledges many transactions with one token.

use plimsoll_node::cluster::ConsumerName;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::{Consumer, ConsumerAsk, Reply, Subscription};
use wal::Lsn;

use super::{Asker, Command, Engine, refused};

/// Each consumer is in every view (256 KiB at most) and may hold back retention. More than this suggests a mistake.
const CONSUMERS_MAX: usize = 100;

impl Engine {
    pub(super) fn consumer(&mut self, asker: Asker, ask: ConsumerAsk, now: i64) -> Vec<Command> {
        let (name, changed) = match ask {
            ConsumerAsk::List => {
                let all = self.state.consumers.clone();
                return vec![Command::Answer(asker, Reply::Consumers(all))];
            }
            ConsumerAsk::Find { name, delivered } => {
                let known = self.known(&name).zip(delivered);
                let changed =
                    known.is_some_and(|(known, at)| known.delivered.replace(at) != Some(at));
                (name, changed)
            }
            ConsumerAsk::Open { name, behind, subscription } => {
                match self.open(&name, behind, subscription, now) {
                    Ok(changed) => (name, changed),
                    Err(why) => return refused(asker, why),
                }
            }
            ConsumerAsk::Acknowledge { name, lsn, token } => {
                let Some(known) = self.known(&name) else {
                    let text = format!("there is no consumer {name}; open its feed first");
                    return refused(asker, Coded::new(Code::CONSUMER, text));
                };
                // The checkpoints of a snapshot share one LSN.
                let forward = known.acknowledged < Some(lsn)
                    || known.acknowledged == Some(lsn) && known.token.as_ref() != Some(&token);
                if forward {
                    (known.acknowledged, known.token, known.since) = (Some(lsn), Some(token), now);
                }
                (name, forward)
            }
            ConsumerAsk::Remove { name } => {
                let before = self.state.consumers.len();
                self.state.consumers.retain(|known| known.name != name);
                let changed = self.state.consumers.len() != before;
                (name, changed)
            }
        };
        let found = self.state.consumers.iter().find(|known| known.name == name);
        let answer = Command::Answer(asker, Reply::Consumers(found.cloned().into_iter().collect()));
        match changed {
            true => vec![self.save(), answer, Command::Publish],
            false => vec![answer],
        }
    }

    fn known(&mut self, name: &ConsumerName) -> Option<&mut Consumer> {
        self.state.consumers.iter_mut().find(|known| known.name == *name)
    }

    /// Returns whether anything has changed.
    fn open(
        &mut self,
        name: &ConsumerName,
        behind: Option<Lsn>,
        subscription: Option<Subscription>,
        now: i64,
    ) -> Result<bool, Coded> {
        if let Some(known) = self.known(name) {
            let before = known.clone();
            if subscription.is_some() && behind < known.acknowledged {
                (known.acknowledged, known.token, known.delivered) = (behind, None, None);
            }
            (known.subscription, known.since) = (subscription.or(known.subscription.take()), now);
            return Ok(*known != before);
        }
        if self.state.consumers.len() >= CONSUMERS_MAX {
            let text = format!(
                "the limit of {CONSUMERS_MAX} consumers is reached; remove an unused one (DELETE \
                 /v1/consumers/NAME at any agent)"
            );
            return Err(Coded::new(Code::CONSUMER, text));
        }
        let acknowledged = behind;
        let name = name.clone();
        self.state.consumers.push(Consumer {
            name,
            acknowledged,
            token: None,
            delivered: None,
            since: now,
            subscription,
        });
        Ok(true)
    }
}
