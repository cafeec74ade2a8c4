//! What several parts need of a SQL session.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session, quote, text};
use plimsoll_mysql_backend::feed::sql::LIST;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::log::LogHandle;

/// A server that does not answer a connection attempt.
pub(crate) const CONNECT: Duration = Duration::from_secs(5);

/// MariaDB gives the binlog's status only after the COMMITs that wait for an ACK. An abandoned statement keeps its
/// server connection for as long as they wait, so repeating it sooner would use up connections.
pub(crate) const BINLOG_STATUS_WAIT: Duration = Duration::from_secs(3600);

/// Opens a session whose statements may take [`BINLOG_STATUS_WAIT`].
pub(crate) async fn open_for_binlog_status(
    config: &ServerConfig,
) -> Result<Session, server::Error> {
    let mut session = Session::open(config, CONNECT).await?;
    session.set_deadline(BINLOG_STATUS_WAIT);
    Ok(session)
}

/// Fails if the session has reached another server than the log's source, as it may at an external source's address.
pub(crate) async fn check_server(
    session: &mut Session,
    log: &LogHandle,
) -> Result<(), server::Error> {
    if !session.is_external() {
        return Ok(());
    }
    let context = log.current_state().await.ok().and_then(|log_state| log_state.context);
    server::external::expect_server(session, &context.map(|it| it.server_uuid).unwrap_or_default())
        .await
}

/// A prepared XA transaction at the server, if there is one.
pub(crate) async fn prepared(session: &mut Session) -> Result<Option<String>, server::Error> {
    let row = session.row("XA RECOVER").await?;
    let Some(format) = row.first() else { return Ok(None) };
    let format = format.as_ref().map(|format| String::from_utf8_lossy(format).into_owned());
    Ok(Some(format!("a prepared XA transaction (format {})", format.unwrap_or_default())))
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
