//! Parses OK packets, and rewrites them with only the session state that the client tracks. [pure]

use bytes::{BufMut, BytesMut};

use crate::binlog::reader::Reader;
use crate::protocol::Error;
use crate::protocol::packets::{put_lenenc, put_text};

/// The session's status flags, which the server sends with each response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status(pub u16);

impl Status {
    /// Of a session that has done nothing yet.
    pub const FRESH: Status = Status(Status::AUTOCOMMIT);

    const IN_TRANSACTION: u16 = 0x0001;
    const AUTOCOMMIT: u16 = 0x0002;
    const MORE_RESULTS: u16 = 0x0008;
    const CURSOR: u16 = 0x0040;
    const NO_BACKSLASH_ESCAPES: u16 = 0x0200;
    const READ_ONLY_TRANSACTION: u16 = 0x2000;
    const STATE_CHANGED: u16 = 0x4000;
    /// MariaDB only.
    const ANSI_QUOTES: u16 = 0x8000;
    /// The flags that stay valid after the response that carried them.
    const LASTING: u16 = Status::IN_TRANSACTION
        | Status::AUTOCOMMIT
        | Status::NO_BACKSLASH_ESCAPES
        | Status::READ_ONLY_TRANSACTION
        | Status::ANSI_QUOTES;

    /// A transaction is open.
    pub fn in_transaction(self) -> bool {
        self.0 & Status::IN_TRANSACTION != 0
    }

    /// A read-only transaction is open. MariaDB does not report that.
    pub fn in_read_only_transaction(self) -> bool {
        self.in_transaction() && self.0 & Status::READ_ONLY_TRANSACTION != 0
    }

    /// Each statement is a transaction, unless one was begun.
    pub fn autocommit(self) -> bool {
        self.0 & Status::AUTOCOMMIT != 0
    }

    /// Another result follows.
    pub fn more_results(self) -> bool {
        self.0 & Status::MORE_RESULTS != 0
    }

    /// Rows are fetched later.
    pub fn has_cursor(self) -> bool {
        self.0 & Status::CURSOR != 0
    }

    /// The status after a rollback.
    pub fn rolled_back(self) -> Status {
        Status(self.0 & !(Status::IN_TRANSACTION | Status::READ_ONLY_TRANSACTION))
    }

    /// For an OK packet that reports session state.
    pub(crate) fn with_changes(self) -> Status {
        Status(self.0 | Status::STATE_CHANGED)
    }

    /// For a packet that reports no session state.
    pub(crate) fn without_changes(self) -> Status {
        Status(self.0 & !Status::STATE_CHANGED)
    }

    /// Without the flags that apply to only one response.
    pub fn lasting(self) -> Status {
        Status(self.0 & Status::LASTING)
    }
}

/// An OK packet, also in place of an EOF, of a session with state tracking.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OkPacket<'a> {
    header: u8,
    affected: u64,
    last_insert_id: u64,
    pub status: Status,
    warnings: u16,
    info: &'a [u8],
    changes: &'a [u8],
}

/// A session state change that a server reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change<'a> {
    /// A system variable and its new value.
    Variable(&'a [u8], &'a [u8]),
    /// GTIDs, as MySQL writes them.
    Gtids(&'a [u8]),
    /// The default database; empty once it was dropped.
    Database(&'a [u8]),
    /// The session has other state, such as user variables or temporary tables.
    State,
    /// Anything else.
    Other,
}

/// The session state that the client tracks. The servers are always asked to report GTIDs and the settings that affect
/// SQL parsing. A client that has not asked for those does not see them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Wants {
    /// `CLIENT_SESSION_TRACK`: anything at all.
    pub changes: bool,
    /// `session_track_gtids`, of MySQL.
    pub gtids: bool,
    /// `last_gtid` in `session_track_system_variables`, of MariaDB.
    pub last_gtid: bool,
    /// `character_set_client` there, which is the servers' default.
    pub charset: bool,
    /// `sql_mode` there.
    pub sql_mode: bool,
    /// `session_track_schema`
    pub database: bool,
    /// `session_track_state_change`
    pub state: bool,
    /// `plimsoll_timestamp` there: the token of what the session has written.
    pub timestamp: bool,
}

impl Wants {
    /// Everything that a server can report.
    pub const ALL: Wants = Wants {
        changes: true,
        gtids: true,
        last_gtid: true,
        charset: true,
        sql_mode: true,
        database: true,
        state: true,
        timestamp: true,
    };

    fn include(self, change: Change<'_>) -> bool {
        match change {
            Change::Gtids(_) => self.gtids,
            Change::Variable(LAST_GTID, _) => self.last_gtid,
            Change::Variable(SQL_MODE, _) => self.sql_mode,
            Change::Variable(CHARSET, _) => self.charset,
            Change::State => self.state,
            Change::Database(_) => self.database,
            Change::Variable(..) | Change::Other => true,
        }
    }
}

const SYSTEM_VARIABLE: u8 = 0;
const DATABASE: u8 = 1;
const STATE: u8 = 2;
const GTIDS: u8 = 3;
/// MariaDB reports a transaction's GTID as a variable.
pub const LAST_GTID: &[u8] = b"last_gtid";
const SQL_MODE: &[u8] = b"sql_mode";
const CHARSET: &[u8] = b"character_set_client";

impl<'a> OkPacket<'a> {
    /// Reads a packet of a session with `CLIENT_SESSION_TRACK`.
    pub fn read(packet: &'a [u8]) -> Result<OkPacket<'a>, Error> {
        OkPacket::parse(packet).map_err(|_| Error::Malformed { what: "an OK packet" })
    }

    fn parse(packet: &'a [u8]) -> Result<OkPacket<'a>, crate::binlog::Error> {
        let mut reader = Reader::new(packet, "OK packet");
        let header = reader.u8()?;
        let (affected, last_insert_id) = (reader.lenenc()?, reader.lenenc()?);
        let (status, warnings) = (Status(reader.u16()?), reader.u16()?);
        let info = if reader.is_empty() { &[] } else { reader.text()? };
        let changed = status.0 & Status::STATE_CHANGED != 0;
        let changes = if changed { reader.text()? } else { &[] };
        Ok(OkPacket { header, affected, last_insert_id, status, warnings, info, changes })
    }

    /// What `LAST_INSERT_ID()` gives from now on, if the statement made one.
    pub fn last_insert_id(&self) -> Option<u64> {
        (self.last_insert_id != 0).then_some(self.last_insert_id)
    }

    /// Whether it takes the place of an EOF packet.
    pub fn ends_rows(&self) -> bool {
        self.header == 0xfe
    }

    /// Whether `SHOW WARNINGS` or `ROW_COUNT()` have anything to report after it.
    pub fn has_diagnostics(&self) -> bool {
        self.warnings > 0 || self.affected > 0
    }

    /// The session state changes that it reports.
    pub fn changes(&self) -> impl Iterator<Item = Change<'a>> {
        entries(self.changes).map(|(_, change)| change)
    }

    /// Appends it as the client should see it, with `more` as further changed variables.
    pub fn write(&self, to: &mut BytesMut, wants: Wants, more: &[(&str, &str)]) {
        self.write_without(to, wants, more, &[]);
    }

    /// As [`OkPacket::write`], without the `hidden` variables.
    pub fn write_without(
        &self,
        to: &mut BytesMut,
        wants: Wants,
        more: &[(&str, &str)],
        hidden: &[&str],
    ) {
        let is_hidden = |name| hidden.iter().any(|one| one.as_bytes() == name);
        let mut changes = BytesMut::new();
        if wants.changes {
            for (raw, change) in entries(self.changes) {
                if wants.include(change)
                    && !matches!(change, Change::Variable(name, _) if is_hidden(name))
                {
                    changes.extend_from_slice(raw);
                }
            }
            for (name, value) in more {
                put_variable(&mut changes, name.as_bytes(), value.as_bytes());
            }
        }
        let mut status = self.status.0 & !Status::STATE_CHANGED;
        if !changes.is_empty() {
            status |= Status::STATE_CHANGED;
        }
        to.put_u8(self.header);
        put_lenenc(to, self.affected);
        put_lenenc(to, self.last_insert_id);
        to.put_u16_le(status);
        to.put_u16_le(self.warnings);
        if !self.info.is_empty() || !changes.is_empty() {
            put_text(to, self.info);
        }
        if !changes.is_empty() {
            put_text(to, &changes);
        }
    }
}

/// Each entry's raw bytes and its parsed form. Ends at the first malformed one.
fn entries(changes: &[u8]) -> impl Iterator<Item = (&[u8], Change<'_>)> {
    let mut rest = changes;
    std::iter::from_fn(move || {
        let mut reader = Reader::new(rest, "session state");
        let kind = reader.u8().ok()?;
        let data = reader.text().ok()?;
        let (entry, remainder) = rest.split_at(rest.len() - reader.rest().len());
        rest = remainder;
        Some((entry, change(kind, data).unwrap_or(Change::Other)))
    })
}

fn change(kind: u8, data: &[u8]) -> Option<Change<'_>> {
    let mut reader = Reader::new(data, "session state");
    match kind {
        SYSTEM_VARIABLE => Some(Change::Variable(reader.text().ok()?, reader.text().ok()?)),
        GTIDS => {
            // The encoding. Only one exists.
            reader.u8().ok()?;
            Some(Change::Gtids(reader.text().ok()?))
        }
        DATABASE => Some(Change::Database(reader.text().ok()?)),
        // One letter, without a length of its own.
        STATE => (data == b"1").then_some(Change::State),
        _ => None,
    }
}

/// The session tracking entry for a new default database.
pub(crate) fn database_change(name: &[u8]) -> BytesMut {
    let (mut entry, mut data) = (BytesMut::from(&[DATABASE][..]), BytesMut::new());
    put_text(&mut data, name);
    put_text(&mut entry, &data);
    entry
}

fn put_variable(to: &mut BytesMut, name: &[u8], value: &[u8]) {
    let mut data = BytesMut::new();
    put_text(&mut data, name);
    put_text(&mut data, value);
    to.put_u8(SYSTEM_VARIABLE);
    put_text(to, &data);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As MySQL 9.7 sends it to a client with CLIENT_SESSION_TRACK after an INSERT.
    fn written() -> BytesMut {
        let mut changes = BytesMut::new();
        let mut gtid = BytesMut::from(&[0][..]);
        put_text(&mut gtid, b"3e11fa47-71ca-11e1-9e33-c80aa9429562:23");
        changes.put_u8(GTIDS);
        put_text(&mut changes, &gtid);
        put_variable(&mut changes, b"autocommit", b"ON");
        put_variable(&mut changes, LAST_GTID, b"0-1-5");
        let mut packet = BytesMut::from(&[0, 1, 0xfc, 0x10, 0x27, 0x02, 0x40, 0, 0][..]);
        put_text(&mut packet, b"Records: 1");
        put_text(&mut packet, &changes);
        packet
    }

    #[test]
    fn the_client_sees_what_it_wants_and_nothing_else() {
        let packet = written();
        let ok = OkPacket::read(&packet).unwrap();
        assert_eq!((ok.affected, ok.last_insert_id, ok.status), (1, 10_000, Status(0x4002)));
        let again = |wants, more: &[(&str, &str)]| {
            let mut to = BytesMut::new();
            ok.write(&mut to, wants, more);
            to
        };
        let reported = Wants { changes: true, database: true, ..Wants::default() };
        let all = Wants { gtids: true, last_gtid: true, ..reported };
        assert_eq!(again(all, &[]), packet);
        let plain = again(Wants::default(), &[("plimsoll_timestamp", "a")]);
        assert_eq!(plain, b"\x00\x01\xfc\x10\x27\x02\x00\x00\x00\x0aRecords: 1"[..]);
        let reported = again(reported, &[("plimsoll_timestamp", "a")]);
        let reported: Vec<Change<'_>> = OkPacket::read(&reported).unwrap().changes().collect();
        let expected: [Change<'_>; 2] =
            [Change::Variable(b"autocommit", b"ON"), Change::Variable(b"plimsoll_timestamp", b"a")];
        assert_eq!(reported, expected);
    }

    #[test]
    fn a_state_change_flag_is_for_the_router() {
        // MariaDB 10.11 and MySQL 9.7 after SET @a = 1.
        let packet = [0, 0, 0, 2, 0x40, 0, 0, 0, 3, STATE, 1, b'1'];
        let ok = OkPacket::read(&packet).unwrap();
        assert_eq!(ok.changes().collect::<Vec<_>>(), [Change::State]);
        let mut reported = BytesMut::new();
        ok.write(&mut reported, Wants { changes: true, ..Wants::default() }, &[]);
        assert_eq!(reported, [0, 0, 0, 2, 0, 0, 0][..], "the client has not asked for it");
    }

    #[test]
    fn a_short_packet_is_read() {
        let ok = OkPacket::read(&[0xfe, 0, 0, 2, 0, 0, 0]).unwrap();
        assert_eq!((ok.status, ok.changes().count()), (Status::FRESH, 0));
        assert!(OkPacket::read(&[0, 0, 0, 2]).is_err());
        assert!(OkPacket::read(&[0, 0, 0, 2, 0x40, 0, 0, 0, 5, 0]).is_err());
    }
}
