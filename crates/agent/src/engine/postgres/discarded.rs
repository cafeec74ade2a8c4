//! Reports the commits that a former primary gives up when it rejoins (I20).
//!
//! None of them was acknowledged by the quorum. But a client that cancels a waiting COMMIT, or lowers its own
//! `synchronous_commit`, sees success, and the WAL does not tell those apart.

use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::timeline::Timeline;
use plimsoll_postgres::{Error, blocking};
use tokio::time::sleep;

use super::server::Server;
use super::stored::{Tail, Wrote};
use super::verdict::divergence;
use crate::state::{Shared, Topic};

const POLL: Duration = Duration::from_secs(1);
/// An alarm names no more failovers than this.
const SHOWN: usize = 3;

/// Before the server follows `log`, or is rewound. Any other tail waits for an operator, who is warned then.
pub(super) async fn record(shared: &Shared, server: &Server, log: &Timeline) -> Result<(), Error> {
    let Some(Wrote { first_timeline, tail: Tail::Unacknowledged }) = server.stored.borrow().wrote
    else {
        return Ok(());
    };
    let (directory, own) =
        (server.directory.clone(), server.directory.newest_timeline(&log.system)?);
    let Some(fork) = divergence(&own, first_timeline, server.member.as_str(), log) else {
        return Ok(());
    };
    blocking(move || directory.save_discarded_commits(&own, fork)).await?;
    show(shared, server);
    Ok(())
}

/// Keeps the alarm raised, in any role, until an operator has removed the saved WAL.
pub(crate) async fn report(shared: Shared, server: Server) {
    loop {
        show(&shared, &server);
        sleep(POLL).await;
    }
}

fn show(shared: &Shared, server: &Server) {
    let notes = server.directory.discarded_commits();
    let earlier = notes.len().saturating_sub(SHOWN);
    let text = format!(
        "as a primary, this server had commits that never reached the quorum, and are discarded: {}{}. A client that \
         cancelled such a COMMIT, or had synchronous_commit off, saw it succeed. Their WAL is in {}: check, then remove \
         that directory",
        notes[earlier..].join(", "),
        if earlier > 0 { ", and earlier ones" } else { "" },
        server.directory.diverged_wal().display()
    );
    shared.alarm(
        Topic::Discarded,
        (!notes.is_empty()).then(|| Coded::new(Code::COMMITS_REWOUND, text)),
    );
}
