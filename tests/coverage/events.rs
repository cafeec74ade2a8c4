//! Every type of event that `src/binlog/kind.rs` knows, and what becomes of it.

use plimsoll::binlog::EventKind;

use crate::support::Flavor;

/// What becomes of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// What it changes is changed at the replicas.
    Applied,
    /// In the log as it came; the replicas' servers need nothing of it.
    Whole,
    /// Read and checked at the source; it changes no data.
    Checked,
    /// The replicas stop with this in their alarm.
    Stops(&'static str),
    /// A server of this flavor does not write it.
    Never,
}

pub struct Row {
    pub kind: EventKind,
    pub mariadb: Fate,
    pub mysql: Fate,
    /// Where it is shown, if not by a case.
    pub elsewhere: &'static str,
}

impl Row {
    pub fn fate(&self, flavor: Flavor) -> Fate {
        match flavor {
            Flavor::Mariadb => self.mariadb,
            Flavor::Mysql => self.mysql,
        }
    }

    const fn shown_in(self, elsewhere: &'static str) -> Row {
        Row { elsewhere, ..self }
    }
}

const fn row(kind: EventKind, mariadb: Fate, mysql: Fate) -> Row {
    Row { kind, mariadb, mysql, elsewhere: "" }
}

/// Of servers of old, of Group Replication, or of nobody; `tests` has each made, and refused.
const fn foreign(kind: EventKind) -> Row {
    row(kind, Fate::Never, Fate::Never).shown_in("refused_by_name")
}

pub const ROWS: &[Row] = {
    use Fate::{Applied, Checked, Never, Whole};
    &[
        foreign(EventKind::START_V3),
        row(EventKind::QUERY, Applied, Applied),
        row(EventKind::STOP, Checked, Checked).shown_in("an_orderly_restart"),
        row(EventKind::ROTATE, Checked, Checked),
        row(EventKind::INTVAR, Applied, Applied),
        foreign(EventKind::LOAD),
        foreign(EventKind::SLAVE),
        foreign(EventKind::CREATE_FILE),
        row(EventKind::APPEND_BLOCK, Applied, Applied),
        foreign(EventKind::EXEC_LOAD),
        row(EventKind::DELETE_FILE, Applied, Applied),
        foreign(EventKind::NEW_LOAD),
        row(EventKind::RAND, Applied, Applied),
        row(EventKind::USER_VAR, Applied, Applied),
        row(EventKind::FORMAT_DESCRIPTION, Checked, Checked),
        row(EventKind::XID, Applied, Applied),
        row(EventKind::BEGIN_LOAD_QUERY, Applied, Applied),
        row(EventKind::EXECUTE_LOAD_QUERY, Applied, Applied),
        row(EventKind::TABLE_MAP, Applied, Applied),
        foreign(EventKind::PRE_GA_WRITE_ROWS),
        foreign(EventKind::PRE_GA_UPDATE_ROWS),
        foreign(EventKind::PRE_GA_DELETE_ROWS),
        row(EventKind::WRITE_ROWS_V1, Applied, Never),
        row(EventKind::UPDATE_ROWS_V1, Applied, Never),
        row(EventKind::DELETE_ROWS_V1, Applied, Never),
        row(EventKind::INCIDENT, Fate::Stops("PLM504"), Fate::Stops("PLM504"))
            .shown_in("no_statement_stops_capture"),
        row(EventKind::HEARTBEAT, Checked, Never).shown_in("the_replication_client"),
        foreign(EventKind::IGNORABLE),
        row(EventKind::ROWS_QUERY, Never, Whole),
        row(EventKind::WRITE_ROWS, Never, Applied),
        row(EventKind::UPDATE_ROWS, Never, Applied),
        row(EventKind::DELETE_ROWS, Never, Applied),
        row(EventKind::GTID, Never, Applied),
        row(EventKind::ANONYMOUS_GTID, Never, Applied),
        row(EventKind::PREVIOUS_GTIDS, Never, Checked),
        foreign(EventKind::TRANSACTION_CONTEXT),
        foreign(EventKind::VIEW_CHANGE),
        row(EventKind::XA_PREPARE, Applied, Applied),
        row(EventKind::PARTIAL_UPDATE_ROWS, Never, Applied),
        row(EventKind::TRANSACTION_PAYLOAD, Never, Applied),
        row(EventKind::HEARTBEAT_V2, Never, Checked).shown_in("the_replication_client"),
        row(EventKind::GTID_TAGGED, Never, Applied),
        row(EventKind::ANNOTATE_ROWS, Whole, Never),
        row(EventKind::BINLOG_CHECKPOINT, Checked, Never),
        row(EventKind::MARIADB_GTID, Applied, Never),
        row(EventKind::GTID_LIST, Checked, Never),
        row(EventKind::START_ENCRYPTION, Checked, Never).shown_in("an_orderly_restart"),
        row(EventKind::QUERY_COMPRESSED, Applied, Never),
        row(EventKind::WRITE_ROWS_COMPRESSED_V1, Applied, Never),
        row(EventKind::UPDATE_ROWS_COMPRESSED_V1, Applied, Never),
        row(EventKind::DELETE_ROWS_COMPRESSED_V1, Applied, Never),
        row(EventKind::WRITE_ROWS_COMPRESSED, Never, Never),
        row(EventKind::UPDATE_ROWS_COMPRESSED, Never, Never),
        row(EventKind::DELETE_ROWS_COMPRESSED, Never, Never),
    ]
};
