//! The beginning of a reign: at a server that goes on as the source, and at one that becomes it.

use plimsoll_mysql::tail::StartAt;
use plimsoll_replication::report::{MemberRole, View};
use wal::{BinlogPosition, Body, Lsn};

use super::context::Reign;
use crate::eligibility::publish::{PublishParts, publish};
use crate::error::Error;
use crate::mysql::capture::reader::From;
use crate::source::acknowledge::FromStamper;
use crate::source::drain::drain;
use crate::source::save_baseline::Saver;
use crate::source::{catch_up, enable_writes, switchover};

impl Reign<'_> {
    /// Attaches once everything up to `lsn` is released, and opens the server, whose part of the log
    /// begins at `position` (P0).
    pub(super) async fn attach(&mut self, lsn: Lsn, position: BinlogPosition) -> Result<(), Error> {
        self.open_when_released(lsn).await?;
        #[cfg(feature = "sim")]
        if let Some(server) = &self.simulated {
            let (parts, reached) = (self.parts.clone(), self.reached.subscribe());
            let (epoch, counter) = (self.grant.shipper.epoch.get(), self.to_counter.clone());
            self.duties.spawn(server.open_when_committed(parts, epoch, reached, counter));
            return Ok(());
        }
        self.duties.spawn(catch_up::serve(
            self.parts.catch_up.clone(),
            self.reader.server.connection.clone(),
            self.reached.clone(),
            self.to_counter.clone(),
        ));
        let server = self.reader.server.connection.clone();
        let publishing = PublishParts {
            shared: self.parts.shared.clone(),
            catch_up: self.parts.catch_up.clone(),
            eligibility: self.parts.eligibility.clone(),
        };
        self.duties.spawn(publish(publishing, server));
        let saver = Saver {
            parts: self.parts.clone(),
            reader: self.reader.clone(),
            epoch: self.grant.shipper.epoch,
            reached: self.reached.clone(),
            counter: self.to_counter.clone(),
        };
        self.duties.spawn(saver.run());
        self.duties.spawn(enable_writes::open(
            self.parts.clone(),
            self.reader.server.connection.clone(),
            (self.grant.shipper.epoch, position),
            self.reached.subscribe(),
            self.to_counter.clone(),
        ));
        Ok(())
    }

    /// This server was a replica: first it gets what it lacks, once the EpochStart `start` is committed.
    pub(super) async fn ascend(&mut self, start: Lsn) -> Result<(), Error> {
        self.parts.shared.phase(MemberRole::Source, "applying what is left");
        let committed = self.when_committed(start).await?;
        #[cfg(feature = "sim")]
        if let Some(server) = &self.simulated {
            let drained = server.drain(self.parts.clone(), start, committed);
            self.draining = Some(tokio::spawn(drained));
            return Ok(());
        }
        let (parts, server) = (self.parts.clone(), self.reader.server.clone());
        self.draining = Some(tokio::spawn(drain(parts, server, start, committed)));
        Ok(())
    }

    /// It has everything. Its binlog may have grown by that, with what the log holds already: the log
    /// says anew from where on it counts (I17).
    pub(super) async fn drained(&mut self, position: BinlogPosition) -> Result<(), Error> {
        let event = self.format_description.clone();
        let place = Body::FormatDescription { position: position.clone(), event };
        let lsn = self.ship(vec![place]).await?;
        self.from = From { start: StartAt::Position(position.clone()), known: None };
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
            self.duties.spawn(switchover::hand_over(
                self.parts.clone(),
                self.reader.server.connection.clone(),
                self.grant.shipper,
                self.reached.subscribe(),
                self.to_counter.clone(),
            ));
        }
    }
}
