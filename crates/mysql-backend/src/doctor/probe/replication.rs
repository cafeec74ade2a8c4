//! Native replication at the server itself.

use plimsoll_mysql::server::{Error, Flavor, Session, text};

use super::super::facts::Listing;

/// On MariaDB, of an account without SLAVE MONITOR.
const ACCESS_DENIED: u16 = 1227;

/// The hosts that the server replicates from now. The host's column differs between flavors.
pub(super) async fn native_sources(session: &mut Session) -> Result<Option<Listing>, Error> {
    let (sql, column) = match session.flavor() {
        Flavor::Mysql => (
            "SELECT c.HOST FROM performance_schema.replication_connection_configuration c \
             JOIN performance_schema.replication_applier_status a \
             ON a.CHANNEL_NAME = c.CHANNEL_NAME WHERE a.SERVICE_STATE = 'ON' \
             AND c.CHANNEL_NAME NOT LIKE 'group_replication%'",
            0,
        ),
        // Connection_name, Slave_SQL_State, Slave_IO_State, Master_Host
        Flavor::Mariadb => ("SHOW ALL SLAVES STATUS", 3),
    };
    let rows = match session.rows(sql).await {
        Ok(rows) => rows,
        Err(error) if error.number() == Some(ACCESS_DENIED) => return Ok(None),
        Err(error) => return Err(error),
    };
    // MariaDB: a stopped applier has no state (column 1).
    let runs = rows.iter().filter(|row| column == 0 || !text(row, 1).is_empty());
    Ok(Some(Listing::of(runs.map(|row| text(row, column)).collect())))
}
