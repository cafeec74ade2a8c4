//! The log's thread over a real log folder.

use plimsoll_node::cluster::{GrantId, Shipper};
use tokio::sync::mpsc;
use wal::{Epoch, Frame, Log, LogOptions, LogPoint, Lsn};

use super::fixtures::{End, frame, origin, shipper, start};
use super::{Append, Error, LogHandle, LogService, Refusal};

async fn append(
    log: &LogHandle,
    by: u32,
    before: Option<LogPoint>,
    frames: Vec<Frame>,
    commit: Option<u64>,
) -> Option<Refusal> {
    let (refusals, mut refused) = mpsc::channel(1);
    let commit = commit.and_then(Lsn::new);
    log.append(Append { shipper: shipper(by), before, frames, commit, refusals }).await.unwrap();
    log.current_state().await.unwrap();
    refused.try_recv().ok()
}

fn number(lsn: Option<Lsn>) -> u64 {
    lsn.map_or(0, Lsn::get)
}

#[tokio::test]
async fn frames_are_written_once_and_visible_when_committed() {
    let folder = tempfile::tempdir().unwrap();
    let log = start(&folder.path().join("log"));
    let mut end = origin(&log).await;
    let first = frame(1, &mut end, 3);
    let middle = end;
    let second = frame(1, &mut end, 2);
    let both = vec![first.clone(), second.clone()];
    assert_eq!(append(&log, 1, None, both.clone(), Some(4)).await, None);
    assert_eq!(append(&log, 1, None, both, Some(4)).await, None, "sent again: held already");
    let progress = log.progress().borrow().clone();
    assert_eq!((progress.flushed, progress.reportable), (end.point, end.point));
    assert_eq!(number(progress.visible), 4);
    assert_eq!(append(&log, 1, middle.point, vec![second], Some(5)).await, None);
    assert_eq!(number(log.progress().borrow().visible), 5);
    assert_eq!(log.current_state().await.unwrap().tail, end.point);
}

#[tokio::test]
async fn a_promise_outlives_a_restart_and_silences_the_old_shipper() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let log = start(&path);
    let mut end = origin(&log).await;
    let first = frame(1, &mut end, 3);
    assert_eq!(append(&log, 1, None, vec![first], None).await, None);
    assert_eq!(log.promise(shipper(3)).await.unwrap().tail, end.point);
    let progress = log.progress().borrow().clone();
    assert_eq!((progress.promised, progress.reportable), (Some(shipper(3)), None));
    drop(log);
    let log = loop {
        // The thread ends when its last handle is gone; the folder's lock goes with it.
        match Log::open(&path, LogOptions::default()) {
            Ok(log) => break LogService::start(&path, log).unwrap().0,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    let refusal = append(&log, 2, end.point, vec![], None).await;
    assert_eq!(refusal, Some(Refusal::Fenced { promised: shipper(3) }));
    let other = Shipper { grant: GrantId(7), ..shipper(3) };
    assert!(matches!(log.promise(other).await, Err(Error::Refused(Refusal::Fenced { .. }))));
}

/// I13, I15: epoch 2 adopted up to 3; this member holds an uncommitted 4..5 of epoch 1.
#[tokio::test]
async fn a_conflicting_tail_is_cut_but_nothing_visible() {
    let folder = tempfile::tempdir().unwrap();
    let log = start(&folder.path().join("log"));
    let mut end = origin(&log).await;
    let first = frame(1, &mut end, 3);
    let adopted = end;
    let tail = frame(1, &mut end, 2);
    assert_eq!(append(&log, 1, None, vec![first, tail.clone()], Some(3)).await, None);
    // A heartbeat of epoch 2 that only matches: the old tail is neither reported nor visible.
    assert_eq!(append(&log, 2, adopted.point, vec![], Some(5)).await, None);
    let progress = log.progress().borrow().clone();
    assert_eq!((progress.flushed, progress.reportable), (end.point, adopted.point));
    assert_eq!(number(progress.visible), 3);
    let mut new = adopted;
    let start_2 = frame(2, &mut new, 1);
    assert_eq!(append(&log, 2, adopted.point, vec![start_2], Some(4)).await, None);
    let progress = log.progress().borrow().clone();
    assert_eq!((progress.flushed, number(progress.visible)), (new.point, 4));
    let refusal = append(
        &log,
        2,
        tail.header().last_lsn().previous().map(|lsn| LogPoint { epoch: Epoch::FIRST, lsn }),
        vec![],
        None,
    );
    assert_eq!(refusal.await, Some(Refusal::NotMatched), "that record was cut");
}

#[tokio::test]
async fn a_frame_that_does_not_follow_is_refused_and_not_written() {
    let folder = tempfile::tempdir().unwrap();
    let log = start(&folder.path().join("log"));
    let mut end = origin(&log).await;
    let first = frame(1, &mut end, 3);
    let middle = end;
    let second = frame(1, &mut end, 2);
    assert_eq!(append(&log, 1, None, vec![first], None).await, None);
    let mut wrong_chain = End { chain: middle.chain ^ 1, ..middle };
    let wrong = frame(1, &mut wrong_chain, 2);
    assert_eq!(append(&log, 1, middle.point, vec![wrong], None).await, Some(Refusal::BadFrame));
    let mut ahead = frame(2, &mut End { point: middle.point, chain: middle.chain }, 1);
    assert_eq!(append(&log, 1, middle.point, vec![ahead], None).await, Some(Refusal::BadFrame));
    ahead = frame(1, &mut End { point: end.point, chain: middle.chain }, 1);
    assert_eq!(append(&log, 1, middle.point, vec![ahead], None).await, Some(Refusal::BadFrame));
    assert_eq!(append(&log, 1, middle.point, vec![second], None).await, None);
}
