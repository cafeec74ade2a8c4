//! A planned change of source: the server takes no more writes, and the coordinator names the successor.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{Shipper, causes};
use plimsoll_replication::report;

use super::SourceParts;
use super::switchover_target::Target;
use crate::error;

const PAUSE: Duration = Duration::from_millis(5);

/// How an engine stops writes, and allows them again.
pub(crate) trait Writes: Sync {
    /// Precedes the error of [`Writes::close`].
    const NOT_CLOSED: &str = "it could not be made read-only";

    /// Runs first, while the server still takes writes. An error refuses the switchover.
    fn check(&self) -> impl Future<Output = Result<(), Error>> + Send {
        async { Ok(()) }
    }

    /// Returns when the server takes no writes, and all that it took are acknowledged.
    fn close(&self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns if the closed server becomes writable, as by `plimsoll release` while no coordinator answers.
    fn reopened(&self) -> impl Future<Output = ()> + Send;

    /// The switchover is off.
    fn open_again(&self) -> impl Future<Output = ()> + Send;
}

/// Closes the server and tells the coordinator, or opens it again. Returns whether it has handed over.
///
/// # Errors
/// This source is fenced: another member is the source already.
pub(crate) async fn hand_over(
    parts: &SourceParts,
    shipper: Shipper,
    writes: &impl Writes,
) -> Result<bool, Error> {
    parts.link.update(|report| report.switchover_refused = None);
    let mut why_not = close_if_target_is_ready(parts, writes).await.err();
    if let Some(why) = &why_not {
        parts.shared.router_pause.end();
        tracing::info!(why, "the switchover is refused; this server stays the source");
        parts.link.update(|report| report.switchover_refused = Some(why.clone()));
    }
    loop {
        let answer = tokio::select! {
            biased;
            () = writes.reopened(), if why_not.is_none() => {
                parts.shared.router_pause.end();
                why_not = Some("it was made writable again meanwhile".to_owned());
                continue;
            }
            answer = parts.link.handed_over(shipper, why_not.clone()) => answer,
        };
        match answer {
            Ok(()) => return Ok(why_not.is_none()),
            Err(report::Error::Fenced) => {
                return Err(error::fenced("the coordinator"));
            }
            Err(report::Error::NoAnswer { .. }) => tokio::time::sleep(PAUSE).await,
            Err(error) => {
                tracing::info!(error = causes(&error), "the switchover was called off");
                writes.open_again().await;
                parts.shared.router_pause.end();
                return Ok(false);
            }
        }
    }
}

/// On an error the server is writable.
async fn close_if_target_is_ready<W: Writes>(
    parts: &SourceParts,
    writes: &W,
) -> Result<(), String> {
    writes.check().await.map_err(|error| causes(&error))?;
    let name = parts.view.borrow().as_ref().and_then(|view| view.handover.clone());
    let mut target = Target::prepare(parts, name.ok_or("the switchover was called off")?).await?;
    parts.shared.router_pause.begin().await?;
    let closed = match writes.close().await {
        Ok(()) => target.confirm(parts).await,
        Err(error) => Err(format!("{}: {}", W::NOT_CLOSED, causes(&error))),
    };
    if closed.is_err() {
        writes.open_again().await;
    }
    closed
}
