//! Members over real sockets: catch-up, live frames, fencing, adoption.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{
    AckWhen, Grant, MemberAddress, MemberName, QuorumConfig, QuorumPolicy, Shipper, Voter,
};
use plimsoll_node::config::{ArchiveConfig, ClusterConfig, Secret};
use plimsoll_node::wire::{Identity, Listener, PeerRole};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use wal::{LogPoint, Lsn};

use super::fence::Fencing;
use super::message::MemberLog;
use super::sender::{self, PeerEvent, SenderContext};
use super::{Window, fetch, serve};
use crate::archive::{Archive, LEVEL, OBJECT_RAW_BYTES};
use crate::log::fixtures::{End, frame, origin, shipper, start};
use crate::log::{Append, LogHandle};

const TIMEOUT: Duration = Duration::from_secs(10);

fn name(text: &str) -> MemberName {
    MemberName::new(text).unwrap()
}

fn identity(text: &str) -> Identity {
    let secret = Secret::new("a secret of sixteen bytes and more");
    let cluster = ClusterConfig { name: "test".to_owned(), secrets: vec![secret], tls: None };
    Identity::new(&cluster, PeerRole::Member, text).unwrap()
}

struct Member {
    name: MemberName,
    log: LogHandle,
    address: MemberAddress,
    serving: tokio::task::JoinHandle<()>,
    _folder: tempfile::TempDir,
}

async fn member(text: &str) -> Member {
    let folder = tempfile::tempdir().unwrap();
    let log = start(&folder.path().join("log"));
    let listener = Listener::bind("127.0.0.1:0", identity(text)).await.unwrap();
    let listen = listener.local_addr().to_string();
    let address = MemberAddress { member: name(text), listen, has_server: true };
    let serving = serving(listener, log.clone(), name(text));
    Member { name: name(text), log, address, serving, _folder: folder }
}

fn serving(listener: Listener, log: LogHandle, me: MemberName) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        let applied = watch::Sender::new(None);
        let mut open = tokio::task::JoinSet::new();
        loop {
            let incoming = listener.accept().await.unwrap();
            let (log, me, applied) = (log.clone(), me.clone(), applied.subscribe());
            open.spawn(async move {
                let connection = incoming.handshake().await.unwrap();
                let _ = serve::serve(connection, &me, log, applied).await;
            });
        }
    })
}

fn voter(member: &Member) -> Voter {
    Voter { member: member.name.clone(), incarnation: member.log.incarnation() }
}

fn grant(by: Shipper, members: &[&Member]) -> Grant {
    let voters = members.iter().map(|member| voter(member)).collect();
    let config = QuorumConfig { generation: 1, rule: QuorumPolicy::Any { k: 2 }, voters };
    Grant {
        shipper: by,
        commit: vec![config.clone()],
        fence: vec![config],
        members: members.iter().map(|member| member.address.clone()).collect(),
        ack: AckWhen::Flushed,
        reached: Vec::new(),
    }
}

struct Shipping {
    source: LogHandle,
    window: Arc<Window>,
    grant: Arc<Grant>,
    end: End,
    commit: watch::Sender<Option<Lsn>>,
    events: mpsc::Receiver<PeerEvent>,
    stop: CancellationToken,
}

impl Shipping {
    fn to(source: &Member, target: &Member, grant: Grant, end: End) -> Shipping {
        let grant = Arc::new(grant);
        let window = Arc::new(Window::new(source.log.reader().epochs(), 32 << 20));
        let (commit, committed) = watch::channel(None);
        let (sender, events) = mpsc::channel(64);
        let context = SenderContext {
            identity: identity(source.name.as_str()),
            grant: grant.clone(),
            log: source.log.clone(),
            archive: None,
            window: window.clone(),
            commit: committed,
            events: sender,
        };
        let stop = CancellationToken::new();
        let (address, until) = (target.address.clone(), stop.clone());
        tokio::spawn(async move { sender::keep(address, &mut None, context, until).await });
        Shipping { source: source.log.clone(), window, grant, end, commit, events, stop }
    }

    async fn ship(&mut self, count: u64) {
        let before = self.end.point;
        let frame = frame(self.grant.shipper.epoch.get(), &mut self.end, count);
        self.window.push(frame.clone());
        append(&self.source, self.grant.shipper, before, frame).await;
    }

    async fn reported(&mut self, lsn: u64) {
        let wait = async {
            loop {
                match self.events.recv().await.unwrap() {
                    PeerEvent::Reported { reported, .. } if reported.flushed >= Lsn::new(lsn) => {
                        return;
                    }
                    PeerEvent::Fenced { .. } | PeerEvent::Damaged { .. } | PeerEvent::Broken(_) => {
                        panic!("ended")
                    }
                    _ => {}
                }
            }
        };
        timeout(TIMEOUT, wait).await.expect("the report comes");
    }
}

async fn append(log: &LogHandle, by: Shipper, before: Option<LogPoint>, frame: wal::Frame) {
    let (refusals, _refused) = mpsc::channel(1);
    let frames = vec![frame];
    log.append(Append { shipper: by, before, frames, commit: None, refusals }).await.unwrap();
}

async fn fill(log: &LogHandle, by: Shipper, end: &mut End, frames: usize) {
    for _ in 0..frames {
        let before = end.point;
        let frame = frame(by.epoch.get(), end, 3);
        append(log, by, before, frame).await;
    }
    log.current_state().await.unwrap();
}

#[tokio::test]
async fn a_member_catches_up_from_disk_and_then_follows_live() {
    let (source, replica) = (member("s1").await, member("s2").await);
    let by = shipper(1);
    let mut end = origin(&source.log).await;
    fill(&source.log, by, &mut end, 40).await;
    let mut shipping = Shipping::to(&source, &replica, grant(by, &[&source, &replica]), end);
    shipping.reported(120).await;
    shipping.ship(5).await;
    shipping.commit.send_replace(Lsn::new(125));
    shipping.reported(125).await;
    let mut progress = replica.log.progress();
    let visible = progress.wait_for(|progress| progress.visible == Lsn::new(125));
    timeout(TIMEOUT, visible).await.expect("the commit point arrives").unwrap();
    assert_eq!(
        replica.log.current_state().await.unwrap().epochs,
        source.log.current_state().await.unwrap().epochs
    );
    shipping.stop.cancel();
}

#[tokio::test]
async fn a_conflicting_tail_is_replaced_and_a_newer_promise_ends_the_shipper() {
    let (source, replica) = (member("s1").await, member("s2").await);
    let mut common = origin(&source.log).await;
    fill(&source.log, shipper(1), &mut common, 2).await;
    let mut same = origin(&replica.log).await;
    // Six records of epoch 1 are in both; the replica has three more that epoch 2 never saw.
    fill(&replica.log, shipper(1), &mut same, 3).await;
    let by = shipper(2);
    let mut end = common;
    fill(&source.log, by, &mut end, 1).await;
    let mut shipping = Shipping::to(&source, &replica, grant(by, &[&source, &replica]), end);
    shipping.reported(9).await;
    let log_state = replica.log.current_state().await.unwrap();
    assert_eq!(log_state.epochs, source.log.current_state().await.unwrap().epochs);
    replica.log.promise(shipper(3)).await.unwrap();
    shipping.ship(1).await;
    let fenced = async {
        while !matches!(
            shipping.events.recv().await.unwrap(),
            PeerEvent::Fenced { promised, .. } if promised == shipper(3)
        ) {}
    };
    timeout(TIMEOUT, fenced).await.expect("the shipper learns that it is fenced");
    assert_eq!(
        replica.log.current_state().await.unwrap().tail,
        log_state.tail,
        "nothing was written"
    );
    shipping.stop.cancel();
}

/// The member may have lost promises too (I16), and catching up does not restore them.
#[tokio::test]
async fn a_log_that_was_shorter_than_reported_does_not_count_in_this_epoch_again() {
    let (source, mut replica) = (member("s1").await, member("s2").await);
    let by = shipper(1);
    let mut end = origin(&source.log).await;
    fill(&source.log, by, &mut end, 4).await;
    let mut grant = grant(by, &[&source, &replica]);
    grant.reached = vec![(voter(&replica), end.point.unwrap())];
    let mut shipping = Shipping::to(&source, &replica, grant, end);
    for lsn in [13, 14] {
        shipping.ship(1).await;
        let mut progress = replica.log.progress();
        let filled = progress.wait_for(|progress| {
            progress.reportable.is_some_and(|point| Some(point.lsn) == Lsn::new(lsn))
        });
        timeout(TIMEOUT, filled).await.expect("it is filled up").unwrap();
        // The next connection finds nothing missing.
        replica.serving.abort();
        let _ = (&mut replica.serving).await;
        let listener = Listener::bind(&replica.address.listen, identity("s2")).await.unwrap();
        replica.serving = serving(listener, replica.log.clone(), replica.name.clone());
    }
    shipping.stop.cancel();
    let mut troubles = 0;
    while let Some(event) = timeout(TIMEOUT, shipping.events.recv()).await.unwrap() {
        assert!(!matches!(event, PeerEvent::Reported { .. }), "it counts");
        troubles += usize::from(matches!(event, PeerEvent::State { trouble: Some(_), .. }));
    }
    assert!(troubles > 0, "nobody says why");
}

#[tokio::test]
async fn a_new_epoch_adopts_the_greatest_log_of_its_fence() {
    let (source, ahead, dead) = (member("s1").await, member("s2").await, member("s3").await);
    let mut end = origin(&source.log).await;
    fill(&source.log, shipper(1), &mut end, 2).await;
    let mut other = origin(&ahead.log).await;
    fill(&ahead.log, shipper(1), &mut other, 4).await;
    // The source holds a record of its own after the common six, as if epoch 2 had been lost.
    fill(&source.log, shipper(2), &mut end, 1).await;
    dead.serving.abort();
    let by = shipper(5);
    let grant = grant(by, &[&source, &ahead, &dead]);
    let own = source.log.promise(by).await.unwrap();
    let own = MemberLog { voter: voter(&source), tail: own.tail, epochs: own.epochs };
    let mut fencing = Fencing::start(grant.clone(), own, &identity("s1"));
    let chosen = timeout(TIMEOUT, fencing.chosen()).await.expect("two of three").unwrap();
    assert_eq!(chosen.voter, voter(&source), "epoch 2 is greater than any length of epoch 1");
    // If the other member has the newest record, its log is fetched and this one is truncated.
    let mut longer = other;
    fill(&ahead.log, shipper(6), &mut longer, 1).await;
    let theirs = ahead.log.current_state().await.unwrap();
    let theirs =
        MemberLog { voter: voter(&ahead), tail: theirs.tail, epochs: theirs.epochs.clone() };
    fetch::adopt(&source.log, shipper(7), &theirs, Some(&ahead.address), None, &identity("s1"))
        .await
        .unwrap();
    assert_eq!(source.log.current_state().await.unwrap().epochs, theirs.epochs);
}

/// Otherwise no epoch could start at a member that was down while the others deleted archived segments.
#[tokio::test(flavor = "multi_thread")]
async fn what_the_chosen_log_has_no_more_comes_from_the_archive() {
    let (source, ahead) = (member("s1").await, member("s2").await);
    let mut end = origin(&source.log).await;
    fill(&source.log, shipper(1), &mut end, 2).await;
    let mut end = origin(&ahead.log).await;
    fill(&ahead.log, shipper(1), &mut end, 2000).await;
    let (refusals, _refused) = mpsc::channel(1);
    let commit = end.point.map(|point| point.lsn);
    let told = Append { shipper: shipper(1), before: end.point, frames: vec![], commit, refusals };
    ahead.log.append(told).await.unwrap();
    ahead.log.progress().wait_for(|progress| progress.visible == commit).await.unwrap();

    let (reader, folder) = (ahead.log.reader(), tempfile::tempdir().unwrap());
    let url = format!("file://{}", folder.path().display());
    let archive = Archive::new(&ArchiveConfig::of(&url).unwrap(), reader.cluster());
    let through = reader.segments()[1].last_lsn.unwrap();
    let object = reader
        .archive_object(Lsn::FIRST, through, OBJECT_RAW_BYTES, LEVEL, |_| true)
        .unwrap()
        .unwrap();
    ahead.log.remove_before(through.next()).unwrap().finish().unwrap();
    let theirs = ahead.log.current_state().await.unwrap();
    let theirs = MemberLog { voter: voter(&ahead), tail: theirs.tail, epochs: theirs.epochs };
    let adopt = async |archive| {
        let (log, from, me) = (&source.log, Some(&ahead.address), identity("s1"));
        fetch::adopt(log, shipper(2), &theirs, from, archive, &me).await
    };
    for archive in [None, Some(&archive)] {
        let lost = adopt(archive).await;
        assert!(lost.as_ref().is_err_and(Error::is::<super::error::Trimmed>), "{lost:?}");
    }
    archive.put(&object).await.unwrap();
    adopt(Some(&archive)).await.unwrap();
    assert_eq!(source.log.current_state().await.unwrap().epochs, theirs.epochs);
}
