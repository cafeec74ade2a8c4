//! Takes timestamps, closes them for routers, and lists the GTIDs of shipped transactions.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::backoff::Backoff;
use plimsoll_node::cluster::{ErrorClass, MemberName, causes};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::freshness::{Named, VisiblePoint};
use plimsoll_replication::timestamp;
use wal::{Body, LogPoint, Lsn, Timestamp};

use super::context::EpochContext;
use crate::source::acknowledge::{Closing, ToAckTask};
use crate::source::interface::Source;
use crate::state::Topic;

/// Pauses while the timestamp servers do not answer.
const TIMESTAMP_PAUSE_MIN: Duration = Duration::from_millis(5);
const TIMESTAMP_PAUSE_MAX: Duration = Duration::from_millis(500);

impl<S: Source> EpochContext<'_, S> {
    /// Resets what routers know of earlier epochs.
    pub(super) fn begin_freshness(&self) {
        let life = u64::from(self.grant.shipper.epoch.get());
        self.parts.freshness.names.begin();
        self.parts.freshness.visibility.set(VisiblePoint { life, up_to: None });
    }

    /// Takes timestamps for the next `count` records. The first of them answers the routers that wait for a closed
    /// timestamp, once its record is committed: a deposed shipper's timestamp may lie below its successor's commits (I11).
    pub(super) async fn next_timestamps(&mut self, count: usize) -> Result<Vec<Timestamp>, Error> {
        let timestamps = self.take_timestamps(count).await?;
        let routers = self.parts.freshness.closings.take();
        if let Some(&timestamp) = timestamps.first().filter(|_| !routers.is_empty()) {
            let lsn = Lsn::after(self.last_shipped.map(|point| point.lsn));
            self.send(ToAckTask::Close(Closing { lsn, timestamp, routers })).await?;
        }
        Ok(timestamps)
    }

    pub(super) fn report_clocks(&self) {
        let wrong = self.timestamps.wrong_clocks();
        let names: Vec<&str> = wrong.iter().map(MemberName::as_str).collect();
        let (names, has_limit) =
            (names.join(", "), self.parts.link.controls().max_clock_skew.is_some());
        let by = if has_limit { " by more than max_clock_skew" } else { "" };
        let text = if !names.is_empty() {
            Some(format!(
                "the clock on {names} differs from the cluster's time{by}; synchronize the hosts with NTP"
            ))
        } else if self.timestamps.is_unordered() {
            Some("the timestamps do not follow the clock, so commits are not ordered with other clusters".to_owned())
        } else {
            None
        };
        let alarm = text.map(|text| Coded::new(Code::CLOCK_WRONG, text));
        self.parts.shared.alarm(Topic::Clock, alarm);
    }

    async fn take_timestamps(&mut self, count: usize) -> Result<Vec<Timestamp>, Error> {
        let mut pause = Backoff::new(TIMESTAMP_PAUSE_MIN, TIMESTAMP_PAUSE_MAX);
        let mut alarmed = false;
        loop {
            let error = match self.timestamps.take(count).await {
                Ok(timestamps) => {
                    if alarmed {
                        self.parts.shared.alarm(Topic::Timestamps, None);
                        self.parts.shared.change(|state| state.in_epoch.waiting_for.clear());
                    }
                    return Ok(timestamps);
                }
                Err(error) => error,
            };
            if error.class() == ErrorClass::Fatal {
                return Err(error);
            }
            alarmed = true;
            let text = format!("COMMITs wait: no timestamps: {}", causes(&error));
            let alarm = Coded::new(error.code(), text);
            self.parts.shared.alarm(Topic::Timestamps, Some(alarm));
            if let Some(timestamp::Unavailable { silent, .. }) = error.cause() {
                let silent = silent.iter().map(|server| server.member.clone()).collect();
                self.parts.shared.change(|state| state.in_epoch.waiting_for = silent);
            }
            pause.wait().await;
        }
    }
}

/// The transactions among `bodies`, which follow the record `last_shipped`. An EpochStart stands for the log's
/// last one: the COMMITs that waited through the change of shippers are acknowledged with it.
pub(super) fn named(
    bodies: &[Body],
    timestamps: &[Timestamp],
    last_shipped: Option<LogPoint>,
) -> Vec<Named> {
    let first = Lsn::after(last_shipped.map(|point| point.lsn));
    let numbered = (0u64..).zip(bodies).zip(timestamps);
    let named = numbered.filter_map(|((index, body), &timestamp)| {
        let (gtid, end) = match body {
            Body::Transaction(transaction) | Body::ChunkEnd(transaction) => {
                (&transaction.gtid, &transaction.end)
            }
            Body::EpochStart(start) => (&start.last_gtid, &start.position),
            _ => return None,
        };
        Some(Named { lsn: first.plus(index), timestamp, gtid: gtid.clone(), end: end.clone() })
    });
    named.collect()
}
