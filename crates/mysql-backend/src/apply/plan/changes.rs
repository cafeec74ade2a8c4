//! Turns a transaction's raw events into what is sent to the server. Pure.
//!
//! Row events and their table maps go through BINLOG, and statements are executed with their context events. Framing
//! events (GTID, BEGIN, XID, comments) are left out. Savepoints are sent as SQL if the source rolled back to one. Any
//! other event stops the applier (I9).

use bytes::Bytes;
use plimsoll_mysql::binlog::{
    Checksum, Event, EventKind, MariadbGtidEvent, QueryEvent, QueryRole, TableMap, XaPrepare,
    events, expand_compressed, expand_payload, is_compressed, xid_of_statement,
};
use wal::{Lsn, Transaction, TransactionClass};

use super::packet::{self, PacketLimit, Part};
use crate::apply::ddl::own_schema;
use crate::apply::row_event::{self, Group};
use crate::apply::statements::{self, Logged, StatementReader, Summary};
use crate::apply::table_name::TableName;
use crate::apply::{Error, Format};

/// A compressed event of the source may not grow beyond what the source could have held.
const EXPANDED_MAX: u64 = 1 << 30;

/// What a transaction does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// What to send, in order.
    pub parts: Vec<Part>,
    /// Tables that rows change, each once.
    pub tables: Vec<TableName>,
    /// The statement of a DDL, or the CREATE TABLE before the rows: a raw QUERY event.
    pub statement: Option<Event>,
    /// The XA transaction it prepares, commits or rolls back, as in the source's own statements:
    /// `x'6964',x'',1`.
    pub xid: Option<String>,
    /// The rows are not in `parts`, but in the log's chunks from this record on (`replay`).
    pub first_chunk: Option<Lsn>,
    /// Its statement-format events and DDL, if it has any. For a chunk, this covers the chunks before it too.
    pub statements: Option<Summary>,
    /// It ends with ROLLBACK. The source logs such a transaction for its temporary or non-transactional tables.
    pub rolled_back: bool,
    /// The server where it originated.
    pub server_id: Option<u32>,
}

impl Changes {
    /// Of a transaction whose rows stay in the log.
    pub fn in_log(first_chunk: Lsn) -> Changes {
        Changes { first_chunk: Some(first_chunk), ..Changes::default() }
    }

    /// Takes over everything but the rows from one more chunk.
    pub fn note(&mut self, chunk: Changes) {
        self.tables.extend(chunk.tables);
        self.tables.sort();
        self.tables.dedup();
        self.statement = self.statement.take().or(chunk.statement);
        self.xid = chunk.xid.or(self.xid.take());
        self.statements = chunk.statements;
        self.rolled_back = chunk.rolled_back;
        self.server_id = self.server_id.or(chunk.server_id);
    }

    /// The tables of its row events, and every table that its statements may name.
    pub(crate) fn possible_tables(&self) -> impl Iterator<Item = &TableName> {
        self.tables.iter().chain(self.statements.iter().flat_map(|statements| &statements.names))
    }

    /// Bytes as sent.
    pub fn len(&self) -> usize {
        self.parts.iter().map(Part::len).sum()
    }

    fn rows(&mut self, groups: &mut Vec<Group>) {
        if !groups.is_empty() {
            self.parts.push(Part::Rows(std::mem::take(groups)));
        }
    }
}

#[derive(Debug)]
enum Piece {
    Group(Group),
    Savepoint(Vec<u8>),
    RollbackTo(Vec<u8>),
    Logged(Logged),
}

/// What the binlog shows about the engines that a transaction changed at the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    None,
    /// MySQL keeps non-transactional changes out of a transaction that has a GTID and ends with XID or XA_PREPARE.
    MysqlGtid,
    Transactional,
    /// MariaDB did not flag it as transactional.
    Nontransactional,
}

/// A transaction being read.
#[derive(Debug)]
pub(crate) struct Walk {
    format: Format,
    class: TransactionClass,
    group: Group,
    pieces: Vec<Piece>,
    found: Changes,
    /// Table maps whose rows describe the source, and are left out.
    local: Vec<Bytes>,
    statements: StatementReader,
    evidence: Evidence,
}

/// Reads a transaction. Any error stops the applier.
pub fn changes(
    transaction: &Transaction,
    format: &Format,
    limit: PacketLimit,
) -> Result<Changes, Error> {
    let mut walk = Walk::new(format, transaction.class);
    walk.all(&transaction.events)?;
    // Savepoints matter only if there is a ROLLBACK TO.
    let savepoints = walk.pieces.iter().any(|piece| matches!(piece, Piece::RollbackTo(_)));
    walk.finish(savepoints, limit)
}

impl Walk {
    /// Before its first event.
    pub fn new(format: &Format, class: TransactionClass) -> Walk {
        let (format, found) = (format.clone(), Changes::default());
        let (statements, evidence) = (StatementReader::default(), Evidence::None);
        Walk {
            format,
            class,
            group: Vec::new(),
            pieces: Vec::new(),
            found,
            local: Vec::new(),
            statements,
            evidence,
        }
    }

    /// Reads more events.
    pub fn all(&mut self, raw: &Bytes) -> Result<(), Error> {
        events(raw).try_for_each(|event| self.event(event?))
    }

    fn event(&mut self, event: Event) -> Result<(), Error> {
        let checksum = self.format.checksum;
        if is_compressed(event.header.kind) {
            return self.event(expand_compressed(&event, checksum, EXPANDED_MAX)?);
        }
        match event.header.kind {
            EventKind::TRANSACTION_PAYLOAD => {
                let inner = expand_payload(&event, checksum, EXPANDED_MAX)?;
                self.all(&inner)
            }
            EventKind::TABLE_MAP => {
                self.table(&TableMap::decode(event.body(checksum)?)?, &event.raw);
                self.group.push(event.raw);
                Ok(())
            }
            kind if kind.is_rows() => {
                let last = row_event::ends_statement(&event.raw);
                self.group.push(event.raw);
                if last {
                    self.pieces.push(Piece::Group(std::mem::take(&mut self.group)));
                }
                Ok(())
            }
            EventKind::QUERY => self.query(event),
            EventKind::XA_PREPARE => self.xa_prepare(&XaPrepare::decode(event.body(checksum)?)?),
            EventKind::XID => {
                self.committed_by_engine();
                Ok(())
            }
            kind if kind.begins_transaction() => self.gtid(&event),
            EventKind::ROWS_QUERY | EventKind::ANNOTATE_ROWS => Ok(()),
            kind if kind.is_statement_part() => {
                let logged = self.statements.event(&event, checksum)?;
                self.logged(logged)
            }
            kind => Err(Error::NotApplicable { what: kind.to_string() }),
        }
    }

    fn gtid(&mut self, event: &Event) -> Result<(), Error> {
        self.found.server_id = Some(event.header.server_id);
        self.statements.mariadb = event.header.kind == EventKind::MARIADB_GTID;
        self.evidence = match event.header.kind {
            EventKind::MARIADB_GTID => {
                let gtid =
                    MariadbGtidEvent::decode(&event.header, event.body(self.format.checksum)?)?;
                match gtid.has(MariadbGtidEvent::TRANSACTIONAL) {
                    true => Evidence::Transactional,
                    false => Evidence::Nontransactional,
                }
            }
            EventKind::ANONYMOUS_GTID => Evidence::None,
            _ => Evidence::MysqlGtid,
        };
        Ok(())
    }

    fn committed_by_engine(&mut self) {
        if self.evidence == Evidence::MysqlGtid {
            self.evidence = Evidence::Transactional;
        }
    }

    fn xa_prepare(&mut self, xa: &XaPrepare) -> Result<(), Error> {
        self.found.xid = Some(xa.xid());
        self.committed_by_engine();
        // A replica applies nothing before XA COMMIT, but these changes would outlive an XA ROLLBACK.
        let lasting = self.statements.summary(false).is_some_and(|it| !it.transactional);
        if lasting && !xa.one_phase && self.evidence == Evidence::Nontransactional {
            let what = "a prepared XA transaction has changed a non-transactional or temporary \
                        table. Rebuild this replica from a backup taken after the transaction ended";
            return Err(Error::StatementEvent { what: what.to_owned() });
        }
        Ok(())
    }

    fn logged(&mut self, logged: Option<Logged>) -> Result<(), Error> {
        if logged.is_some() && !self.group.is_empty() {
            // Table maps may precede a statement that then changed no rows.
            if !self.group.iter().all(|event| row_event::is_map(event)) {
                return Err(Error::Malformed { what: "a statement inside another's row events" });
            }
            self.group.clear();
        }
        self.pieces.extend(logged.map(Piece::Logged));
        Ok(())
    }

    fn table(&mut self, map: &TableMap, raw: &Bytes) {
        if own_schema::is_local(&map.database, &map.table)
            || plimsoll_mysql::provider::is_table(&map.database, &map.table)
        {
            return self.local.push(raw.clone());
        }
        let name = TableName { database: map.database.clone(), table: map.table.clone() };
        if !self.found.tables.contains(&name) {
            self.found.tables.push(name);
        }
    }

    fn query(&mut self, event: Event) -> Result<(), Error> {
        let query = QueryEvent::decode(event.body(self.format.checksum)?)?;
        let role = query.role();
        match role {
            QueryRole::Begin | QueryRole::Commit | QueryRole::XaStart | QueryRole::XaEnd => {}
            QueryRole::XaPrepare | QueryRole::XaCommit | QueryRole::XaRollback => {
                self.found.xid = Some(xid_of_statement(query.text));
            }
            QueryRole::Savepoint => {
                self.pieces.push(Piece::Savepoint(statements::savepoint(query.text)));
            }
            QueryRole::RollbackTo => {
                self.pieces.push(Piece::RollbackTo(statements::savepoint(query.text)));
            }
            QueryRole::Rollback => self.found.rolled_back = true,
            // The second half of a two-phase ALTER is the statement; this one changes nothing.
            QueryRole::Other if !self.takes_statement() && query.session()?.announces_alter() => {}
            _ if self.takes_statement() && !self.statements.is_temporary_ddl(&query)? => {
                self.statements.ddl(&event, &query)?;
                self.found.statement = Some(event.clone());
            }
            _ => {
                let logged = self.statements.query(&event, &query)?;
                self.logged(logged)?;
            }
        }
        Ok(())
    }

    fn takes_statement(&self) -> bool {
        let class = matches!(self.class, TransactionClass::Ddl | TransactionClass::CreateSelect);
        class && self.found.statement.is_none()
    }

    /// The changes of a fully read transaction, with or without its savepoints.
    pub fn finish(mut self, savepoints: bool, limit: PacketLimit) -> Result<Changes, Error> {
        match self.group.is_empty() {
            true => self.so_far(savepoints, limit),
            false => Err(Error::Malformed { what: "row events without an end-of-statement flag" }),
        }
    }

    /// The changes so far. An unfinished statement is split after its last row event, which gets the end flag. Its
    /// table maps are repeated before the remaining events.
    pub fn cut(&mut self, limit: PacketLimit) -> Result<Changes, Error> {
        let maps: Group =
            self.group.iter().filter(|event| row_event::is_map(event)).cloned().collect();
        if maps.len() < self.group.len() {
            let mut come = std::mem::replace(&mut self.group, maps);
            if let Some(last) = come.last_mut() {
                *last = row_event::with_end(last, true, self.format.checksum != Checksum::None);
            }
            self.pieces.push(Piece::Group(come));
        }
        self.so_far(true, limit)
    }

    fn so_far(&mut self, savepoints: bool, limit: PacketLimit) -> Result<Changes, Error> {
        let mut found = std::mem::take(&mut self.found);
        if found.statement.is_some() {
            // Later chunks may hold only rows.
            self.class = TransactionClass::Rows;
        }
        found.statements = self.statements.summary(self.evidence == Evidence::Transactional);
        let mut groups = Vec::new();
        for piece in self.pieces.drain(..) {
            match piece {
                Piece::Group(group) => {
                    let checksum = self.format.checksum != Checksum::None;
                    let without =
                        |group, map: &Bytes| own_schema::without_table(group, map, checksum);
                    let group = self.local.iter().fold(group, without);
                    packet::check(&group, limit)?;
                    groups.extend((!group.is_empty()).then_some(group));
                }
                Piece::Savepoint(text) | Piece::RollbackTo(text) if savepoints => {
                    found.rows(&mut groups);
                    found.parts.push(Part::Statement(text));
                }
                Piece::Savepoint(_) | Piece::RollbackTo(_) => {}
                Piece::Logged(logged) => {
                    found.rows(&mut groups);
                    found.parts.push(Part::Logged(logged));
                }
            }
        }
        found.rows(&mut groups);
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I9: lists how a replica handles each event type. Any other type is refused.
    #[test]
    fn every_type_of_event_is_used_passed_or_refused() {
        let file = include_bytes!("../../../../../tests/corpus/binlog/mysql-9.7.bin");
        let length = u32::from_le_bytes(file[13..17].try_into().unwrap()) as usize;
        let event = Bytes::from_static(&file[4..4 + length]);
        let format = Format::new(wal::Lsn::FIRST, event).unwrap();
        for &kind in EventKind::ALL {
            let len = plimsoll_mysql::binlog::EventHeader::LEN + 4 + 4;
            let header = plimsoll_mysql::binlog::EventHeader {
                timestamp: 1,
                kind,
                server_id: 1,
                event_len: u32::try_from(len).unwrap(),
                log_pos: 0,
                flags: plimsoll_mysql::binlog::EventFlags(0),
            };
            let mut raw = header.encode().to_vec();
            raw.extend_from_slice(&[0; 4 + 4]);
            let transaction = Transaction {
                class: TransactionClass::Rows,
                start: wal::BinlogPosition::new("b.1", 4),
                end: wal::BinlogPosition::new("b.1", 8),
                gtid: None,
                commit_micros: 0,
                end_crc: 0,
                events: Bytes::from(raw),
            };
            let found = changes(&transaction, &format, PacketLimit::new(1 << 20));
            let needs_nothing = matches!(
                kind,
                EventKind::GTID
                    | EventKind::ANONYMOUS_GTID
                    | EventKind::GTID_TAGGED
                    | EventKind::XID
                    | EventKind::ROWS_QUERY
                    | EventKind::ANNOTATE_ROWS
                    | EventKind::DELETE_FILE
            );
            match found {
                Ok(found) if kind == EventKind::BEGIN_LOAD_QUERY => {
                    assert_eq!(found.parts.len(), 1)
                }
                Ok(found) => {
                    let nothing = Changes { server_id: found.server_id, ..Changes::default() };
                    assert!(needs_nothing && found == nothing, "{kind}");
                }
                Err(Error::NotApplicable { what }) => assert_eq!(what, kind.to_string()),
                // The event was decoded, and four zeros are not a valid body.
                Err(Error::Binlog(_) | Error::Malformed { .. }) => assert!(
                    kind.is_rows()
                        || is_compressed(kind)
                        || matches!(
                            kind,
                            EventKind::QUERY
                                | EventKind::TABLE_MAP
                                | EventKind::XA_PREPARE
                                | EventKind::TRANSACTION_PAYLOAD
                                | EventKind::MARIADB_GTID
                                | EventKind::INTVAR
                                | EventKind::RAND
                                | EventKind::USER_VAR
                                | EventKind::APPEND_BLOCK
                                | EventKind::EXECUTE_LOAD_QUERY
                        ),
                    "{kind}"
                ),
                Err(other) => panic!("{kind}: {other}"),
            }
        }
    }
}
