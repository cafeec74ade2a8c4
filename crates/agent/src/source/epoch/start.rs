//! The beginning of an epoch: at a server that goes on as the source, and at one that becomes it.

use plimsoll_replication::report::{MemberRole, View};
use wal::{BinlogPosition, Lsn};

use super::context::EpochContext;
use crate::error::Error;
use crate::source::acknowledge::FromStamper;
use crate::source::interface::Source;

impl<S: Source> EpochContext<'_, S> {
    /// Attaches once everything up to `lsn` is released, and opens the server, whose part of the log
    /// begins at `position` (P0).
    pub(super) async fn attach(&mut self, lsn: Lsn, position: BinlogPosition) -> Result<(), Error> {
        self.open_when_released(lsn).await?;
        for duty in self.source.duties(self.grant.shipper, position, self.progress()) {
            self.duties.spawn(duty);
        }
        Ok(())
    }

    /// This server was a replica: first it gets what it lacks, once the EpochStart `start` is committed.
    pub(super) async fn ascend(&mut self, start: Lsn) -> Result<(), Error> {
        self.parts.shared.phase(MemberRole::Source, "applying what is left");
        let committed = self.when_committed(start).await?;
        self.draining = Some(tokio::spawn(self.source.drain(start, committed)));
        Ok(())
    }

    /// The server has everything, and its own changes begin at `position`.
    pub(super) async fn drained(&mut self, position: BinlogPosition) -> Result<(), Error> {
        let lsn = match self.source.drained(&position) {
            Some(record) => self.ship(vec![record]).await?,
            None => self.before.map_or(Lsn::FIRST, |point| point.lsn),
        };
        self.tell(FromStamper::Drained).await?;
        self.parts.shared.phase(MemberRole::Source, "opening");
        self.attach(lsn, position).await
    }

    /// A planned change of source: closes the server once for each time that it is asked for, and not
    /// before it is open: the opener would open it again behind the coordinator's back.
    pub(super) fn follow_handover(&mut self, view: Option<&View>) {
        let view = view.filter(|view| view.shipper == Some(self.grant.shipper));
        if view.is_none_or(|view| view.handover.is_none()) {
            self.closing = false;
        } else if !self.closing && self.parts.shared.now().serving {
            self.closing = true;
            self.duties.spawn(self.source.hand_over(self.grant.shipper, self.progress()));
        }
    }
}
