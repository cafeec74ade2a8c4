//! The bytes of a binlog's transactions, and what it costs to make them fewer: as the server does with
//! `binlog_transaction_compression`, and as our log does.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use wal::{Body, Codec, Epoch, FrameBuilder, Log, Lsn, Recompressed, Timestamp};

use crate::ours::{self, Writer};
use crate::rows;
use crate::usage::Usage;

/// The server's own level of Zstandard, by default.
const SERVER_LEVEL: i32 = 3;
/// `agent/storage/recompression.rs`.
const RECOMPRESSION_LEVEL: i32 = 3;

/// Each as `x` (bytes for a byte of the binlog) and `ms_per_mb` (of a processor, for a MB of the binlog).
pub fn run(file: &Path, dir: &Path) -> Result<Value> {
    let binlog = Bytes::from(std::fs::read(file).with_context(|| file.display().to_string())?);
    let transactions = transactions(&binlog)?;
    let all = binlog.len() as f64;
    let mut figures = serde_json::Map::new();
    let mut add = |name: &str, bytes: u64, cpu: f64| {
        let figure = json!({ "x": bytes as f64 / all, "ms_per_mb": cpu * 1e9 / all });
        figures.insert(name.to_owned(), figure);
    };
    let usage = Usage::begin()?;
    let bytes = as_the_server(&transactions)?;
    add("server", bytes, usage.end()?.1);
    for (name, codec) in [("lz4", Codec::Lz4), ("zstd", Codec::Zstd)] {
        let mut writer = Writer::of(ours::create(&dir.join(name))?);
        writer.builder.set_codec(codec);
        let usage = Usage::begin()?;
        writer.write(transactions.iter().cloned())?;
        add(name, writer.log.reader().bytes(), usage.end()?.1);
        if codec == Codec::Lz4 {
            let usage = Usage::begin()?;
            recompress(&mut writer.log)?;
            add("recompressed", writer.log.reader().bytes(), usage.end()?.1);
        }
    }
    let mut lone = FrameBuilder::new();
    lone.push(
        Timestamp::new(1, 0).context("a timestamp")?,
        &rows::body(1, transactions[0].clone()),
    )?;
    let lone = lone.seal(Epoch::FIRST, Lsn::FIRST, 0)?;
    let overhead = lone.header().frame_len() - u64::from(lone.header().body_len);
    figures.insert("frame_overhead".to_owned(), json!(overhead));
    Ok(figures.into())
}

/// What stands between one GTID event of MySQL and the next.
fn transactions(binlog: &Bytes) -> Result<Vec<Bytes>> {
    const GTIDS: [u8; 3] = [33, 34, 42];
    let (mut all, mut start, mut at) = (Vec::new(), None, 4);
    while let Some(header) = binlog.get(at..at + 19) {
        let length = u32::from_le_bytes([header[9], header[10], header[11], header[12]]) as usize;
        ensure!(length >= header.len(), "no event at {at}");
        if GTIDS.contains(&header[4]) {
            all.extend(start.replace(at).map(|start| binlog.slice(start..at)));
        }
        at += length;
    }
    all.extend(start.map(|start| binlog.slice(start..at.min(binlog.len()))));
    ensure!(!all.is_empty(), "the binlog has no transaction");
    Ok(all)
}

/// Each transaction by itself, with a context that is kept.
fn as_the_server(transactions: &[Bytes]) -> Result<u64> {
    let mut zstd = zstd::bulk::Compressor::new(SERVER_LEVEL)?;
    let (mut out, mut bytes) = (Vec::new(), 0);
    for one in transactions {
        out.clear();
        out.reserve(zstd::zstd_safe::compress_bound(one.len()));
        bytes += zstd.compress_to_buffer(one, &mut out)? as u64;
    }
    Ok(bytes)
}

/// Every segment: a new epoch seals the last one.
fn recompress(log: &mut Log) -> Result<()> {
    let mut builder = FrameBuilder::new();
    let last = log.tail().context("an empty log")?.lsn;
    let time = Timestamp::new(last.get() + 1, 0).context("a timestamp")?;
    builder.push(time, &Body::Heartbeat { closed: time })?;
    let epoch = Epoch::FIRST.next().context("an epoch")?;
    log.append(&builder.seal(epoch, last.next(), log.chain())?)?;
    let recompressor = log.recompressor();
    for (_, base) in recompressor.candidates() {
        let done = recompressor.recompress(base, RECOMPRESSION_LEVEL, |_| true)?;
        ensure!(matches!(done, Recompressed::Done { .. }), "a segment stayed as it was");
    }
    Ok(())
}
