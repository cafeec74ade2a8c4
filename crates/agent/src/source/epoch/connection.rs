//! Opens the server's stream during an epoch, and opens it again when it is lost.

use plimsoll_node::Error;
use plimsoll_node::cluster::ErrorClass;
use tokio::sync::oneshot;
use wal::Lsn;

use super::context::EpochContext;
use crate::source::acknowledge::ToAckTask;
use crate::source::interface::{Connection, Source, Stream};
use crate::state::ProtectionState;

impl<S: Source> EpochContext<'_, S> {
    /// Reconnects to the same server process, at the end of the log.
    pub(super) async fn stream_lost(&mut self, error: Error) -> Result<(), Error> {
        self.intake.detach();
        self.parts.shared.suspect();
        self.parts.shared.protect(|protection_state| protection_state.attached = false);
        // Readers hold the chunks of an unfinished transaction until a new epoch. A spool may not have room for them
        // twice.
        let abandons_chunks = self.space.is_some() && self.before_chunks.is_some();
        if error.class() == ErrorClass::Fatal || abandons_chunks {
            return Err(error);
        }
        self.source.connected(Err(&error));
        self.reconnect().await
    }

    /// After `plimsoll protect on|off`: reconnects as a semi-synchronous or an ordinary replica.
    pub(super) async fn follow_mode(&mut self) -> Result<(), Error> {
        let connected = self.opening.is_none() && self.draining.is_none();
        if !connected || !self.source.must_reconnect() {
            return Ok(());
        }
        self.intake.detach();
        self.parts.shared.protect(|protection_state| protection_state.attached = false);
        self.reconnect().await
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        // MariaDB deadlocks, and takes no more logins, if a new dump replaces one whose socket is open and silent.
        self.send(ToAckTask::Disconnected).await?;
        // No replica applies the chunks of an unfinished transaction, so `ack = "applied"` would never release them.
        // The new stream starts before them anyway.
        let last = self.last_shipped.map_or(Lsn::FIRST, |point| point.lsn);
        let before_chunks = self.before_chunks.take().unwrap_or(last);
        self.open_when_released(before_chunks).await
    }

    /// Connects as the semi-synchronous replica, once everything up to `lsn` is released: the server
    /// takes the position that is asked for as our ACK (I3).
    pub(super) async fn open_when_released(&mut self, lsn: Lsn) -> Result<(), Error> {
        let (done, released) = oneshot::channel();
        self.send(ToAckTask::WhenReleased(lsn, done)).await?;
        self.opening = Some(tokio::spawn(self.source.connect(released, &self.cancellation)));
        Ok(())
    }

    pub(super) async fn opened(
        &mut self,
        (stream, ack): Connection<S::Stream>,
    ) -> Result<(), Error> {
        self.source.connected(Ok(&stream));
        self.intake.attach(stream);
        if let Some(ack) = ack {
            self.parts.shared.protect(ProtectionState::attach);
            self.send(ToAckTask::Connection(ack)).await?;
        }
        self.follow_mode().await
    }

    /// After `cancellation` is cancelled. The task that connects may hold a session that the next epoch needs.
    pub(super) async fn end_tasks(&mut self) {
        if let Some(draining) = self.draining.take() {
            draining.abort();
        }
        if let Some(opening) = self.opening.take() {
            drop(opening.await);
        }
    }

    /// Publishes the stream's position and its record, if a task waits for them.
    pub(super) fn publish_position(&self) {
        let Some(stream) = self.intake.in_step() else { return };
        if self.reached.receiver_count() > 0 {
            let last = self.last_shipped.map_or(Lsn::FIRST, |point| point.lsn);
            self.reached.send_replace(Some((stream.position().clone(), last)));
        }
    }
}
