//! Prints a cluster's inserts with `mysql_cdc`, and continues after a failover.
//!
//! `MYSQL_PWD=PASSWORD cargo run --example binlog_reader -- HOST:PORT USER`, with a router or a binlog port.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::Context;
use mysql_cdc::binlog_client::BinlogClient;
use mysql_cdc::binlog_options::BinlogOptions;
use mysql_cdc::errors::Error;
use mysql_cdc::events::binlog_event::BinlogEvent;
use mysql_cdc::replica_options::ReplicaOptions;

const RETRY: Duration = Duration::from_millis(200);
/// XA_PREPARE and TRANSACTION_PAYLOAD end a transaction, but `mysql_cdc` does not decode them.
const UNDECODED_ENDS: [u8; 2] = [38, 40];

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, address, user] = &arguments[..] else { anyhow::bail!("arguments: HOST:PORT USER") };
    let (host, port) = address.rsplit_once(':').context("the address must be HOST:PORT")?;
    let options = ReplicaOptions {
        hostname: host.to_owned(),
        port: port.parse().context("the address must be HOST:PORT")?,
        username: user.clone(),
        password: std::env::var("MYSQL_PWD").context("set MYSQL_PWD to the password")?,
        // Each reader needs its own.
        server_id: 5401,
        binlog: BinlogOptions::from_start(),
        ..ReplicaOptions::default()
    };
    let mut client = BinlogClient::new(options);
    loop {
        let error = read(&mut client, &mut io::stdout())?;
        eprintln!("reconnecting after {error:?}");
        std::thread::sleep(RETRY);
    }
}

/// Prints whole transactions until the connection fails. `client` then has the position after the last one.
fn read(client: &mut BinlogClient, out: &mut impl Write) -> io::Result<Error> {
    let events = match client.replicate() {
        Ok(events) => events,
        Err(error) => return Ok(error),
    };
    let (mut lines, mut table, mut is_open) = (Vec::new(), String::new(), false);
    for event in events {
        let (header, event) = match event {
            Ok(event) => event,
            Err(error) => return Ok(error),
        };
        let is_between_transactions = match &event {
            BinlogEvent::MySqlGtidEvent(start) => {
                is_open = false;
                writeln!(lines, "gtid {}", start.gtid)?;
                false
            }
            BinlogEvent::MariaDbGtidEvent(start) => {
                // Flag 1 marks a single statement.
                is_open = start.flags & 1 == 0;
                writeln!(lines, "gtid {}", start.gtid)?;
                false
            }
            BinlogEvent::TableMapEvent(map) => {
                table = format!("{}.{}", map.database_name, map.table_name);
                false
            }
            BinlogEvent::WriteRowsEvent(insert) => {
                for row in &insert.rows {
                    writeln!(lines, "insert {table} {:.100}", format!("{:?}", row.cells))?;
                }
                false
            }
            BinlogEvent::QueryEvent(query) => {
                let sql = query.sql_statement.as_str();
                is_open |= sql == "BEGIN" || sql.starts_with("XA START");
                !is_open || sql == "COMMIT" || sql == "ROLLBACK"
            }
            BinlogEvent::XidEvent(_) | BinlogEvent::RotateEvent(_) => true,
            _ => UNDECODED_ENDS.contains(&header.event_type),
        };
        if is_between_transactions {
            out.write_all(&std::mem::take(&mut lines))?;
            client.commit(&header, &event);
        }
    }
    Ok(Error::String("the stream has ended".to_owned()))
}
