//! The processor time of `plimsoll tail --clusters` for each transaction, with 2 and with 20 simulated feeds.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{Bench, tail};
use crate::bench::report::{Aim, Report};
use crate::cluster::processor_of;

const COST: &str = "processor time for each transaction";
const FEW: &str = "2 clusters";
const MANY: &str = "20 clusters";
const FEW_LONGER: &str = "2 clusters, ten times the transactions";
const FIRST_COUNTER: u64 = 1 << 51;

/// `status` is a real coordinator's.
pub async fn run(bench: Bench, status: &Value, report: &mut Report) -> Result<()> {
    let each = bench.size(100_000, 5000);
    for (side, clusters, each) in [(FEW, 2, each), (MANY, 20, each), (FEW_LONGER, 2, 10 * each)] {
        let addresses = (0..clusters).map(|number| serve(status.clone(), (number, clusters), each));
        let list = addresses.collect::<Result<Vec<_>>>()?.join(",");
        for _ in 0..bench.runs {
            let (child, mut lines) = tail(&["--clusters", &list, "--from", "earliest"])?;
            let mut printed = 0;
            while printed < clusters * each {
                let line = lines.next_line().await?.context("the feed has ended")?;
                if line.starts_with("{\"cluster\"") {
                    ensure!(
                        line.contains(&format!("\"{}.129\"", FIRST_COUNTER + printed)),
                        "out of order: {line}"
                    );
                    printed += 1;
                }
            }
            let spent = processor_of(child.id().context("it has ended")?)?;
            report.add(side, COST, "us", spent.as_secs_f64() * 1e6 / printed as f64);
        }
    }
    report.compare(COST, MANY, FEW, Aim::AtMost(1.5))?;
    report.compare(COST, FEW_LONGER, FEW, Aim::AtMost(1.5))
}

/// Starts a coordinator and agent in one. The clusters' transactions alternate, which is the merge's worst case.
fn serve(mut status: Value, (number, clusters): (u64, u64), transactions: u64) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    (status["cluster"], status["name"]) =
        (json!(format!("{:032x}", number + 1)), json!(format!("shard-{number}")));
    for member in status["members"].as_array_mut().context("no members")? {
        member["http"] = json!(address);
    }
    let mut feed = Vec::new();
    for lsn in 1..=transactions + 1 {
        let timestamp = FIRST_COUNTER + (lsn - 1) * clusters + number;
        let op = if lsn > transactions { "progress" } else { "insert" };
        writeln!(
            feed,
            r#"{{"token":"aYBlseQAAAAMAAAAAEtaHAn3hhcw","lsn":{lsn},"timestamp":"{timestamp}.129","index":0,"last":true,"op":"{op}","database":"shop","table":"orders","after":{{"id":{lsn},"item":"anchor"}}}}"#
        )?;
    }
    let answers = Arc::new((status.to_string(), feed));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let answers = answers.clone();
            std::thread::spawn(move || answer(stream, &answers.0, &answers.1));
        }
    });
    Ok(address)
}

fn answer(mut stream: TcpStream, status: &str, feed: &[u8]) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines().map_while(Result::ok);
    let request: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    let path = request.first().and_then(|line| line.split([' ', '?']).nth(1));
    let code = if matches!(path, Some("/v1/status" | "/v1/changes")) { 200 } else { 503 };
    write!(stream, "HTTP/1.1 {code} -\r\nConnection: close\r\n\r\n")?;
    if path != Some("/v1/changes") {
        return stream.write_all(status.as_bytes());
    }
    stream.write_all(feed)?;
    // A feed does not end by itself.
    lines.for_each(drop);
    Ok(())
}
