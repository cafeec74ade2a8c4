//! Strangers at the router's port: noise, half-open and slow connections, absurd lengths, wrong
//! passwords. Sessions that are there do not notice.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use mysql_async::Error;
use mysql_async::prelude::Queryable;

use super::{connect, options, start};
use crate::support::{Context, Flavor, Result, ensure, on_both_flavors, process, sql};

on_both_flavors! { #[same_on_both] strangers_are_not_noticed }

/// The session goes on until it has run this many, and as many strangers have connected.
const STATEMENTS: u32 = 200;
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);
const HALF_OPEN: usize = 100;
/// What the router may take on meanwhile.
const GROWTH_MAX: u64 = 64 << 20;

async fn strangers_are_not_noticed(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let router = play.router()?;
    let mut there = connect(&router).await?;
    there.query_drop("CREATE DATABASE h").await?;
    there.query_drop("CREATE TABLE h.t (id INT PRIMARY KEY)").await?;
    let before = process::memory(router.pid, "VmRSS")?;

    let stop = Arc::new(AtomicBool::new(false));
    let knocked = Arc::new(AtomicUsize::new(0));
    let address = format!("{}:{}", router.host, router.port);
    let strangers: Vec<_> = (0..3)
        .map(|seed| {
            let (address, stop, knocked) = (address.clone(), stop.clone(), knocked.clone());
            std::thread::spawn(move || pester(&address, seed, &stop, &knocked))
        })
        .collect();
    let mut held = Vec::new();
    for number in 0..HALF_OPEN {
        let mut stream = TcpStream::connect(&address)?;
        if number % 2 == 0 {
            stream.write_all(&[0x55, 0, 0, 1, 0x85])?;
        }
        held.push(stream);
    }
    let began = Instant::now();
    let few_strangers =
        || knocked.load(Ordering::Relaxed) < STATEMENTS as usize && began.elapsed() < LOAD_TIMEOUT;
    for id in (0..u32::MAX).take_while(|id| *id < STATEMENTS || few_strangers()) {
        there.query_drop(format!("INSERT INTO h.t VALUES ({id})")).await?;
        let found: Option<u32> = there.query_first("SELECT COUNT(*) FROM h.t").await?;
        ensure!(found == Some(id + 1), "{found:?}");
    }
    for password in ["", "wrong"] {
        let refused = sql::open(options(&router).pass(Some(password))).await;
        let refused = refused.err().context("anybody gets in")?;
        let error = refused.downcast_ref::<Error>();
        ensure!(matches!(error, Some(Error::Server(e)) if e.code == 1045), "{refused:#}");
    }
    connect(&router).await.context("a new client among strangers")?.disconnect().await?;
    stop.store(true, Ordering::Relaxed);
    for stranger in strangers {
        stranger.join().map_err(|_| anyhow::anyhow!("a stranger panicked"))?;
    }
    drop(held);
    let knocked = knocked.load(Ordering::Relaxed);
    ensure!(knocked > 100, "only {knocked} strangers knocked");
    let after = process::memory(router.pid, "VmRSS")?;
    ensure!(after < before + GROWTH_MAX, "the router grew from {before} to {after} bytes");
    ensure!(!play.words("router-1").contains("panicked"), "{}", play.words("router-1"));
    println!("{knocked} strangers");
    there.query_drop("DROP DATABASE h").await?;
    play.end().await
}

/// Knocks with noise until told to stop.
fn pester(address: &str, seed: u64, stop: &AtomicBool, knocked: &AtomicUsize) {
    use rand::{Rng, RngExt, SeedableRng};
    let mut random = rand::rngs::StdRng::seed_from_u64(seed);
    while !stop.load(Ordering::Relaxed) {
        let Ok(mut stream) = TcpStream::connect(address) else { continue };
        drop(stream.set_read_timeout(Some(Duration::from_millis(50))));
        drop(stream.set_write_timeout(Some(Duration::from_millis(50))));
        drop(stream.read(&mut [0; 512]));
        let mut noise = vec![0; random.random_range(1..3000)];
        random.fill_bytes(&mut noise);
        let len = noise.len().to_le_bytes();
        let head = [len[0], len[1], len[2], 1];
        let said: &[&[u8]] = match random.random_range(0..5) {
            0 => &[&noise],
            1 => &[&[0xff; 64]],
            2 => &[&head, &noise],
            // The capabilities of a real client, and nonsense behind them.
            3 => &[&head, &[0x85, 0xa2, 0xff, 0x01], &noise],
            _ => &[&[0xff, 0xff, 0xff, 1], &noise],
        };
        for bytes in said {
            drop(stream.write_all(bytes));
        }
        drop(stream.read(&mut [0; 512]));
        knocked.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(10));
    }
}
