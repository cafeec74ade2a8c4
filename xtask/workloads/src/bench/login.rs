//! `login`: connect, log in and run one statement, through a router with `server_accounts`.
//!
//! A router remembers an account for a second. So logins are timed in a loop, and after a pause.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use plimsoll_driver::wait;
use tokio::time::sleep;
use xtask::released;

use super::Bench;
use super::ours::edit;
use super::report::{Aim, Report};
use super::statistics::Series;
use crate::cluster::{Cluster, program};

const OURS: &str = "ours";
const RELEASE: &str = "c0fcdae";
const DIRECT: &str = "direct";
const PAUSE: Duration = Duration::from_millis(1100);
const ACCOUNTS_AT_ONCE: usize = 250;

/// Measures and compares.
///
/// # Errors
/// The release cannot be built, or a login fails.
pub async fn run(bench: Bench, report: &mut Report) -> Result<()> {
    let release = released::build_optimized(RELEASE)?;
    let ours = start(bench, &program(), "").await?;
    let peer = start(bench, &release, "server_accounts = true\n").await?;
    report.server_version(Cluster::text(&ours.source()?, "SELECT VERSION()").await?);
    let ports = [
        (OURS, ours.router()?.port),
        (RELEASE, peer.router()?.port),
        (DIRECT, ours.source()?.port),
    ];
    for accounts in [0, bench.size(5000, ACCOUNTS_AT_ONCE)] {
        for first in (0..accounts).step_by(ACCOUNTS_AT_ONCE) {
            let names: Vec<String> =
                (first..first + ACCOUNTS_AT_ONCE).map(|n| format!("user{n}")).collect();
            for cluster in [&ours, &peer] {
                Cluster::run(&cluster.source()?, &format!("CREATE USER {}", names.join(", ")))
                    .await?;
            }
        }
        let [looped, paused] =
            ["in a loop", "after a pause"].map(|how| format!("{how}, {accounts} more accounts"));
        for run in 1..=bench.runs {
            println!("run {run} of {}", bench.runs);
            for (side, port) in ports {
                let (mut times, began) = (Series::default(), Instant::now());
                while began.elapsed() < bench.size(2 * PAUSE, PAUSE / 10) {
                    times.push(log_in(port).await?);
                }
                report.add(side, &looped, "ms", times.mean());
            }
            let mut times = ports.map(|_| Series::default());
            for _ in 0..bench.size(7, 1) {
                for ((_, port), times) in ports.iter().zip(&mut times) {
                    sleep(PAUSE / 3).await;
                    times.push(log_in(*port).await?);
                }
            }
            for ((side, _), times) in ports.iter().zip(times) {
                report.add(side, &paused, "ms", times.median());
            }
        }
        for what in [looped, paused] {
            report.compare(&what, OURS, RELEASE, Aim::AtMost(1.2))?;
            report.compare(&what, OURS, DIRECT, Aim::None)?;
        }
    }
    ours.end().await?;
    peer.end().await
}

async fn start(bench: Bench, program: &Path, setting: &str) -> Result<Cluster> {
    let arguments = ["--replicas", "0", "--witnesses", "1", "--routers", "1"];
    let cluster = Cluster::start_of(program, bench.flavor, &arguments, &[]).await?;
    Cluster::run(&cluster.source()?, "CREATE USER app IDENTIFIED BY 'a-password'").await?;
    let settings = format!("\n{setting}users =");
    edit(&cluster, "router-1.toml", |text| text.replace("\nusers =", &settings))?;
    cluster.restart("router-1").await?;
    let port = cluster.router()?.port;
    wait::until("the router takes logins", Duration::from_secs(30), async || log_in(port).await)
        .await?;
    Ok(cluster)
}

/// In milliseconds.
async fn log_in(port: u16) -> Result<f64> {
    let options =
        OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port).prefer_socket(false);
    // With both given, the driver runs no statement of its own.
    let options = options.max_allowed_packet(Some(1 << 20)).wait_timeout(Some(60));
    let began = Instant::now();
    let mut session = Conn::new(options.user(Some("app")).pass(Some("a-password"))).await?;
    let account: Option<String> = session.query_first("SELECT CURRENT_USER()").await?;
    let took = began.elapsed();
    ensure!(account.as_deref() == Some("app@%"), "logged in as {account:?}");
    session.disconnect().await?;
    Ok(took.as_secs_f64() * 1e3)
}
