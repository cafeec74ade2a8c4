//! `SHOW BINLOG EVENTS`.

use bytes::Bytes;
use plimsoll_mysql::binlog::{
    self, Checksum, Event, EventFlags, EventKind, FormatDescription, MariadbGtidEvent,
    MysqlGtidEvent, QueryEvent, Rotate, RowsEvent, TableMap, Xid,
};
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_mysql::server::{Row, quote_name};
use tokio::task::spawn_blocking;

use super::Session;
use super::statement::EventRange;
use crate::binlog::{file_name, parse_file_name};
use crate::dump::listing::Listing;
use crate::error::Error;

/// A row must fit into one packet.
const INFO_MAX: usize = 15 << 20;
/// The statement does not depend on the default database.
const SUPPRESS_USE: EventFlags = EventFlags(8);

impl Session<'_> {
    pub(super) async fn binlog_events(
        &mut self,
        command: &mut Command,
        range: EventRange,
    ) -> Result<(), Error> {
        self.list_events(command, range).await.map_err(|error| match error {
            Error::Position(why) | Error::Ahead(why) => Error::EventList(why),
            other => other,
        })
    }

    async fn list_events(&mut self, command: &mut Command, range: EventRange) -> Result<(), Error> {
        let EventRange { file, from, mut skip, mut limit } = range;
        // The server checks the privilege, and gives the columns.
        let mut table = self.backend.own_table("SHOW BINLOG EVENTS LIMIT 1").await?;
        table.rows.clear();
        let unknown =
            || Error::Position("Could not find target log; see SHOW BINARY LOGS".to_owned());
        let file = file.map(|name| parse_file_name(&name).ok_or_else(unknown)).transpose()?;
        self.catch_up(|| *self.server.log.visible().borrow()).await;
        let (history, visible) = (self.server.history(), self.server.visible()?);
        let identity = (self.flavor(), self.server.server_id());
        let mut listing = spawn_blocking(move || {
            Listing::open(history, (file, from), identity, visible).map(Box::new)
        })
        .await??;
        while limit > 0 && !listing.is_done {
            let events;
            (events, listing) = spawn_blocking(move || (listing.more(), listing)).await?;
            for event in events? {
                if skip > 0 {
                    skip -= 1;
                } else if limit > 0 {
                    limit -= 1;
                    table.rows.push(row(&listing, &event));
                }
            }
            // An error in place of a row gets the next sequence number.
            table.send_rows(&mut command.sequence, &mut self.client);
            self.client.flush().await?;
        }
        table.send(command, &mut self.client);
        Ok(())
    }
}

/// Log_name, Pos, Event_type, Server_id, End_log_pos and Info. [pure]
fn row(listing: &Listing, event: &Event) -> Row {
    let header = &event.header;
    let start = header.log_pos.wrapping_sub(header.event_len);
    let numbers = [start, header.server_id, header.log_pos].map(|number| number.to_string());
    let [start, server_id, end] = numbers.map(String::into_bytes);
    let mut info = describe(event, listing.checksum).unwrap_or_default();
    info.truncate(INFO_MAX);
    [
        file_name(listing.file).into_bytes(),
        start,
        type_name(header.kind).into_bytes(),
        server_id,
        end,
        info,
    ]
    .map(Some)
    .into()
}

/// As the servers spell it.
fn type_name(kind: EventKind) -> String {
    let name = match kind {
        EventKind::FORMAT_DESCRIPTION => "Format_desc",
        EventKind::MARIADB_GTID => "Gtid",
        EventKind::ANONYMOUS_GTID => "Anonymous_Gtid",
        EventKind::GTID_TAGGED => "Gtid_tagged_log_event",
        EventKind::PARTIAL_UPDATE_ROWS => "Update_rows_partial",
        EventKind::XA_PREPARE => "XA_prepare",
        EventKind::USER_VAR => "User var",
        EventKind::RAND => "RAND",
        _ => {
            let (first, rest) = kind.name().unwrap_or("UNKNOWN").split_at(1);
            return format!("{first}{}", rest.to_ascii_lowercase());
        }
    };
    name.to_owned()
}

/// The column Info. Empty for rarer kinds of events.
fn describe(event: &Event, checksum: Checksum) -> Result<Vec<u8>, binlog::Error> {
    let (header, body) = (&event.header, event.body(checksum)?);
    let text = match header.kind {
        EventKind::QUERY => {
            let query = QueryEvent::decode(body)?;
            if query.database.is_empty() || header.flags.has(SUPPRESS_USE) {
                return Ok(query.text.to_vec());
            }
            return Ok([b"use ", &quote_name(query.database)[..], b"; ", query.text].concat());
        }
        EventKind::ANNOTATE_ROWS => return Ok(body.to_vec()),
        EventKind::ROWS_QUERY => return Ok([b"# ", body.get(1..).unwrap_or_default()].concat()),
        EventKind::TABLE_MAP => {
            let TableMap { table_id, database, table, .. } = TableMap::decode(body)?;
            return Ok([
                format!("table_id: {table_id} (").as_bytes(),
                &database,
                b".",
                &table,
                b")",
            ]
            .concat());
        }
        EventKind::FORMAT_DESCRIPTION => {
            let format = FormatDescription::decode(&event.raw)?;
            format!("Server ver: {}, Binlog ver: {}", format.server_version, format.binlog_version)
        }
        EventKind::ROTATE => Rotate::decode(body)
            .map(|Rotate { next }| format!("{};pos={}", next.file, next.offset))?,
        EventKind::XID => format!("COMMIT /* xid={} */", Xid::decode(body)?.0),
        EventKind::MARIADB_GTID => {
            let begun = MariadbGtidEvent::decode(header, body)?;
            let begin = if begun.has(MariadbGtidEvent::STANDALONE) { "" } else { "BEGIN " };
            let group = begun.commit_id.map(|id| format!(" cid={id}")).unwrap_or_default();
            format!("{begin}GTID {}{group}", begun.gtid)
        }
        kind if kind.begins_transaction() => {
            let gtid = MysqlGtidEvent::decode(header, body)?.gtid;
            format!(
                "SET @@SESSION.GTID_NEXT= '{}'",
                gtid.map_or("ANONYMOUS".to_owned(), |gtid| gtid.to_string())
            )
        }
        kind if kind.is_rows() => {
            let rows = RowsEvent::decode(kind, body)?;
            format!(
                "table_id: {}{}",
                rows.table_id,
                if rows.ends_statement() { " flags: STMT_END_F" } else { "" }
            )
        }
        _ => String::new(),
    };
    Ok(text.into_bytes())
}

/// For the fuzz target.
pub fn describe_any(bytes: &[u8]) -> Option<(String, Vec<u8>)> {
    let event = Event::new(Bytes::copy_from_slice(bytes)).ok()?;
    Some((type_name(event.header.kind), describe(&event, Checksum::None).ok()?))
}
