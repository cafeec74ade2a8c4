//! What a SQL feed asks about special columns: this member's own server knows it.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::changes::Table;
use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::feed::sql::Catalog;
use plimsoll_node::cluster::causes;
use plimsoll_replication::report::MemberRole;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::listed;

/// For a statement, and for the applier: what is fed is behind it by less in quiet times.
const WITHIN: Duration = Duration::from_secs(10);

/// Asks on the thread of the feed. A server that does not answer, or has no such table any more, says
/// nothing: the feed's consumer compares before it takes a change.
pub(super) fn catalog(parts: &MysqlParts) -> Catalog {
    let (parts, runtime) = (parts.clone(), Handle::current());
    Arc::new(move |table| {
        runtime.block_on(special(&parts, table)).unwrap_or_else(|error| {
            tracing::debug!(error = causes(&error), table = table.display(), "columns not known");
            Vec::new()
        })
    })
}

async fn special(
    parts: &MysqlParts,
    table: &Table,
) -> Result<Vec<(String, String)>, server::Error> {
    let Some(mut session) = connect(parts).await? else { return Ok(Vec::new()) };
    listed(&mut session, &table.database, &table.name).await
}

/// `None` at a witness.
async fn connect(parts: &MysqlParts) -> Result<Option<Session>, server::Error> {
    let Some(server) = parts.config.server() else { return Ok(None) };
    if parts.shared.now().role == MemberRole::Replica {
        // A table that was just made is not there yet.
        let visible = *parts.log.visible().borrow();
        let mut applied = parts.applied.watch();
        let there = applied.wait_for(|applied| applied.map(|(lsn, _)| lsn) >= visible);
        let _ = timeout(WITHIN, there).await;
    }
    Session::open(&server.connection, WITHIN).await.map(Some)
}
