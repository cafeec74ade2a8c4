//! The system and status variables that describe the cluster's binlog at a binlog port, and not the local server's. [pure]

use plimsoll_mysql::server::Flavor;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variable {
    ServerId,
    ServerUuid,
    /// Always on: the binlog has all transactions.
    LogsUpdates,
    /// Always off. Connector/J sends neither locks nor writes on a session that it finds read-only.
    ReadOnly,
    Checksum,
    Purged,
    /// MySQL's executed set, or the last GTID of each MariaDB domain.
    GtidPosition,
    GtidState,
    SnapshotFile,
    SnapshotOffset,
}

impl Variable {
    pub fn named(name: &[u8], flavor: Flavor) -> Option<Variable> {
        Some(match (&name.to_ascii_lowercase()[..], flavor) {
            (b"server_id", _) => Variable::ServerId,
            (b"log_slave_updates", _) | (b"log_replica_updates", Flavor::Mysql) => {
                Variable::LogsUpdates
            }
            (b"transaction_read_only", _) | (b"tx_read_only", Flavor::Mariadb) => {
                Variable::ReadOnly
            }
            (b"binlog_checksum", _) => Variable::Checksum,
            (b"binlog_snapshot_file", _) => Variable::SnapshotFile,
            (b"binlog_snapshot_position", _) => Variable::SnapshotOffset,
            (b"server_uuid", Flavor::Mysql) => Variable::ServerUuid,
            (b"gtid_purged", Flavor::Mysql) => Variable::Purged,
            (b"gtid_executed" | b"binlog_snapshot_gtid_executed", Flavor::Mysql)
            | (b"gtid_binlog_pos" | b"gtid_current_pos", Flavor::Mariadb) => Variable::GtidPosition,
            (b"gtid_binlog_state", Flavor::Mariadb) => Variable::GtidState,
            _ => return None,
        })
    }

    /// For a SELECT. `value` is as SHOW gives it, and has no quotes.
    pub fn literal(self, value: &str) -> String {
        match self {
            Variable::ServerId | Variable::SnapshotOffset => value.to_owned(),
            Variable::LogsUpdates => "1".to_owned(),
            Variable::ReadOnly => "0".to_owned(),
            _ => format!("'{value}'"),
        }
    }
}
