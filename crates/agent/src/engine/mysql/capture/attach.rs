//! Attaches as the semi-synchronous replica, but only once that is safe (I3).
//!
//! This is a separate task: it waits until all earlier transactions are acknowledged, which may depend on other work
//! of the epoch (heartbeats, a membership change).

use std::time::Duration;

use plimsoll_mysql::server::external::expect_server;
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql::tail::{AckSender, Tail};
use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, causes};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::reader::{From, Reader};
use crate::engine::mysql::session::CONNECT;
use crate::error;

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Opens the tail once that is allowed, and retries until it succeeds. A restarted server needs a new shipper start
/// (I17). An answer on the earlier session proves that the server is still the same process.
pub(crate) async fn open_tail(
    control: &mut Session,
    reader: &mut Reader,
    from: From,
    released: oneshot::Receiver<()>,
    cancellation: CancellationToken,
) -> Result<(Tail, AckSender), Error> {
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    tokio::select! {
        () = cancellation.cancelled() => return Err(Error::task_failed()),
        released = released => if released.is_err() {
            return Err(Error::task_failed());
        },
    }
    loop {
        control.ping().await.map_err(|error| match error {
            server::Error::Deadline { .. } => error.into(),
            _ => error::restarted(),
        })?;
        if control.is_external() {
            // The old server may still answer `control` after its address has moved.
            let mut new = Session::open(&reader.server.connection, CONNECT).await?;
            // Its own error would count as a reason for a resync.
            expect_server(&mut new, &reader.uuid).await.map_err(|_| error::restarted())?;
            new.close().await;
        }
        let opened = tokio::select! {
            () = cancellation.cancelled() => return Err(Error::task_failed()),
            opened = reader.open(&from) => opened,
        };
        match opened {
            Err(error) if error.class() != ErrorClass::Fatal => {
                tracing::warn!(code = %error.code(), error = causes(&error), "cannot open the binlog connection; retrying");
                pause.wait().await;
            }
            done => return done,
        }
    }
}
