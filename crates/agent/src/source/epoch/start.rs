//! The beginning of an epoch: at a server that stays the source, and at a promoted replica.

use plimsoll_node::Error;
use plimsoll_replication::report::{MemberRole, View};
use wal::{BinlogPosition, Lsn};

use super::context::EpochContext;
use crate::source::acknowledge::ToAckTask;
use crate::source::interface::Source;

impl<S: Source> EpochContext<'_, S> {
    /// Opens the server's stream once everything up to `lsn` is released, and starts the epoch's tasks, one of which
    /// makes the server writable. The server's own changes begin at `position`.
    pub(super) async fn attach(&mut self, lsn: Lsn, position: BinlogPosition) -> Result<(), Error> {
        self.open_when_released(lsn).await?;
        for task in self.source.epoch_tasks(self.grant.shipper, position, self.progress()) {
            self.tasks.spawn(task);
        }
        Ok(())
    }

    /// This server was a replica: it first applies its backlog, once the EpochStart `start` is committed.
    pub(super) async fn promote(&mut self, start: Lsn) -> Result<(), Error> {
        self.parts.shared.phase(MemberRole::Source, "applying what is left");
        let committed = self.when_committed(start).await?;
        self.draining = Some(tokio::spawn(self.source.drain(start, committed)));
        Ok(())
    }

    /// The server has everything, and its own changes begin at `position`.
    pub(super) async fn drained(&mut self, position: BinlogPosition) -> Result<(), Error> {
        let lsn = match self.source.drained(&position) {
            Some(record) => self.ship(vec![record]).await?,
            None => self.last_shipped.map_or(Lsn::FIRST, |point| point.lsn),
        };
        self.send(ToAckTask::Drained).await?;
        self.parts.shared.phase(MemberRole::Source, "opening");
        self.attach(lsn, position).await
    }

    /// Starts a switchover, once for each request. It waits until the server is writable, or the task that makes it so
    /// could undo the switchover's `read_only`.
    pub(super) fn follow_handover(&mut self, view: Option<&View>) {
        let view = view.filter(|view| view.shipper == Some(self.grant.shipper));
        if view.is_none_or(|view| view.handover.is_none()) {
            self.is_handing_over = false;
        } else if !self.is_handing_over && self.parts.shared.now().serving {
            self.is_handing_over = true;
            self.tasks.spawn(self.source.hand_over(self.grant.shipper, self.progress()));
        }
    }
}
