//! A session's prepared statements. Each has one id for the client, and another on each connection. [pure]
//!
//! A statement is kept as text, and prepared on a connection when it is first executed there. Parameter types come
//! only with the first execution, so they are kept too and sent again to other connections.

use std::collections::HashMap;

use bytes::{Bytes, BytesMut};
use plimsoll_mysql::binlog::reader::Reader;
use plimsoll_mysql::protocol::server::attributes;

use super::parameters::{self, Value};
use super::parse_context::ParseContext;
use crate::level::ReadOptions;
use crate::mysql::attributes::{OWN, read_options};
pub use crate::mysql::backend::ConnectionNumber;
use crate::mysql::error::Error;

/// Limit for the texts and types of a session's statements. No well-behaved program reaches it.
pub(in crate::mysql) const STATEMENTS_MAX: usize = 16 << 20;
/// MariaDB's clients use this id for the statement prepared last, whose id they do not know yet.
const LAST: u32 = u32::MAX;
const CURSORS: u8 = 0x07;
const COUNTED: u8 = 0x08;
/// `COM_STMT_BULK_EXECUTE`: the offset of the flags, the flag for "types follow", and the offset of the types.
const BULK_FLAGS_AT: usize = 5;
const BULK_HAS_TYPES: u8 = 0x80;
const BULK_TYPES_AT: usize = 7;

#[derive(Debug, Default)]
pub struct Statements {
    all: HashMap<u32, Statement>,
    last: u32,
    /// What [`LAST`] means: nothing after a failed prepare.
    latest: Option<u32>,
    bytes: usize,
}

/// One that the client has prepared.
#[derive(Debug)]
pub struct Statement {
    /// The text, without the command byte.
    pub sql: Bytes,
    /// The context in which the client prepared it.
    pub context: ParseContext,
    parameters: u16,
    /// Its ids where it is prepared.
    ids: Vec<(ConnectionNumber, u32)>,
    /// As last sent by the client.
    types: Vec<u8>,
    /// The connection of its last execution, which may have a cursor, or of its long data.
    pub at: Option<ConnectionNumber>,
    /// Long data was sent, so it can run only on connection `at`.
    pub has_long_data: bool,
    /// Its last execution asked for a cursor.
    pub(in crate::mysql) has_cursor: bool,
}

impl Statements {
    /// The client's id for the next statement. Ids start at 1, as at a server. No client prepares four billion.
    pub fn next_id(&self) -> u32 {
        self.last.wrapping_add(1)
    }

    /// Fails if `len` more bytes would exceed the limit.
    pub(crate) fn room_for(&self, len: usize) -> Result<(), Error> {
        let limit = STATEMENTS_MAX;
        if self.bytes + len > limit { Err(Error::Statements { limit }) } else { Ok(()) }
    }

    /// A server has just prepared a statement, and the client knows it as [`Statements::next_id`].
    pub fn add(&mut self, sql: Bytes, parameters: u16, id: (ConnectionNumber, u32)) {
        self.add_in(ParseContext::default(), sql, parameters, id);
    }

    /// As [`Statements::add`], for a session that has a database or settings.
    pub(crate) fn add_in(
        &mut self,
        context: ParseContext,
        sql: Bytes,
        parameters: u16,
        id: (ConnectionNumber, u32),
    ) {
        self.bytes += sql.len() + context.bytes();
        self.last = self.next_id();
        self.latest = Some(self.last);
        let statement = Statement {
            sql,
            context,
            parameters,
            ids: vec![id],
            types: Vec::new(),
            at: None,
            has_long_data: false,
            has_cursor: false,
        };
        self.all.insert(self.last, statement);
    }

    /// The id -1 names no statement until the next one is added.
    pub(crate) fn forget_latest(&mut self) {
        self.latest = None;
    }

    /// Resolves the id -1 to the latest statement.
    pub fn meant(&self, id: u32) -> u32 {
        self.latest.filter(|_| id == LAST).unwrap_or(id)
    }

    /// `command` names the command in the error for an unknown id.
    pub fn get(&mut self, id: u32, command: &'static str) -> Result<&mut Statement, Error> {
        let meant = self.meant(id);
        self.all.get_mut(&meant).ok_or(Error::Statement { id, command })
    }

    /// Removes a statement, and returns its ids on the connections.
    pub fn close(&mut self, id: u32) -> Vec<(ConnectionNumber, u32)> {
        let Some(statement) = self.all.remove(&self.meant(id)) else { return Vec::new() };
        self.bytes -= statement.sql.len() + statement.types.len() + statement.context.bytes();
        statement.ids
    }

    /// Forgets all of them. Ids are not reused, so a stale one never runs another statement.
    pub fn clear(&mut self) {
        *self = Statements { last: self.last, ..Statements::default() };
    }

    /// Parses an execution, and keeps its parameter types.
    pub fn execution(&mut self, payload: &[u8], attributes: bool) -> Result<Execution, Error> {
        let broken = |_| Error::Malformed { what: "COM_STMT_EXECUTE" };
        let id = id_of(payload).map_err(broken)?;
        let statement = self.get(id, "mysqld_stmt_execute")?;
        let read = Execution::read(payload, statement.parameters, attributes).map_err(broken)?;
        statement.has_cursor = read.has_cursor;
        if let Some(types) = read.types(payload) {
            let before = std::mem::replace(&mut statement.types, types.to_vec());
            self.bytes = self.bytes + types.len() - before.len();
            self.room_for(0)?;
        }
        Ok(read)
    }

    /// Keeps the parameter types of a `COM_STMT_BULK_EXECUTE` that has them.
    pub fn note_bulk(&mut self, id: u32, payload: &[u8]) {
        let Ok(statement) = self.get(id, "") else { return };
        let end = BULK_TYPES_AT + 2 * usize::from(statement.parameters);
        if let Some(types) = payload.get(BULK_TYPES_AT..end)
            && payload[BULK_FLAGS_AT] & BULK_HAS_TYPES != 0
        {
            let before = std::mem::replace(&mut statement.types, types.to_vec());
            self.bytes = self.bytes + types.len() - before.len();
        }
    }
}

impl Statement {
    /// Its id on a connection.
    pub(crate) fn id_at(&self, connection: ConnectionNumber) -> Option<u32> {
        self.ids.iter().find(|(at, _)| *at == connection).map(|(_, id)| *id)
    }

    /// Records its id on another connection.
    pub fn prepared(&mut self, connection: ConnectionNumber, id: u32) {
        self.ids.push((connection, id));
    }

    /// Forgets its ids on connections that are closed.
    pub(in crate::mysql) fn keep_ids(&mut self, is_open: impl Fn(ConnectionNumber) -> bool) {
        self.ids.retain(|(connection, _)| is_open(*connection));
    }

    /// Records that long data was sent to connection `at`, or was lost if not `sent`.
    pub(crate) fn sent_ahead(&mut self, sent: bool) {
        self.has_long_data = true;
        if !sent {
            // No connection has this number, so it cannot run. Long data left at a server is never used.
            self.at = Some(ConnectionNumber(0));
            self.ids.clear();
        }
    }

    /// The read options in an execution's query attributes.
    ///
    /// # Errors
    /// An option is invalid, or follows a long parameter that is not in the packet.
    pub(crate) fn read_options(
        &self,
        payload: &[u8],
        execution: &Execution,
        whole: bool,
    ) -> Result<ReadOptions, Error> {
        let Some((flag, len)) = execution.bind else { return Ok(ReadOptions::default()) };
        if !self.types.windows(OWN.len()).any(|name| name == OWN) {
            return Ok(ReadOptions::default());
        }
        let all = attributes::of_execution(&self.types, payload, (flag, flag + 1 + len));
        let all = all.ok().filter(|_| whole && !self.has_long_data);
        let what = "a plimsoll_… query attribute cannot be combined with a long parameter; put the \
             option in an SQL comment";
        Ok(read_options(all.ok_or(Error::Malformed { what })?)?)
    }

    /// The parameters of an execution; none if it is malformed.
    pub(in crate::mysql) fn values(
        &self,
        payload: &[u8],
        execution: &Execution,
        attributes: bool,
    ) -> Vec<Value> {
        let with_types = self.execute(payload, execution, 0);
        parameters::read(&with_types, self.parameters.into(), attributes).unwrap_or_default()
    }

    /// A `COM_STMT_BULK_EXECUTE` with the types in it: a new connection has not seen them.
    pub fn bulk_with_types(&self, payload: &[u8]) -> BytesMut {
        match payload.split_at_checked(BULK_TYPES_AT) {
            Some((head, rows))
                if head[BULK_FLAGS_AT] & BULK_HAS_TYPES == 0 && !self.types.is_empty() =>
            {
                let mut packet = BytesMut::from(&[head, &self.types, rows].concat()[..]);
                packet[BULK_FLAGS_AT] |= BULK_HAS_TYPES;
                packet
            }
            _ => BytesMut::from(payload),
        }
    }

    /// The execution's packet for a server that knows the statement as `id`, with the types in it.
    pub fn execute(&self, payload: &[u8], execution: &Execution, id: u32) -> BytesMut {
        let mut packet = BytesMut::with_capacity(payload.len() + self.types.len());
        match execution.bind {
            Some((flag, 0)) if !self.types.is_empty() => {
                packet.extend_from_slice(&payload[..flag]);
                packet.extend_from_slice(&[1]);
                packet.extend_from_slice(&self.types);
                packet.extend_from_slice(&payload[flag + 1..]);
            }
            _ => packet.extend_from_slice(payload),
        }
        rename(&mut packet, id);
        packet
    }
}

/// What matters of a `COM_STMT_EXECUTE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Execution {
    /// Rows are to be fetched later.
    pub has_cursor: bool,
    /// The offset of the "types follow" flag, and the length of the types. `None` without parameters.
    bind: Option<(usize, usize)>,
}

impl Execution {
    fn read(
        payload: &[u8],
        parameters: u16,
        attributes: bool,
    ) -> Result<Execution, plimsoll_mysql::binlog::Error> {
        let mut reader = Reader::new(payload, "COM_STMT_EXECUTE");
        reader.take(5)?;
        let flags = reader.u8()?;
        reader.u32()?;
        let has_cursor = flags & CURSORS != 0;
        let mut count = u64::from(parameters);
        if attributes && (count > 0 || flags & COUNTED != 0) {
            count = reader.lenenc()?;
        }
        if count == 0 {
            return Ok(Execution { has_cursor, bind: None });
        }
        reader.take_u64(count.div_ceil(8))?;
        let at = payload.len() - reader.rest().len();
        if reader.u8()? == 0 {
            return Ok(Execution { has_cursor, bind: Some((at, 0)) });
        }
        for _ in 0..count {
            reader.u16()?;
            if attributes {
                reader.text()?;
            }
        }
        let len = payload.len() - reader.rest().len() - at - 1;
        Ok(Execution { has_cursor, bind: Some((at, len)) })
    }

    fn types<'a>(&self, payload: &'a [u8]) -> Option<&'a [u8]> {
        let (flag, len) = self.bind.filter(|(_, len)| *len > 0)?;
        payload.get(flag + 1..flag + 1 + len)
    }
}

/// The statement's id in a payload that begins with a command byte.
pub fn id_of(payload: &[u8]) -> Result<u32, plimsoll_mysql::binlog::Error> {
    let mut reader = Reader::new(payload, "statement id");
    reader.u8()?;
    reader.u32()
}

/// Replaces the statement's id in a payload.
pub fn rename(payload: &mut [u8], id: u32) {
    if let Some(destination) = payload.get_mut(1..5) {
        destination.copy_from_slice(&id.to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::level::Level;

    const HERE: ConnectionNumber = ConnectionNumber(1);
    const THERE: ConnectionNumber = ConnectionNumber(2);

    #[test]
    fn types_are_sent_again_on_another_connection() {
        let mut all = Statements::default();
        let id = all.next_id();
        all.add(Bytes::from_static(b"SELECT ?, ?"), 2, (HERE, 70));
        let first = b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01\x08\0\xfe\0\x07\0\0\0\0\0\0\0\x01a";
        let again = b"\x17\x01\0\0\0\0\x01\0\0\0\0\0\x09\0\0\0\0\0\0\0\x01b";
        let execution = all.execution(first, false).unwrap();
        let statement = all.get(id, "").unwrap();
        assert_eq!(statement.execute(first, &execution, 70)[1..5], [70, 0, 0, 0]);
        let execution = all.execution(again, false).unwrap();
        let statement = all.get(id, "").unwrap();
        statement.prepared(THERE, 9);
        let sent = statement.execute(again, &execution, statement.id_at(THERE).unwrap());
        let expected = b"\x17\x09\0\0\0\0\x01\0\0\0\0\x01\x08\0\xfe\0\x09\0\0\0\0\0\0\0\x01b";
        assert_eq!(sent, expected[..]);
        assert_eq!(all.close(id), [(HERE, 70), (THERE, 9)]);
        assert!(matches!(all.execution(again, false), Err(Error::Statement { id: 1, .. })));
        assert_eq!(all.bytes, 0);
    }

    #[test]
    fn an_execution_carries_read_options_in_attributes() {
        let mut all = Statements::default();
        all.add(Bytes::from_static(b"SELECT ?"), 1, (HERE, 1));
        let head = b"\x17\x01\0\0\0\x08\x01\0\0\0\x02\0\x01\x08\0\0\xfe\0\x14plimsoll_consistency";
        let first = [&head[..], &[7; 8], b"\x06strong"].concat();
        let again = b"\x17\x01\0\0\0\x08\x01\0\0\0\x02\x01\0\x08eventual";
        for (packet, level) in [(&first[..], Level::Strong), (again, Level::Eventual)] {
            let execution = all.execution(packet, true).unwrap();
            let statement = all.get(1, "").unwrap();
            assert_eq!(
                statement.read_options(packet, &execution, true).unwrap().level,
                Some(level)
            );
            assert!(
                statement.read_options(packet, &execution, false).is_err(),
                "it is not all there"
            );
        }
    }

    #[test]
    fn parameters_that_are_lost_are_not_sent_in_part() {
        let mut all = Statements::default();
        all.add(Bytes::from_static(b"SELECT ?"), 1, (HERE, 1));
        let statement = all.get(1, "").unwrap();
        statement.at = Some(HERE);
        statement.sent_ahead(true);
        assert_eq!((statement.at, statement.id_at(HERE)), (Some(HERE), Some(1)));
        statement.sent_ahead(false);
        assert!(![Some(HERE), Some(THERE)].contains(&statement.at) && statement.has_long_data);
        assert_eq!(statement.id_at(HERE), None, "a part is there still");
    }

    #[test]
    fn a_stale_id_names_no_other_statement() {
        let mut all = Statements::default();
        all.add(Bytes::from_static(b"a"), 0, (HERE, 1));
        all.forget_latest();
        assert!(all.get(LAST, "").is_err() && all.close(LAST).is_empty());
        assert!(all.get(1, "").is_ok());
        all.clear();
        all.add(Bytes::from_static(b"b"), 0, (HERE, 2));
        assert!(all.get(1, "").is_err() && all.get(2, "").is_ok());
    }

    #[test]
    fn bulk_types_are_repeated() {
        let mut all = Statements::default();
        all.add(Bytes::from_static(b"DO ?"), 1, (HERE, 1));
        let typed = b"\xfa\x01\0\0\0\x80\0\x01\0\0\x07";
        (0..=typed.len()).for_each(|end| all.note_bulk(1, &typed[..end]));
        let statement = all.get(1, "").unwrap();
        assert_eq!(statement.bulk_with_types(b"\xfa\x01\0\0\0\0\0\0\x07"), typed[..]);
        assert_eq!(statement.bulk_with_types(typed), typed[..]);
    }

    #[test]
    fn any_bytes_are_survived() {
        let mut all = Statements::default();
        all.add(Bytes::new(), 300, (HERE, 1));
        let packet = [&b"\x17\x01\0\0\0\x08\x01\0\0\0\xfe"[..], &[0xff; 9]].concat();
        for end in 0..=packet.len() {
            for attributes in [false, true] {
                assert!(all.execution(&packet[..end], attributes).is_err());
            }
        }
    }

    #[test]
    fn id_minus_one_is_the_latest_statement() {
        let mut all = Statements::default();
        all.add(Bytes::from_static(b"a"), 0, (HERE, 1));
        all.add(Bytes::from_static(b"b"), 0, (HERE, 2));
        assert_eq!(all.get(u32::MAX, "").unwrap().sql, b"b"[..]);
        assert!(all.room_for(STATEMENTS_MAX).is_err() && all.room_for(STATEMENTS_MAX - 2).is_ok());
    }
}
