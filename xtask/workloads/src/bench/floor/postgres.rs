//! The minimal shipper as a synchronous standby of PostgreSQL.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread::spawn;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{BUFFER_BYTES, Logs, connect, read_array};
use crate::bench::delays::Delays;
use crate::postgres::Login;
use crate::session::Address;

/// Of its role, its slot and its connection. The primary must trust this role, and wait for this standby.
pub const NAME: &str = "minimal";
/// Before the WAL in a message: its type, its start, the server's end of WAL, and the time.
const WAL_HEADER: usize = 25;

/// Lets the commits of `primary` return once the shipper has them. Its threads end with the server.
pub async fn attach(primary: &Login, delays: &mut Delays, round_trip: Duration) -> Result<()> {
    let mut session = Address::postgres(primary).open().await?;
    session.run("SET synchronous_commit = local").await?;
    session.run(&format!("CREATE ROLE {NAME} LOGIN REPLICATION")).await?;
    let slot = format!("SELECT lsn::text FROM pg_create_physical_replication_slot('{NAME}', true)");
    let wal = request_wal(primary.port, &session.text(&slot).await?)?;
    let server = wal.get_ref().try_clone()?;
    let logs = Logs::start(delays, (round_trip, Duration::ZERO), move |flushed| {
        // Written, flushed and applied, then no time and no request for a reply.
        write_message(&server, b"d", &[b"r", &flushed.to_be_bytes().repeat(3), &[0; 9]])
    })?;
    spawn(move || ship(wal, logs));
    Ok(())
}

/// Sends the logs whatever has arrived.
fn ship(mut wal: BufReader<TcpStream>, mut logs: Logs) -> io::Result<()> {
    let (mut batch, mut end) = (Vec::new(), 0);
    while let (b'd', body) = read_message(&mut wal)? {
        if let Some(([b'w', header @ ..], bytes)) = body.split_first_chunk::<WAL_HEADER>() {
            end = u64::from_be_bytes(read_array(&mut &header[..])?) + bytes.len() as u64;
            batch.extend(bytes);
        }
        if !batch.is_empty() && wal.buffer().is_empty() {
            logs.send(end, &mut batch)?;
        }
    }
    Ok(())
}

fn request_wal(port: u16, start: &str) -> Result<BufReader<TcpStream>> {
    const PROTOCOL_3: u32 = 3 << 16;
    let mut server = BufReader::with_capacity(BUFFER_BYTES, connect(port)?);
    // The shipper answers no keepalive.
    let settings = ["user", NAME, "application_name", NAME, "replication", "on"];
    let login = [&settings[..], &["wal_sender_timeout", "0", "\0"]].concat().join("\0");
    ask(&mut server, b"", &[&PROTOCOL_3.to_be_bytes(), login.as_bytes()], b'Z')?;
    let stream = format!("START_REPLICATION SLOT {NAME} {start}\0");
    ask(&mut server, b"Q", &[stream.as_bytes()], b'W')?;
    Ok(server)
}

/// Sends a message, and reads up to the answer of type `last`.
fn ask(server: &mut BufReader<TcpStream>, tag: &[u8], parts: &[&[u8]], last: u8) -> Result<()> {
    write_message(server.get_ref(), tag, parts)?;
    loop {
        let (tag, body) = read_message(server)?;
        ensure!(tag != b'E', "{}", String::from_utf8_lossy(&body));
        if tag == last {
            return Ok(());
        }
    }
}

fn read_message(input: &mut impl Read) -> io::Result<(u8, Vec<u8>)> {
    let [tag, length @ ..] = read_array::<5>(input)?;
    let mut body = vec![0; (u32::from_be_bytes(length) as usize).saturating_sub(4)];
    input.read_exact(&mut body)?;
    Ok((tag, body))
}

fn write_message(mut output: &TcpStream, tag: &[u8], parts: &[&[u8]]) -> io::Result<()> {
    let body = parts.concat();
    output.write_all(&[tag, &(body.len() as u32 + 4).to_be_bytes(), &body].concat())
}
