//! A session whose `max_allowed_packet` exceeds the server's, as a native replica's applier has.
//!
//! A row event is sent in base64, and an UPDATE has its row twice. So no setting that two servers share is enough.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::config::ServerConfig;

use crate::apply::Error;
use crate::apply::plan::packet::PacketLimit;

/// No server allows more.
const PACKET_MAX: usize = 1 << 30;

/// The limit that would avoid `error`, if that is more than the one that was `asked` for.
pub(crate) fn needed(error: &Error, asked: usize) -> Option<usize> {
    match error {
        Error::At { source, .. } | Error::Joined { source, .. } => needed(source, asked),
        Error::EventTooLarge { bytes, .. } => (asked < *bytes && *bytes <= PACKET_MAX)
            .then_some(bytes.saturating_mul(2).min(PACKET_MAX)),
        _ => None,
    }
}

/// Logs in with a limit of at least `bytes`, if the account may change it.
pub(crate) async fn open(
    config: &ServerConfig,
    deadline: Duration,
    bytes: usize,
) -> Result<(Session, PacketLimit), Error> {
    let mut session = Session::open(config, deadline).await?;
    let usual = limit(&mut session).await?;
    if usual >= bytes {
        return Ok((session, PacketLimit::new(usual)));
    }
    let config = config.clone();
    // A session takes the global value at its login. The task restores that even if its caller is cancelled.
    let raising = tokio::spawn(async move {
        match session.execute(format!("SET GLOBAL max_allowed_packet={bytes}")).await {
            Err(refused) if refused.number().is_some() => return Ok(session),
            raised => raised?,
        };
        let second = Session::open(&config, deadline).await;
        session.execute(format!("SET GLOBAL max_allowed_packet={usual}")).await?;
        session.close().await;
        second
    });
    let mut session = raising.await.map_err(|_| Error::Busy)??;
    let raised = limit(&mut session).await?;
    Ok((session, PacketLimit::new(raised)))
}

async fn limit(session: &mut Session) -> Result<usize, server::Error> {
    let found = session.value("SELECT @@max_allowed_packet").await?.unwrap_or_default();
    found.parse().map_err(|_| server::Error::Answer { what: "@@max_allowed_packet", found })
}
