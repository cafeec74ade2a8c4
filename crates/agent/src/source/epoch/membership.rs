//! Changes the members or the quorum policy during an epoch (I6).

use plimsoll_node::Error;
use plimsoll_node::cluster::{MemberAddress, QuorumConfig, Voter};
use plimsoll_replication::quorum::rule::missing_for_fence;
use plimsoll_replication::report::{MemberView, View};
use tokio::sync::oneshot;
use wal::Body;

use super::context::EpochContext;
use crate::error;
use crate::source::acknowledge::ToAckTask;
use crate::source::interface::Source;
use crate::source::retry::persist;
use crate::state::Topic;

impl<S: Source> EpochContext<'_, S> {
    /// A joint change (I6): commit under old and new, log the Membership record, switch to the new one
    /// when that is committed under both, and only then report it to the coordinator.
    pub(super) async fn follow_change(&mut self, view: Option<View>) -> Result<(), Error> {
        let Some(view) = view else { return Ok(()) };
        if view.shipper != Some(self.grant.shipper) {
            return self.give_way(&view);
        }
        let others = view.members.iter().filter(|one| one.member != self.parts.config.name);
        let others: Vec<MemberAddress> = others.map(MemberView::address).collect();
        self.senders.send_to(&others);
        self.own_log.ask(&others);
        if view.config.len() < 2 || view.config == self.configs {
            return Ok(());
        }
        self.change(view.config).await
    }

    /// A store that was rebuilt without some members knows a later epoch than this one, which nobody has. This epoch
    /// ends for a new one as soon as that could begin, and at once if an operator has given up its quorum policy.
    fn give_way(&self, view: &View) -> Result<(), Error> {
        if view.source != self.parts.config.name {
            return Ok(());
        }
        if !self.configs.iter().any(|config| view.config.contains(config)) {
            return Err(error::policy_replaced());
        }
        let troubled = self.parts.shared.now().in_epoch.peers;
        let there = |voter: &Voter| {
            let known = view.member(&voter.member).and_then(|known| known.incarnation);
            let counts = known == Some(voter.incarnation) && !view.shortened.contains(voter);
            counts && !troubled.contains_key(&voter.member)
        };
        let fenced = view.config.iter().all(|config| missing_for_fence(config, there).is_none());
        if fenced && view.epoch > Some(self.grant.shipper.epoch) {
            return Err(error::fenced("the coordinator"));
        }
        Ok(())
    }

    pub(super) async fn change(&mut self, configs: Vec<QuorumConfig>) -> Result<(), Error> {
        let Some(new) = configs.last().cloned() else { return Ok(()) };
        tracing::info!(
            generation = new.generation,
            "changing members or quorum policy; commits need both configurations"
        );
        self.configs.clone_from(&configs);
        let (done, in_use) = oneshot::channel();
        self.send(ToAckTask::Configs(configs, done)).await?;
        // The record comes after that. Reports take another channel, and could commit it under the old policy alone.
        in_use.await.map_err(|_| Error::task_failed())?;
        let record = serde_json::to_vec(&new).expect("a configuration is plain data");
        let lsn = self.ship(vec![Body::Membership(record.into())]).await?;
        let committed = self.when_committed(lsn).await?;
        let (link, shipper) = (self.parts.link.clone(), self.grant.shipper);
        let shared = self.parts.shared.clone();
        let to_ack_task = self.to_ack_task.clone();
        self.tasks.spawn(async move {
            if committed.await.is_err() {
                return Ok(());
            }
            let generation = new.generation;
            let over = ToAckTask::Configs(vec![new], oneshot::channel().0);
            to_ack_task.send(over).await.map_err(|_| Error::task_failed())?;
            tracing::info!(generation, %lsn, "the change is committed under both configurations");
            persist(&shared, Topic::Change, || link.config_committed(shipper, generation)).await
        });
        Ok(())
    }
}
