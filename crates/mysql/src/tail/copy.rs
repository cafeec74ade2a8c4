//! A server's binlog files event by event, for making copies of them.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use super::session;
use super::stream::dumped;
use super::{Error, TailOptions};
use crate::binlog::{Event, EventFlags, EventKind};
use crate::protocol::login::{Connection, LoginOptions};

/// The largest `max_allowed_packet`, and room for headers.
const PACKET_MAX: usize = (1 << 30) + (1 << 20);

/// A dump that does not interpret events, so it also passes those that capture refuses.
pub struct RawDump {
    connection: Connection,
    silence: Duration,
}

impl RawDump {
    /// Connects as an asynchronous replica.
    pub async fn connect(mut options: TailOptions) -> Result<RawDump, Error> {
        options.semi_sync = false;
        let login = async {
            let mut connection =
                Box::pin(Connection::connect(&options.server, &LoginOptions::default())).await?;
            Box::pin(session::start_dump(&mut connection, &options)).await?;
            connection.packets.set_limit(PACKET_MAX);
            Ok(RawDump { connection, silence: options.silence })
        };
        let late = Error::Deadline { what: "connecting and logging in", after: options.connect };
        timeout(options.connect, login).await.unwrap_or(Err(late))
    }

    /// The next event that is in a file; `None` at the end of the last file. Each file begins with a
    /// format description.
    pub async fn next(&mut self) -> Result<Option<Event>, Error> {
        loop {
            let packet = timeout(self.silence, self.connection.answer()).await;
            let packet: Bytes = packet.map_err(|_| Error::Silent { after: self.silence })??.into();
            let event = Event::new(packet.slice_ref(dumped(&packet, false)?.0))?;
            match event.header.kind {
                EventKind::HEARTBEAT | EventKind::HEARTBEAT_V2 => return Ok(None),
                _ if event.header.flags.has(EventFlags::ARTIFICIAL) => {}
                _ => return Ok(Some(event)),
            }
        }
    }
}
