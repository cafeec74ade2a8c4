//! What a feed in SQL asks about tables: this member's own server knows it.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::changes::Table;
use plimsoll_mysql::server::{self, Session, quote, text};
use plimsoll_mysql_backend::feed::sql::{Catalog, LIST};
use plimsoll_node::cluster::causes;
use plimsoll_replication::report::MemberRole;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::Parts;

/// For a statement, and for the applier: what is fed is behind it by less in quiet times.
const WITHIN: Duration = Duration::from_secs(10);

/// Asks on the thread of the feed. A server that does not answer, or has no such table any more, says
/// nothing: the feed's consumer compares before it takes a change.
pub(crate) fn catalog(parts: &Parts) -> Catalog {
    let (parts, runtime) = (parts.clone(), Handle::current());
    Arc::new(move |table| {
        runtime.block_on(special(&parts, table)).unwrap_or_else(|error| {
            tracing::debug!(error = causes(&error), table = table.display(), "columns not known");
            Vec::new()
        })
    })
}

async fn special(parts: &Parts, table: &Table) -> Result<Vec<(String, String)>, server::Error> {
    let Some(server) = &parts.config.server else { return Ok(Vec::new()) };
    if parts.shared.now().role == MemberRole::Replica {
        // A table that was just made is not there yet.
        let visible = *parts.log.visible().borrow();
        let mut applied = parts.applied.watch();
        let there = applied.wait_for(|applied| applied.map(|(lsn, _)| lsn) >= visible);
        let _ = timeout(WITHIN, there).await;
    }
    let mut session = Session::connect(&server.connection, WITHIN).await?;
    listed(&mut session, &table.database, &table.name).await
}

/// The special columns of a table, and their kinds.
pub(crate) async fn listed(
    session: &mut Session,
    database: &str,
    table: &str,
) -> Result<Vec<(String, String)>, server::Error> {
    let (schema, name) = (quote(database), quote(table));
    let sql = format!("{LIST} AND TABLE_SCHEMA={schema} AND TABLE_NAME={name}");
    let rows = session.rows(sql).await?;
    Ok(rows.iter().map(|row| (text(row, 0), text(row, 1))).collect())
}
