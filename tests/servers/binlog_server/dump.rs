//! A reader that shows each event's bytes.

use mysql_common::constants::CapabilityFlags as Flags;
use mysql_common::packets::{ComBinlogDumpGtid, Sid};
use mysql_common::proto::MySerialize;

use crate::servers::router::raw_client::{Account, Login, Packet, RawClient, Reply};
use crate::support::playground::Server;
use crate::support::{Flavor, Result, bail, ensure};

const ROTATE: u8 = 4;
pub const FORMAT_DESCRIPTION: u8 = 15;
pub const XID: u8 = 16;
pub const HEARTBEAT: u8 = 27;
const GTID_LIST: u8 = 163;
const HEADER: usize = 19;
const NON_BLOCKING: u16 = 1;
/// Ignored by MySQL's flavor.
const ANNOTATE_ROWS: u16 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The position after it, as `file:offset`.
    pub end: String,
    pub bytes: Vec<u8>,
}

impl Event {
    pub fn kind(&self) -> u8 {
        self.bytes[4]
    }

    pub fn timestamp(&self) -> u32 {
        self.bytes.first_chunk().copied().map_or(0, u32::from_le_bytes)
    }

    pub fn has(&self, text: &str) -> bool {
        self.bytes.windows(text.len()).any(|window| window == text.as_bytes())
    }
}

pub struct Dump {
    client: RawClient,
    file: String,
}

pub async fn log_in(at: &Server) -> Result<RawClient> {
    let Server { host, port, user, password, .. } = at.clone();
    let flags =
        Flags::CLIENT_PROTOCOL_41 | Flags::CLIENT_SECURE_CONNECTION | Flags::CLIENT_PLUGIN_AUTH;
    let (client, reply) =
        RawClient::connect(&Account { host, port, user, password }, Login::with(flags)).await?;
    ensure!(matches!(reply[..], [Packet::Ok { .. }]), "{reply:?}");
    Ok(client)
}

impl Dump {
    /// With `server_id` 0, it ends at the binlog's end.
    pub async fn open(at: &Server, from: &str, server_id: u32) -> Result<Dump> {
        Dump::request(log_in(at).await?, from, server_id).await
    }

    pub async fn request(mut client: RawClient, from: &str, server_id: u32) -> Result<Dump> {
        client
            .query("SET @master_binlog_checksum = 'CRC32', @mariadb_slave_capability = 4")
            .await?;
        let (file, offset) = from.split_once(':').unwrap_or((from, "4"));
        let flags = ANNOTATE_ROWS | if server_id == 0 { NON_BLOCKING } else { 0 };
        let offset = offset.parse::<u32>()?.to_le_bytes();
        let request =
            [&[0x12][..], &offset, &flags.to_le_bytes(), &server_id.to_le_bytes(), file.as_bytes()];
        client.send(&request.concat(), Reply::Nothing).await?;
        Ok(Dump { client, file: file.to_owned() })
    }

    /// `server_id` must not be 0.
    pub async fn after_gtids(
        mut client: RawClient,
        flavor: Flavor,
        gtids: &str,
        server_id: u32,
    ) -> Result<Dump> {
        if flavor == Flavor::Mariadb {
            client.query(&format!("SET @slave_connect_state = '{gtids}'")).await?;
            return Dump::request(client, "", server_id).await;
        }
        client.query("SET @master_binlog_checksum = 'CRC32'").await?;
        let sids =
            gtids.split_terminator(',').map(str::parse).collect::<Result<Vec<Sid<'_>>, _>>()?;
        let mut request = Vec::new();
        ComBinlogDumpGtid::new(server_id).with_pos(4).with_sids(sids).serialize(&mut request);
        client.send(&request, Reply::Nothing).await?;
        Ok(Dump { client, file: String::new() })
    }

    pub async fn next(&mut self) -> Result<Option<Event>> {
        let packet = self.client.read().await?;
        let bytes = match &packet[..] {
            [0, event @ ..] => event.to_vec(),
            [0xfe, ..] => return Ok(None),
            [0xff, low, high, text @ ..] => {
                bail!("{} {}", u16::from_le_bytes([*low, *high]), String::from_utf8_lossy(text))
            }
            _ => bail!("not an event: {packet:?}"),
        };
        let (body, checksum) = bytes.split_at(bytes.len() - 4);
        ensure!(crc32fast::hash(body).to_le_bytes() == checksum, "a wrong checksum: {bytes:?}");
        // Its server ids depend on how much of the log the member still has.
        if bytes[4] == GTID_LIST {
            return Box::pin(self.next()).await;
        }
        let mut offset = u32::from_le_bytes(bytes[13..17].try_into()?);
        if bytes[4] == ROTATE {
            offset = u32::from_le_bytes(bytes[HEADER..HEADER + 4].try_into()?);
            self.file = String::from_utf8(body[HEADER + 8..].to_vec())?;
        }
        Ok(Some(Event { end: format!("{}:{offset}", self.file), bytes }))
    }

    /// The events up to the first one that `is_last`.
    pub async fn until(&mut self, is_last: impl Fn(&Event) -> bool) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        while !events.last().is_some_and(&is_last)
            && let Some(event) = self.next().await?
        {
            events.push(event);
        }
        Ok(events)
    }
}

/// All events from a position to the binlog's end.
pub async fn events(at: &Server, from: &str) -> Result<Vec<Event>> {
    Dump::open(at, from, 0).await?.until(|_| false).await
}
