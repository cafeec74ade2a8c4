//! Frames and logs for tests, of this crate and of others.

use plimsoll_node::cluster::{GrantId, Shipper};
use wal::{
    BinlogPosition, Body, ClusterId, Epoch, EpochStart, Frame, FrameBuilder, Incarnation, Log,
    LogOptions, LogPoint, Lsn, Timestamp,
};

use super::{LogHandle, LogService};

/// A log's end, as the next frame has to follow it.
#[derive(Clone, Copy)]
pub struct End {
    pub point: Option<LogPoint>,
    pub chain: u32,
}

pub fn shipper(epoch: u32) -> Shipper {
    Shipper { epoch: Epoch::new(epoch).unwrap(), grant: GrantId(u64::from(epoch) * 1000) }
}

/// One frame of `count` heartbeats after `end`; the first of an epoch holds its EpochStart.
pub fn frame(epoch: u32, end: &mut End, count: u64) -> Frame {
    let mut builder = FrameBuilder::new();
    let first = Lsn::after(end.point.map(|point| point.lsn));
    let new = end.point.is_none_or(|point| point.epoch.get() < epoch);
    for index in 0..count {
        let timestamp =
            Timestamp::new(first.plus(index).get() + 100 * u64::from(epoch), 0).unwrap();
        let body = match index {
            0 if new => Body::EpochStart(EpochStart {
                member: "s1".to_owned(),
                server_uuid: "uuid".to_owned(),
                server_version: "10.11".to_owned(),
                position: BinlogPosition::new("bin.000001", 4),
                last_gtid: None,
                end_crc: None,
                format_description: vec![1u8; 40].into(),
            }),
            _ => Body::Heartbeat { closed: timestamp },
        };
        builder.push(timestamp, &body).unwrap();
    }
    let frame = builder.seal(Epoch::new(epoch).unwrap(), first, end.chain).unwrap();
    *end = End { point: Some(frame.last()), chain: frame.header().chain };
    frame
}

pub fn start(folder: &std::path::Path) -> LogHandle {
    let log = if folder.exists() {
        Log::open(folder, LogOptions::default()).unwrap()
    } else {
        let (cluster, incarnation) =
            (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        Log::create(folder, cluster, incarnation, LogOptions { segment_bytes: 1 << 16 }).unwrap()
    };
    LogService::start(folder, log).unwrap().0
}

/// The end of an empty log: its chain is tied to its cluster.
pub async fn origin(log: &LogHandle) -> End {
    End { point: None, chain: log.current_state().await.unwrap().chain }
}
