//! A member without a server, a coordinator or other members: what it tells as its role moves.

use std::time::Duration;

use plimsoll_node::cluster::{
    AckWhen, GrantId, LogFormat, MemberName, QuorumConfig, QuorumPolicy, Shipper, Voter,
};
use plimsoll_node::config::Config;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::freshness::Named;
use plimsoll_replication::report::{MemberRole, MemberView, Protection, View};
use plimsoll_replication::timestamp::Succession;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use wal::{BinlogPosition, ClusterId, Epoch, Lsn, Timestamp};

use super::engine::mysql;
use super::peers::read_index::ReadIndex;
use super::roles::play_role;
use super::state::{Released, Topic};
use super::*;

/// Nobody listens at port 1.
const CONFIG: &str = r#"
[cluster]
name = "test"
secret_file = "secret"
[http]
token_file = "secret"
[agent]
name = "s1"
data_dir = "s1"
listen = "127.0.0.1:1"
http = "127.0.0.1:2"
coordinators = ["127.0.0.1:1"]
[agent.server]
port = 1
password_file = "secret"
"#;

struct Member {
    parts: Parts,
    view: watch::Sender<Option<View>>,
    _folder: TempDir,
}

impl Member {
    /// `stop` also ends the applier's thread, which outlives a role.
    fn engine(&self, stop: &CancellationToken) -> Engine {
        Engine::open(&self.parts, stop).unwrap()
    }
}

fn member() -> Member {
    member_named("s1")
}

fn member_named(name: &str) -> Member {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("plimsoll.toml");
    std::fs::write(&file, CONFIG.replace("s1", name)).unwrap();
    std::fs::write(folder.path().join("secret"), "a-secret-of-sixteen-bytes-and-more").unwrap();
    let config = Config::load(&file).unwrap().into_agent().unwrap();
    let identity = Identity::new(&config.cluster, PeerRole::Member, config.name.as_str()).unwrap();
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let (link, _) = link::link(&config, &identity, &Disk::system(), &tasks, &stop);
    let log = plimsoll_replication::log::fixtures::start(&config.log_dir());
    let (view, watched) = watch::channel(None);
    let (server, _) = Server::start(&config.data_dir, stop.clone()).unwrap();
    let timekeeping = Timekeeping { server, rosters: watch::channel(None).1 };
    let process_credentials = ProcessCredentials { identity: identity.clone(), http: None };
    let process_credentials = (identity, process_credentials, Exporter::apart());
    let config = Arc::new(config);
    let parts = Parts::new(config, process_credentials, (log, None), (link, watched), timekeeping);
    Member { parts, view, _folder: folder }
}

fn led_by(source: &str) -> Option<View> {
    Some(View {
        cluster: ClusterId::from_bytes([1; 16]),
        revision: 1,
        source: MemberName::new(source).unwrap(),
        epoch: None,
        shipper: None,
        complete: false,
        members: Vec::new(),
        config: Vec::new(),
        ack: AckWhen::Flushed,
        log_format: LogFormat::FIRST,
        timestamps: Succession::default(),
        handover: None,
        succeeds: None,
        doubted: None,
        shortened: Vec::new(),
        degraded: None,
        given_up: Vec::new(),
        consumers: Vec::new(),
    })
}

const OF_THE_PROCESS: [Topic; 10] = [
    Topic::Log,
    Topic::Room,
    Topic::Archive,
    Topic::Filters,
    Topic::Eligibility,
    Topic::Discarded,
    Topic::BinlogReaders,
    Topic::BinlogServer,
    Topic::Slots,
    Topic::SavedTail,
];

/// Sets the state of a running epoch, and every alarm.
fn tell_as_source(parts: &Parts) {
    let released = Released {
        epoch: Epoch::FIRST,
        lsn: Lsn::FIRST,
        timestamp: Timestamp::from_bits(7).unwrap(),
    };
    parts.shared.ack_state().released = Some(released);
    parts.shared.ack_state().acknowledged = Some(BinlogPosition::new("binlog.000001", 4));
    parts.applied.set(Some((released.lsn, released.timestamp)));
    for topic in Topic::ALL {
        parts.shared.alarm(topic, Some(Coded::new(Code::DEFECT, "as it was")));
    }
    parts.shared.change(|state| {
        state.serving = true;
        state.in_epoch.waiting_for = vec![MemberName::new("s2").unwrap()];
        state.in_epoch.peers.insert(MemberName::new("s2").unwrap(), "away".to_owned());
        (state.in_epoch.protection.attached, state.in_epoch.protection.checked) = (true, true);
    });
}

#[tokio::test]
async fn source_state_is_cleared_when_it_becomes_a_replica() {
    let member = member();
    let stop = CancellationToken::new();
    // A test that fails must not wait for the role's thread.
    let _ends = stop.clone().drop_guard();
    member.view.send_replace(led_by("s1"));
    let playing = tokio::spawn(play_role(member.parts.clone(), member.engine(&stop), stop.clone()));
    let shared = &member.parts.shared;
    let mut state = shared.watch();
    state.wait_for(|state| state.alarms.contains_key(&Topic::Source)).await.unwrap();
    tell_as_source(&member.parts);

    member.view.send_replace(led_by("s2"));
    let replica = |state: &state::AgentState| {
        state.role == MemberRole::Replica && state.alarms.contains_key(&Topic::Applier)
    };
    let now = state.wait_for(replica).await.unwrap().clone();
    let alarms: Vec<Topic> = now.alarms.keys().copied().collect();
    let expected = [&[Topic::Applier][..], &OF_THE_PROCESS].concat();
    assert_eq!(alarms, expected, "its server is away; the log is as it was");
    assert_ne!(now.alarms[&Topic::Applier].text, "as it was");
    assert_eq!(
        (now.serving, now.in_epoch.waiting_for.len(), now.in_epoch.peers.len()),
        (false, 0, 0)
    );
    assert_eq!(now.in_epoch.protection, state::ProtectionState::default());
    assert_eq!(*shared.ack_state(), state::AckState::default());
    assert_eq!(member.parts.applied.now(), None);
    stop.cancel();
    playing.await.unwrap().unwrap();
}

#[tokio::test]
async fn epoch_state_is_cleared_even_if_no_epoch_follows() {
    let member = member();
    let shared = &member.parts.shared;
    shared.phase(MemberRole::Source, "shipping");
    tell_as_source(&member.parts);
    shared.clear_epoch();
    let now = shared.now();
    let alarms: Vec<Topic> = now.alarms.keys().copied().collect();
    let of_the_role = [Topic::Source, Topic::Applier, Topic::Blocked, Topic::ApplyLoad];
    let mut expected = [&of_the_role[..], &OF_THE_PROCESS].concat();
    expected.sort();
    assert_eq!(alarms, expected, "an epoch raises none");
    assert_eq!(now.protection().unwrap().0, Protection::Unprotected);
    assert_eq!(
        (now.serving, now.in_epoch.waiting_for.len(), now.in_epoch.peers.len()),
        (false, 0, 0)
    );
    assert_eq!(shared.ack_state().released, None, "no tokens");
    assert!(shared.ack_state().acknowledged.is_some(), "the same server's, of the same role");
}

/// While the log's thread is blocked or busy, new connections are still answered, and use none of its time.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_proves_itself_while_the_log_is_busy() {
    let member = member();
    let identity = member.parts.identity.clone();
    let listener =
        plimsoll_node::wire::Listener::bind("127.0.0.1:0", identity.clone()).await.unwrap();
    let address = listener.local_addr().to_string();
    let stop = CancellationToken::new();
    let serving = tokio::spawn(peers::listener::serve(
        listener,
        member.parts.peers(Arc::new(member.engine(&stop))),
        stop.clone(),
    ));
    let (go_on, held) = std::sync::mpsc::channel::<()>();
    let busy = member.parts.log.runtime().spawn(async move { held.recv().is_err() });
    let within = Duration::from_secs(4);
    let met = plimsoll_node::wire::connect(&address, &identity, PeerRole::Member, within).await;
    drop(go_on);
    assert!(busy.await.unwrap());
    assert_eq!(met.unwrap().peer().name, "s1");
    stop.cancel();
    serving.await.unwrap();
}

/// It commits its tail while it recovers: with another source by then it would have to be rebuilt.
#[tokio::test]
async fn a_source_that_was_told_to_start_again_is_not_given_up_meanwhile() {
    let Member { parts, view, _folder } = member();
    view.send_replace(led_by("s1"));
    let opened = mysql::rejoin::source_marker::SourceMarker {
        epoch: Epoch::FIRST,
        server_uuid: "uuid".to_owned(),
    };
    opened.begin(&parts.config).unwrap();
    let server = parts.config.server().cloned().unwrap();
    let watching = mysql::health::port_check::watch(server.connection, parts.shared.clone());
    let watching = tokio::spawn(watching);
    parts.shared.suspect();
    parts.shared.watch().wait_for(|state| state.in_role.gone).await.unwrap();
    let state = mysql::parts::MysqlParts::new(parts.clone(), &CancellationToken::new());
    mysql::http::rewind::rewind(axum::extract::State(state)).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!parts.shared.now().in_role.gone, "its port still refuses");
    watching.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_source_that_does_not_know_it_yet_gives_no_read_index() {
    // With k = 1 the old source is a commit quorum by itself, as after a forced promotion.
    for k in [2, 1] {
        let (source, other) = (member(), member_named("s2"));
        let (identity, stop) = (other.parts.identity.clone(), CancellationToken::new());
        let _ends = stop.clone().drop_guard();
        let listener = plimsoll_node::wire::Listener::bind("127.0.0.1:0", identity).await.unwrap();
        let listen = listener.local_addr().to_string();
        tokio::spawn(peers::listener::serve(
            listener,
            other.parts.peers(Arc::new(other.engine(&stop))),
            stop.clone(),
        ));

        let shipper = |epoch| Shipper { epoch: Epoch::new(epoch).unwrap(), grant: GrantId(1) };
        let voters = [&source, &other].map(|Member { parts, .. }| Voter {
            member: parts.config.name.clone(),
            incarnation: parts.log.incarnation(),
        });
        let members = vec![MemberView {
            member: other.parts.config.name.clone(),
            incarnation: None,
            listen,
            http: None,
            has_server: true,
            standing: plimsoll_replication::report::VoterStatus::Counts,
            reached: None,
        }];
        let config = vec![QuorumConfig {
            generation: 1,
            rule: QuorumPolicy::Any { k },
            voters: voters.into(),
        }];
        let view = View { shipper: Some(shipper(1)), members, config, ..led_by("s1").unwrap() };
        source.view.send_replace(Some(view));
        source.parts.log.promise(shipper(1)).await.unwrap();
        let (lsn, timestamp) = (Lsn::FIRST, Timestamp::from_bits(7).unwrap());
        let end = BinlogPosition::new("binlog.000001", 4);
        source.parts.freshness.names.add(vec![Named { lsn, timestamp, gtid: None, end }]);

        let (index, parts) =
            (ReadIndex::default(), source.parts.peers(Arc::new(source.engine(&stop))));
        parts.shared.ack_state().released = Some(Released { epoch: Epoch::FIRST, lsn, timestamp });
        let take = async || {
            parts.shared.ack_state().at = Some(Instant::now());
            index.take(&parts).await
        };
        // On a busy machine the quorum may be too slow at first.
        let patience = Instant::now() + Duration::from_secs(60);
        while take().await != Some(timestamp) {
            assert!(Instant::now() < patience, "k = {k}: no answer with a quorum");
            sleep(Duration::from_millis(50)).await;
        }
        other.parts.log.promise(shipper(2)).await.unwrap();
        assert_eq!(take().await, None, "k = {k}");
    }
}
