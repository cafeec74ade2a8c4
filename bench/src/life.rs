//! A large log: written until its process is killed, opened again, and searched.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use wal::{Find, Log, LogOptions, Timestamp};

use crate::ours::{self, Writer};
use crate::peer::Peer;
use crate::random::Random;
use crate::{Side, rows};

const LENGTH: usize = 1024;
/// Transactions that are written at once, as a busy server's group commit gives them.
const GROUP: usize = 64;

/// Where groups of transactions go.
enum Store {
    Ours(Box<Writer>),
    Peer(Box<Peer>),
}

impl Store {
    fn open(side: Side, dir: &Path) -> Result<Store> {
        Ok(match side {
            Side::RaftEngine => Store::Peer(Box::new(Peer::new(dir, false)?)),
            Side::Ours if dir.exists() => {
                Store::Ours(Box::new(Writer::of(Log::open(dir, LogOptions::default())?)))
            }
            Side::Ours => Store::Ours(Box::new(Writer::of(ours::create(dir)?))),
        })
    }

    fn write(&mut self, group: &[bytes::Bytes]) -> Result<()> {
        match self {
            Store::Peer(peer) => peer.write(0, group),
            Store::Ours(ours) => ours.write(group.iter().cloned()),
        }
    }

    fn records(&self) -> u64 {
        match self {
            Store::Peer(peer) => peer.entries(),
            Store::Ours(ours) => ours.log.tail().map_or(0, |tail| tail.lsn.get()),
        }
    }
}

fn size(dir: &Path) -> Result<u64> {
    std::fs::read_dir(dir)?.map(|entry| Ok(entry?.metadata()?.len())).sum()
}

/// Never returns: whoever started it kills it.
pub fn fill(side: Side, dir: &Path, bytes: u64) -> Result<Value> {
    let mut store = Store::open(side, dir)?;
    let pool = rows::pool(LENGTH);
    let mut groups = pool.chunks_exact(GROUP).cycle();
    let mut next = || groups.next().context("an empty pool");
    while size(dir)? < bytes {
        for _ in 0..1000 {
            store.write(next()?)?;
        }
    }
    println!("{}", json!({ "records": store.records() }));
    std::io::stdout().flush()?;
    loop {
        store.write(next()?)?;
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Opens the log, says how long that took, writes some more, and dies as hard as the one before.
pub fn open(side: Side, dir: &Path) -> Result<Value> {
    let began = Instant::now();
    let mut store = Store::open(side, dir)?;
    let seconds = began.elapsed().as_secs_f64();
    ensure!(store.records() > 0, "the log is empty");
    println!("{}", json!({ "seconds": seconds, "records": store.records() }));
    std::io::stdout().flush()?;
    let pool = rows::pool(LENGTH);
    pool.chunks_exact(GROUP).take(4).try_for_each(|group| store.write(group))?;
    // SAFETY: a signal to this very process; nothing of ours runs afterwards.
    unsafe { libc::kill(libc::getpid(), libc::SIGKILL) };
    loop {
        std::thread::park();
    }
}

/// Microseconds that a search takes.
pub fn find(dir: &Path, questions: u64) -> Result<Value> {
    // Whatever ran before may have taken the page cache.
    for file in std::fs::read_dir(dir)? {
        io::copy(&mut File::open(file?.path())?, &mut io::sink())?;
    }
    let log = Log::open(dir, LogOptions::default())?;
    let reader = log.reader();
    let began = Instant::now();
    reader.index_sealed(usize::MAX)?;
    let indexed = began.elapsed().as_secs_f64();
    let last = log.tail().context("an empty log")?.lsn.get();
    let mut random = Random::new(3);
    let mut times = Vec::new();
    // The first quarter makes it warm.
    for question in 0..questions + questions / 4 {
        let wanted = Timestamp::new(1 + random.below(last), 0).context("a timestamp")?;
        let began = Instant::now();
        let found = reader.find(&Find::Timestamp(wanted))?;
        let took = began.elapsed().as_secs_f64() * 1e6;
        ensure!(found.map(|lsn| lsn.get()) == Some(wanted.counter()), "another record was found");
        if question >= questions / 4 {
            times.push(took);
        }
    }
    times.sort_by(f64::total_cmp);
    let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize];
    Ok(json!({ "p50_us": at(0.5), "p99_us": at(0.99), "indexing_s": indexed }))
}
