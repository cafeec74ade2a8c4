//! A reader's own session at the local server.

use std::io;

use bytes::{BufMut, BytesMut};
use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::binlog::{self, reader::Reader};
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::login::{Connection, LoginOptions};
use plimsoll_mysql::protocol::packets::{put_text, refused};
use plimsoll_mysql::protocol::server::answer::{Answer, Expected, Seen};
use plimsoll_mysql::protocol::server::attributes;
use plimsoll_mysql::protocol::server::command::{self, Command};
use plimsoll_mysql::protocol::server::ok::{OkPacket, Status};
use plimsoll_mysql::protocol::server::pipe::Pipe;
use plimsoll_mysql::protocol::server::relay::{Kind, Relay};
use plimsoll_mysql::server::{Flavor, Row};

use crate::error::Error;

/// For a result that the agent reads or edits. `SHOW VARIABLES` takes about 30 KiB (I14).
const TABLE_BYTES: usize = 8 << 20;
const NULL: u8 = 0xfb;
/// The integer and decimal column types.
const NUMERIC_TYPES: [u8; 8] = [1, 2, 3, 4, 5, 8, 9, 246];
const STRANGE: protocol::Error = protocol::Error::Malformed { what: "the server's answer" };

pub struct Backend {
    pipe: Pipe,
    pub flavor: Flavor,
    /// Its connection id at the server.
    pub id: u32,
    /// As of the last answer.
    pub status: Status,
    deprecates_eof: bool,
    has_attributes: bool,
}

pub struct Column {
    pub name: String,
    pub is_numeric: bool,
}

/// A whole answer, whose rows can be replaced.
#[derive(Default)]
pub struct Table {
    /// The packets before the rows.
    head: Vec<BytesMut>,
    pub columns: Vec<Column>,
    pub rows: Vec<Row>,
    /// The OK or EOF packet.
    end: BytesMut,
}

impl Backend {
    pub fn new(connection: Connection, manner: &LoginOptions) -> Backend {
        Backend {
            flavor: if connection.greeting.is_mariadb() { Flavor::Mariadb } else { Flavor::Mysql },
            id: connection.greeting.session,
            status: Status(connection.greeting.status).lasting(),
            pipe: Pipe::new(connection.stream),
            deprecates_eof: manner.capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF),
            has_attributes: manner.capabilities.contains(CapabilityFlags::CLIENT_QUERY_ATTRIBUTES),
        }
    }

    /// Splits a `COM_QUERY` into what comes before its SQL, and the SQL.
    pub fn split<'a>(&self, query: &'a [u8]) -> Result<(&'a [u8], &'a [u8]), Error> {
        let rest = query.get(1..).unwrap_or_default();
        let sql = match self.has_attributes {
            true => attributes::split(rest).map_err(|_| Error::Malformed("query attributes"))?.1,
            false => rest,
        };
        Ok(query.split_at(query.len() - sql.len()))
    }

    /// Passes a command to the server, and the answer to the client as it comes.
    pub async fn forward(
        &mut self,
        command: &mut Command,
        client: &mut Pipe,
        expected: Option<Expected>,
    ) -> Result<(), Error> {
        // The client may be within a packet, so it gets no error.
        let lost = || Error::Closed(io::ErrorKind::ConnectionAborted.into());
        command.send(client, &mut self.pipe).await.map_err(|_| lost())?;
        let Some(expected) = expected else { return Ok(()) };
        let mut relay = Relay::new(expected, self.deprecates_eof);
        while let Some(stop) =
            relay.next(&mut self.pipe, &mut Some(client)).await.map_err(|_| lost())?
        {
            client.put_packet(stop.sequence, &stop.packet);
            match stop.kind {
                Kind::Ok => self.status = OkPacket::read(&stop.packet)?.status.lasting(),
                Kind::End(status) => self.status = status.lasting(),
                Kind::WantsFile => {
                    client.flush().await?;
                    command::pass_file(client, &mut self.pipe, stop.sequence)
                        .await
                        .map_err(|_| lost())?;
                }
                Kind::Prepared(_) | Kind::Row | Kind::Failed => {}
            }
        }
        self.pipe.rest();
        Ok(())
    }

    /// Runs a statement of the agent's own.
    pub async fn rows(&mut self, sql: &str) -> Result<Vec<Row>, Error> {
        Ok(self.own_table(sql).await?.rows)
    }

    pub(crate) async fn own_table(&mut self, sql: &str) -> Result<Table, Error> {
        let no_attributes: &[u8] = if self.has_attributes { &[0, 1] } else { &[] };
        self.table(&[&[command::QUERY], no_attributes, sql.as_bytes()].concat()).await
    }

    /// Runs a `COM_QUERY` with one statement.
    pub async fn table(&mut self, query: &[u8]) -> Result<Table, Error> {
        self.pipe.put(&Command::of(query).bytes);
        self.pipe.flush().await?;
        let (mut answer, mut table) =
            (Answer::new(Expected::Results, self.deprecates_eof), Table::default());
        let mut room = TABLE_BYTES;
        while !answer.is_over() {
            // The statement may wait for a lock.
            self.pipe.wait().await?;
            let too_large = || io::Error::other("the server's answer is too large");
            let (_, packet) = self.pipe.one(room).await?.ok_or_else(too_large)?;
            room -= packet.len();
            let is_row = answer.is_at_rows();
            if !answer.wants(packet.len(), packet.first().copied().unwrap_or_default()) {
                if is_row {
                    table.rows.push(read_row(&packet).map_err(|_| STRANGE)?);
                } else {
                    table.columns.push(read_column(&packet).map_err(|_| STRANGE)?);
                    table.head.push(packet);
                }
                continue;
            }
            match answer.look(&packet)? {
                Seen::Failed => {
                    return Err(refused(&packet, "running a statement").unwrap_or(STRANGE).into());
                }
                Seen::Ok(OkPacket { status, .. }) | Seen::End(status) => {
                    self.status = status.lasting()
                }
                Seen::Part | Seen::Prepared(_) | Seen::WantsFile => {}
            }
            if answer.is_over() { table.end = packet } else { table.head.push(packet) }
        }
        Ok(table)
    }

    /// Returns when the server has closed the idle session.
    pub async fn closed(&mut self) {
        drop(self.pipe.more().await);
    }

    /// Logs out, so that the server counts no aborted client.
    pub async fn close(mut self) {
        self.pipe.put(&Command::of(&[command::QUIT]).bytes);
        drop(self.pipe.flush().await);
    }
}

impl Table {
    /// Queues it as the answer to `command`.
    pub fn send(mut self, command: &Command, client: &mut Pipe) {
        let mut sequence = command.sequence;
        self.send_rows(&mut sequence, client);
        client.put_packet(sequence.wrapping_add(1), &self.end);
    }

    /// Queues and removes the columns and the rows, so that more rows can follow. `sequence` is that of the last packet.
    pub fn send_rows(&mut self, sequence: &mut u8, client: &mut Pipe) {
        let rows = self.rows.drain(..).map(|row| {
            let mut packet = BytesMut::new();
            for value in &row {
                match value {
                    Some(value) => put_text(&mut packet, value),
                    None => packet.put_u8(NULL),
                }
            }
            packet
        });
        for packet in self.head.drain(..).chain(rows) {
            *sequence = sequence.wrapping_add(1);
            client.put_packet(*sequence, &packet);
        }
    }
}

pub fn read_row(packet: &[u8]) -> Result<Row, binlog::Error> {
    let (mut reader, mut row) = (Reader::new(packet, "row"), Row::new());
    while let Some(&first) = reader.rest().first() {
        row.push(if first == NULL {
            reader.take(1).map(|_| None)?
        } else {
            Some(reader.text()?.to_vec())
        });
    }
    Ok(row)
}

pub fn read_column(packet: &[u8]) -> Result<Column, binlog::Error> {
    let mut reader = Reader::new(packet, "column");
    // The catalog, the database, and two names of the table.
    (0..4).try_for_each(|_| reader.text().map(drop))?;
    let name = String::from_utf8_lossy(reader.text()?).into_owned();
    // Flags, decimals and a filler follow the type.
    let kind = packet.last_chunk::<6>().ok_or(reader.malformed())?[0];
    Ok(Column { name, is_numeric: NUMERIC_TYPES.contains(&kind) })
}
