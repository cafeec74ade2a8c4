//! Opens the binlog connection during an epoch, and opens it again when it is lost.

use plimsoll_mysql::server::Session;
use plimsoll_node::cluster::{ErrorClass, causes};
use tokio::sync::oneshot;
use wal::Lsn;

use super::context::Reign;
use crate::error::Error;
use crate::mysql::capture::attach::{Opening, open_tail};
use crate::source::acknowledge::FromStamper;
use crate::state::Shield;

impl Reign<'_> {
    /// A lost connection to the same server process is made anew, where the log ends.
    pub(super) async fn tail_lost(&mut self, error: Error) -> Result<(), Error> {
        self.intake.detach();
        self.parts.shared.suspect();
        self.parts.shared.protect(|shield| shield.attached = false);
        if error.class() == ErrorClass::Fatal {
            return Err(error);
        }
        tracing::warn!(code = %error.code(), error = causes(&error), "the binlog connection was lost; reconnecting");
        self.reconnect().await
    }

    /// After `plimsoll protect on|off`: reconnects as a semi-synchronous or an ordinary replica.
    pub(super) async fn follow_mode(&mut self) -> Result<(), Error> {
        let connected = self.opening.is_none() && self.draining.is_none();
        if !connected || self.reader.acknowledges == self.parts.shared.now().acknowledges {
            return Ok(());
        }
        self.intake.detach();
        self.parts.shared.protect(|shield| shield.attached = false);
        self.tell(FromStamper::Disconnected).await?;
        self.reconnect().await
    }

    async fn reconnect(&mut self) -> Result<(), Error> {
        // The pieces of a transaction whose end is still to come are applied nowhere, so with
        // `ack = "applied"` never released; the dump begins in front of them anyway.
        let last = self.before.map_or(Lsn::FIRST, |point| point.lsn);
        let whole = self.whole.take().unwrap_or(last);
        self.open_when_released(whole).await
    }

    /// Connects as the semi-synchronous replica, once everything up to `lsn` is released: the server
    /// takes the position that is asked for as our ACK (I3).
    pub(super) async fn open_when_released(&mut self, lsn: Lsn) -> Result<(), Error> {
        self.reader.acknowledges = self.parts.shared.now().acknowledges;
        let (done, released) = oneshot::channel();
        self.tell(FromStamper::WhenReleased(lsn, done)).await?;
        #[cfg(feature = "sim")]
        if self.simulated.is_some() {
            let (mut reader, from) = (self.reader.clone(), self.from.clone());
            self.opening = Some(tokio::spawn(async move {
                let told = released.await.map_err(|_| Error::RoleTask);
                let opened = async { told.map(|()| reader.open(&from))?.await };
                (None, opened.await)
            }));
            return Ok(());
        }
        let control = self.control.take().ok_or(Error::RoleTask)?;
        let (reader, from, term) = (self.reader.clone(), self.from.clone(), self.term.clone());
        let opening = open_tail(control, reader, from, released, term);
        self.opening = Some(tokio::spawn(async move {
            let (control, opened) = opening.await;
            (Some(control), opened)
        }));
        Ok(())
    }

    pub(super) async fn opened(&mut self, (control, opened): Opening) -> Result<(), Error> {
        self.opening = None;
        self.control = control;
        let (tail, ack) = opened?;
        tracing::info!(position = %tail.position(), "reading the binlog");
        self.reads_file(&tail.position().file);
        self.intake.attach(tail);
        if self.reader.acknowledges {
            self.parts.shared.protect(Shield::attach);
            self.tell(FromStamper::Connection(ack)).await?;
        }
        self.follow_mode().await
    }

    /// The session, for the next reign. `term` is cancelled: a task that holds it returns it.
    pub(super) async fn give_back(&mut self) -> Option<Session> {
        if let Some(draining) = self.draining.take() {
            draining.abort();
        }
        match self.opening.take() {
            Some(opening) => opening.await.ok().and_then(|(control, _)| control),
            None => self.control.take(),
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
