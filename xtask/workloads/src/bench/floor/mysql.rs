//! The minimal shipper as a semi-sync replica of MySQL or MariaDB.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread::spawn;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{BUFFER_BYTES, Logs, connect, read_array};
use crate::bench::delays::Delays;
use crate::bench::peers::native;
use crate::cluster::{Cluster, Flavor, Server};

const SEMI_SYNC: u8 = 0xef;

/// Makes the commits of `source` wait for the shipper. Its threads end with the server.
pub async fn attach(
    flavor: Flavor,
    source: &Server,
    delays: &mut Delays,
    (round_trip, flush): (Duration, Duration),
) -> Result<()> {
    // The shipper does not follow a rotation.
    let prepare = "SET GLOBAL max_binlog_size = 1073741824; CREATE USER minimal@'127.0.0.1'; \
                   GRANT REPLICATION SLAVE ON *.* TO minimal@'127.0.0.1'";
    Cluster::run(source, prepare).await?;
    native::wait_for_acknowledgements(flavor, source).await?;
    let (file, offset) = native::binlog_end(flavor, source).await?;
    let binlog = request_binlog(source.port, &file, offset.try_into()?)?;
    let server = binlog.get_ref().try_clone()?;
    let logs = Logs::start(delays, (round_trip, flush), move |flushed| {
        write_packet(&server, 0, &[&[SEMI_SYNC], &flushed.to_le_bytes(), file.as_bytes()])
    })?;
    spawn(move || ship(binlog, logs));
    native::attached(flavor, source, 1).await
}

/// Sends the logs whatever has arrived whenever a commit waits.
fn ship(mut binlog: BufReader<TcpStream>, mut logs: Logs) -> io::Result<()> {
    let (mut batch, mut waiting) = (Vec::new(), None);
    while let Ok(packet) = read_packet(&mut binlog) {
        let [0, SEMI_SYNC, wants_ack, event @ ..] = &packet[..] else { break };
        batch.extend(event);
        if *wants_ack == 1 {
            waiting = Some(read_u32(&mut &event[13..])?);
        }
        if let Some(end) = waiting.take_if(|_| binlog.buffer().is_empty()) {
            logs.send(end.into(), &mut batch)?;
        }
    }
    Ok(())
}

/// Logs in without a password and sends `COM_BINLOG_DUMP`. No client library exposes the semi-sync header.
fn request_binlog(port: u16, file: &str, offset: u32) -> Result<BufReader<TcpStream>> {
    /// `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`.
    const CAPABILITIES: u32 = 0x1 | 0x200 | 0x8000 | 0x8_0000;
    const UTF8MB4: u8 = 45;
    const AUTH_SWITCH: u8 = 0xfe;
    const SETTINGS: &[u8] = b"\x03SET @master_binlog_checksum = @@binlog_checksum, \
        @source_binlog_checksum = @@binlog_checksum, @mariadb_slave_capability = 4, \
        @rpl_semi_sync_slave = 1, @rpl_semi_sync_replica = 1";
    let mut server = BufReader::with_capacity(BUFFER_BYTES, connect(port)?);
    read_packet(&mut server)?;
    let mut ask = |sequence, parts: &[&[u8]]| {
        write_packet(server.get_ref(), sequence, parts)?;
        let answer = read_packet(&mut server)?;
        ensure!(answer.first() != Some(&0xff), "{}", String::from_utf8_lossy(&answer));
        Ok(answer.first().copied())
    };
    let account = b"minimal\0\0caching_sha2_password\0";
    let login = [&CAPABILITIES.to_le_bytes()[..], &[0, 0, 0, 1, UTF8MB4], &[0; 23], account];
    if ask(1, &login)? == Some(AUTH_SWITCH) {
        ask(3, &[])?;
    }
    ask(0, &[SETTINGS])?;
    let server_id = 4242_u32.to_le_bytes();
    ask(0, &[&[0x12], &offset.to_le_bytes(), &[0, 0], &server_id, file.as_bytes()])?;
    Ok(server)
}

fn read_u32(input: &mut impl Read) -> io::Result<u32> {
    read_array(input).map(u32::from_le_bytes)
}

fn read_packet(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; read_u32(input)? as usize & 0xff_ffff];
    input.read_exact(&mut packet)?;
    Ok(packet)
}

fn write_packet(mut output: &TcpStream, sequence: u8, parts: &[&[u8]]) -> io::Result<()> {
    let payload = parts.concat();
    output.write_all(&[&payload.len().to_le_bytes()[..3], &[sequence], &payload].concat())
}
