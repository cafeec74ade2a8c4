//! Makes a protected primary's subscriptions wait for the quorum.
//!
//! By default they commit with `synchronous_commit = off`, and confirm changes to the publisher that a failover would remove.

use std::time::Duration;

use plimsoll_postgres::Error;
use plimsoll_postgres::session::{Session, text};
use tokio::time::sleep;

use super::protection::Protection;
use crate::state::Mode;

const POLL: Duration = Duration::from_millis(250);
/// After a failure. The subscription is reported as unprotected meanwhile.
const RETRY: Duration = Duration::from_secs(5);
/// `local` and `false` are never the default, so they are the user's choice.
const WITH_DEFAULT: &str = "SELECT datname, quote_ident(subname) FROM pg_subscription JOIN pg_database d ON d.oid=subdbid \
                            WHERE subenabled AND subsynccommit='off'";

/// Runs until it is dropped with its role.
pub(super) async fn protect(protection: Protection) {
    loop {
        // Only a source that is reported as unprotected can have one.
        drop(
            protection
                .parts
                .shared
                .watch()
                .wait_for(|now| now.serving && !now.in_epoch.protection.reasons.is_empty())
                .await,
        );
        if let Err(error) = Box::pin(in_one_session(&protection)).await {
            tracing::debug!(%error, "cannot check the subscriptions");
        }
        sleep(POLL).await;
    }
}

/// Returns `Ok` when the source is protected again.
async fn in_one_session(protection: &Protection) -> Result<(), Error> {
    let session = Session::connect(protection.server.config()).await?;
    while !protection.parts.shared.now().in_epoch.protection.reasons.is_empty() {
        let mut pause = POLL;
        if protection.mode() == Mode::Protect && protection.parts.shared.now().serving {
            for row in session.rows(WITH_DEFAULT).await? {
                let (database, subscription) = (text(&row, 0), text(&row, 1));
                match Box::pin(alter(protection, database, subscription)).await {
                    Ok(()) => tracing::info!(
                        database,
                        subscription,
                        "the subscription now waits for the quorum"
                    ),
                    Err(error) => {
                        tracing::info!(database, subscription, %error, "cannot make the subscription wait for the quorum");
                        pause = RETRY;
                    }
                }
            }
        }
        sleep(pause).await;
    }
    Ok(())
}

async fn alter(protection: &Protection, database: &str, quoted_name: &str) -> Result<(), Error> {
    let session =
        Session::connect_exactly(&protection.server.config().connection, database).await?;
    let sql = format!(
        "SET lock_timeout='1s'; SET synchronous_commit=local; ALTER SUBSCRIPTION {quoted_name} SET (synchronous_commit='on')"
    );
    session.rows(&sql).await.map(drop)
}
