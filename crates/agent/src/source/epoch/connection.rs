//! Opens the server's stream during an epoch, and opens it again when it is lost.

use plimsoll_node::cluster::ErrorClass;
use tokio::sync::oneshot;
use wal::Lsn;

use super::context::EpochContext;
use crate::error::{Error, Failure};
use crate::source::acknowledge::FromStamper;
use crate::source::interface::{Connection, Source, Stream};
use crate::state::ProtectionState;

impl<S: Source> EpochContext<'_, S> {
    /// A lost connection to the same server process is made anew, where the log ends.
    pub(super) async fn tail_lost(&mut self, error: Failure) -> Result<(), Failure> {
        self.intake.detach();
        self.parts.shared.suspect();
        self.parts.shared.protect(|protection_state| protection_state.attached = false);
        if error.class() == ErrorClass::Fatal {
            return Err(error);
        }
        self.source.connected(Err(&error));
        Ok(self.reconnect().await?)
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
        self.tell(FromStamper::Disconnected).await?;
        // The pieces of a transaction whose end is still to come are applied nowhere, so with
        // `ack = "applied"` never released; the dump begins in front of them anyway.
        let last = self.before.map_or(Lsn::FIRST, |point| point.lsn);
        let whole = self.whole.take().unwrap_or(last);
        self.open_when_released(whole).await
    }

    /// Connects as the semi-synchronous replica, once everything up to `lsn` is released: the server
    /// takes the position that is asked for as our ACK (I3).
    pub(super) async fn open_when_released(&mut self, lsn: Lsn) -> Result<(), Error> {
        let (done, released) = oneshot::channel();
        self.tell(FromStamper::WhenReleased(lsn, done)).await?;
        self.opening = Some(tokio::spawn(self.source.connect(released, &self.term)));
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
            self.tell(FromStamper::Connection(ack)).await?;
        }
        self.follow_mode().await
    }

    /// After `term` is cancelled. The task that connects may hold a session that the next epoch needs.
    pub(super) async fn end_tasks(&mut self) {
        if let Some(draining) = self.draining.take() {
            draining.abort();
        }
        if let Some(opening) = self.opening.take() {
            drop(opening.await);
        }
    }

    /// Tells the opener how far the tail has been read, and which record that is.
    pub(super) fn tell_opener(&self) {
        let Some(tail) = self.intake.in_step() else { return };
        if self.reached.receiver_count() > 0 {
            let last = self.before.map_or(Lsn::FIRST, |point| point.lsn);
            self.reached.send_replace(Some((tail.position().clone(), last)));
        }
    }
}
