//! Finds the end of a server's response, and the packets in it that must be parsed. [pure]
//!
//! Rows and column definitions are never parsed. Only their length and first byte matter.

use super::command::QUERY;
use super::ok::{OkPacket, Status};
use crate::binlog::reader::Reader;
use crate::protocol::Error;

/// The kind of response that a command gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// One packet: OK, EOF, an error, or a text.
    One,
    /// Results, one after another: of a query, or of a prepared statement.
    Results,
    /// A prepared statement.
    Prepared,
    /// Definitions of columns up to an end (`COM_FIELD_LIST`).
    Columns,
    /// Rows up to an end (`COM_STMT_FETCH`).
    Rows,
}

impl Expected {
    /// The answer to a command with this number, other than a binlog dump. `None` if it has none.
    pub fn after(command: u8) -> Option<Expected> {
        use super::command::{
            FIELD_LIST, PROCESS_INFO, QUIT, STMT_BULK_EXECUTE, STMT_CLOSE, STMT_EXECUTE,
            STMT_FETCH, STMT_PREPARE, STMT_SEND_LONG_DATA,
        };
        match command {
            QUERY | STMT_EXECUTE | STMT_BULK_EXECUTE | PROCESS_INFO => Some(Expected::Results),
            STMT_PREPARE => Some(Expected::Prepared),
            STMT_FETCH => Some(Expected::Rows),
            FIELD_LIST => Some(Expected::Columns),
            QUIT | STMT_CLOSE | STMT_SEND_LONG_DATA => None,
            _ => Some(Expected::One),
        }
    }

    /// For a command that sets a session up. `COM_SET_OPTION` is answered with an EOF packet.
    pub fn of(command: &[u8]) -> Expected {
        if command.first() == Some(&QUERY) { Expected::Results } else { Expected::One }
    }
}

/// A response in progress.
#[derive(Debug, Clone)]
pub struct Answer {
    state: State,
    /// `CLIENT_DEPRECATE_EOF`: no EOF after definitions, and an OK instead of the EOF after rows.
    deprecates_eof: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Expected(Expected),
    /// This many column definitions remain before a result's rows.
    Defined(u64),
    /// The EOF after them.
    DefinitionsEnd,
    /// The remaining definitions of a prepared statement's parameters and of its columns, including their EOFs.
    Preparing(u32, u32),
    Over,
}

/// The meaning of a parsed packet.
#[derive(Debug, PartialEq, Eq)]
pub enum Seen<'a> {
    /// A part of the answer.
    Part,
    /// An OK packet, or one in the place of an EOF.
    Ok(OkPacket<'a>),
    /// An EOF.
    End(Status),
    /// A statement was prepared, under this id.
    Prepared(u32),
    /// The server wants the contents of a file from the client.
    WantsFile,
    /// The statement failed.
    Failed,
}

/// An EOF is shorter than any row that begins like one, and than an OK in its place.
const EOF_LEN: usize = 5;
/// An OK in place of an EOF is shorter than a full frame.
const OK_MAX: usize = 0xff_ffff;

impl Answer {
    pub fn new(expected: Expected, deprecates_eof: bool) -> Answer {
        Answer { state: State::Expected(expected), deprecates_eof }
    }

    /// Whether the response is complete.
    pub fn is_over(&self) -> bool {
        self.state == State::Over
    }

    /// Whether a packet that is not wanted now is a row.
    pub fn is_at_rows(&self) -> bool {
        self.state == State::Expected(Expected::Rows)
    }

    /// Whether a packet must be passed to [`Answer::look`]. If not, it has been counted and can be relayed as it
    /// arrives. `len` is the length of its first frame.
    pub fn wants(&mut self, len: usize, first: u8) -> bool {
        match &mut self.state {
            // An error packet can come at any point, and no other packet begins with 0xff.
            _ if first == 0xff => true,
            State::Expected(Expected::Rows | Expected::Columns) => {
                first == 0xfe && (len <= EOF_LEN || self.deprecates_eof && len < OK_MAX)
            }
            State::Defined(left) if *left > 0 => {
                *left -= 1;
                if *left == 0 {
                    self.state = match self.deprecates_eof {
                        true => State::Expected(Expected::Rows),
                        false => State::DefinitionsEnd,
                    };
                }
                false
            }
            State::Preparing(parameters, columns) => {
                // The EOF after each group is counted like a definition.
                match *parameters {
                    0 => *columns = columns.saturating_sub(1),
                    _ => *parameters -= 1,
                }
                if (*parameters, *columns) == (0, 0) {
                    self.state = State::Over;
                }
                false
            }
            _ => true,
        }
    }

    /// Parses a whole packet. Fails if it is not valid at this point.
    pub fn look<'a>(&mut self, packet: &'a [u8]) -> Result<Seen<'a>, Error> {
        let first = *packet.first().ok_or(STRANGE)?;
        if first == 0xff {
            self.state = State::Over;
            return Ok(Seen::Failed);
        }
        match self.state {
            State::Expected(Expected::One) => {
                self.state = State::Over;
                match first {
                    0 => Ok(Seen::Ok(OkPacket::read(packet)?)),
                    0xfe => self.end(packet),
                    _ => Ok(Seen::Part),
                }
            }
            State::Expected(Expected::Results) => match first {
                0 => {
                    let ok = OkPacket::read(packet)?;
                    self.result_ends(ok.status);
                    Ok(Seen::Ok(ok))
                }
                0xfb => {
                    // The OK that follows the file.
                    self.state = State::Expected(Expected::Results);
                    Ok(Seen::WantsFile)
                }
                _ => {
                    let count = Reader::new(packet, "columns").lenenc().map_err(|_| STRANGE)?;
                    self.state = State::Defined(count.max(1));
                    Ok(Seen::Part)
                }
            },
            State::Expected(Expected::Prepared) => self.prepared(packet),
            State::DefinitionsEnd => {
                let seen = self.end(packet)?;
                match seen {
                    // Rows come when they are fetched.
                    Seen::End(status) if status.has_cursor() => self.result_ends(status),
                    _ => self.state = State::Expected(Expected::Rows),
                }
                Ok(seen)
            }
            State::Expected(Expected::Rows | Expected::Columns) => {
                let seen = self.end(packet)?;
                match &seen {
                    Seen::End(status) | Seen::Ok(OkPacket { status, .. }) => {
                        self.result_ends(*status);
                    }
                    _ => {}
                }
                Ok(seen)
            }
            State::Defined(_) | State::Preparing(..) | State::Over => Err(STRANGE),
        }
    }

    fn result_ends(&mut self, status: Status) {
        self.state = match status.more_results() {
            true => State::Expected(Expected::Results),
            false => State::Over,
        };
    }

    /// An EOF, or an OK in its place.
    fn end<'a>(&self, packet: &'a [u8]) -> Result<Seen<'a>, Error> {
        if self.deprecates_eof && packet.len() > EOF_LEN {
            return Ok(Seen::Ok(OkPacket::read(packet)?));
        }
        match packet {
            [0xfe, _, _, low, high, ..] => Ok(Seen::End(Status(u16::from_le_bytes([*low, *high])))),
            _ => Err(STRANGE),
        }
    }

    fn prepared<'a>(&mut self, packet: &'a [u8]) -> Result<Seen<'a>, Error> {
        let mut reader = Reader::new(packet, "prepared statement");
        let mut read = || {
            reader.u8()?;
            Ok::<_, crate::binlog::Error>((reader.u32()?, reader.u16()?, reader.u16()?))
        };
        let (id, columns, parameters) = read().map_err(|_| STRANGE)?;
        let group = |count: u16| match (count, self.deprecates_eof) {
            (0, _) | (_, true) => u32::from(count),
            (_, false) => u32::from(count) + 1,
        };
        self.state = match (group(parameters), group(columns)) {
            (0, 0) => State::Over,
            (parameters, columns) => State::Preparing(parameters, columns),
        };
        Ok(Seen::Prepared(id))
    }
}

const STRANGE: Error = Error::Malformed { what: "the server's answer" };

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds a response's packets, and returns at which one it was complete.
    fn over_at(expected: Expected, deprecates_eof: bool, packets: &[&[u8]]) -> Option<usize> {
        let mut answer = Answer::new(expected, deprecates_eof);
        for (at, packet) in packets.iter().enumerate() {
            let first = packet.first().copied().unwrap_or_default();
            if answer.wants(packet.len(), first) {
                answer.look(packet).unwrap();
            }
            if answer.is_over() {
                return Some(at);
            }
        }
        None
    }

    const OK: &[u8] = &[0, 0, 0, 2, 0, 0, 0];
    const OK_AND_MORE: &[u8] = &[0, 0, 0, 0x0a, 0, 0, 0];
    const EOF: &[u8] = &[0xfe, 0, 0, 2, 0];
    const EOF_AND_MORE: &[u8] = &[0xfe, 0, 0, 0x0a, 0];
    const EOF_CURSOR: &[u8] = &[0xfe, 0, 0, 0x42, 0];
    const OK_AS_EOF: &[u8] = &[0xfe, 0, 0, 2, 0, 0, 0];
    const DEFINITION: &[u8] = b"\x03def";
    const ROW: &[u8] = b"\x01a";
    const ERROR: &[u8] = b"\xff\x10\x04#HY000no";

    #[test]
    fn the_end_of_a_result_is_found() {
        use Expected::Results;
        let cases: [(bool, &[&[u8]]); 9] = [
            (true, &[OK]),
            (false, &[ERROR]),
            (true, &[OK_AND_MORE, OK_AND_MORE, OK]),
            (false, &[&[2], DEFINITION, DEFINITION, EOF, ROW, &[0xfb, 0xfb], EOF]),
            (true, &[&[2], DEFINITION, DEFINITION, ROW, ROW, OK_AS_EOF]),
            (true, &[&[1], DEFINITION, ROW, ERROR]),
            (false, &[&[1], DEFINITION, EOF, EOF_AND_MORE, OK]),
            (false, &[&[1], DEFINITION, EOF_CURSOR]),
            (true, &[b"\xfbfile", OK]),
        ];
        for (deprecates_eof, packets) in cases {
            let over = over_at(Results, deprecates_eof, packets);
            assert_eq!(over, Some(packets.len() - 1), "{packets:?}");
        }
    }

    #[test]
    fn prepared_statements_end_after_their_definitions() {
        let packet =
            |columns: u8, parameters: u8| vec![0, 7, 0, 0, 0, columns, 0, parameters, 0, 0, 0, 0];
        for (deprecates_eof, columns, parameters, more) in [
            (false, 0, 0, vec![]),
            (false, 1, 0, vec![DEFINITION, EOF]),
            (false, 1, 2, vec![DEFINITION, DEFINITION, EOF, DEFINITION, EOF]),
            (true, 1, 2, vec![DEFINITION, DEFINITION, DEFINITION]),
        ] {
            let first = packet(columns, parameters);
            let packets = [vec![first.as_slice()], more].concat();
            let over = over_at(Expected::Prepared, deprecates_eof, &packets);
            assert_eq!(over, Some(packets.len() - 1), "{packets:?}");
        }
    }

    #[test]
    fn the_eof_behind_65535_parameters_is_counted() {
        let first: &[u8] = &[0, 7, 0, 0, 0, 0, 0, 0xff, 0xff, 0, 0, 0];
        let packets = [vec![first], vec![DEFINITION; 65_535], vec![EOF]].concat();
        assert_eq!(over_at(Expected::Prepared, false, &packets), Some(65_536));
    }

    #[test]
    fn a_row_with_a_huge_first_value_is_not_an_eof() {
        let mut answer = Answer::new(Expected::Rows, true);
        assert!(!answer.wants(0xff_ffff, 0xfe));
        let mut answer = Answer::new(Expected::Rows, false);
        assert!(!answer.wants(9, 0xfe));
        assert!(answer.wants(5, 0xfe));
    }
}
