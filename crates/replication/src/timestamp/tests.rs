//! Servers and client over real sockets and a real disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::{ErrorClass, MemberName};
use plimsoll_node::config::{ClusterConfig, Secret};
use plimsoll_node::explain::Code;
use plimsoll_node::wall_clock::Time;
use plimsoll_node::wire::{Identity, Listener, PeerRole, Receiver, Sender, connect};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use wal::{Epoch, Timestamp};

use super::message::{Answer, Refusal, TICK, Tick, Welcome};
use super::{Replaced, Reservation, Roster, Server, ServerLocation, Succession, TimestampClient};

fn me(role: PeerRole) -> Identity {
    let cluster = ClusterConfig {
        name: "orders".into(),
        secrets: vec![Secret::new("0123456789abcdef")],
        tls: None,
    };
    Identity::new(&cluster, role, "s1").unwrap()
}

fn name(number: usize) -> MemberName {
    MemberName::new(format!("s{number}")).unwrap()
}

/// A server behind a member port, as an agent hosts it.
struct Running {
    server: Server,
    folder: PathBuf,
    address: String,
    stop: CancellationToken,
    ended: oneshot::Receiver<Result<(), Error>>,
    accepting: JoinHandle<()>,
}

impl Running {
    async fn start(folder: PathBuf, listen: &str) -> Running {
        std::fs::create_dir_all(&folder).unwrap();
        let stop = CancellationToken::new();
        let (server, ended) = Server::start(&folder, stop.clone()).unwrap();
        let listener = Listener::bind(listen, me(PeerRole::Member)).await.unwrap();
        let address = listener.local_addr().to_string();
        let serving = server.clone();
        let accepting = tokio::spawn(async move {
            loop {
                let connection = listener.accept().await.unwrap().handshake().await;
                if let Ok(connection) = connection {
                    serving.serve(connection);
                }
            }
        });
        Running { server, folder, address, stop, ended, accepting }
    }

    /// Ends its thread and all of its connections.
    async fn stop(self) -> (PathBuf, String) {
        self.accepting.abort();
        // Gone with it: the port.
        let _ = self.accepting.await;
        self.stop.cancel();
        self.ended.await.unwrap().unwrap();
        (self.folder, self.address)
    }

    async fn restart(self) -> Running {
        let (folder, address) = self.stop().await;
        Running::start(folder, &address).await
    }
}

/// Servers, and the coordinator's word on them.
struct Cluster {
    running: Vec<Option<Running>>,
    succession: Succession,
    rosters: watch::Sender<Option<Roster>>,
}

impl Cluster {
    async fn start(folder: &Path, servers: usize) -> Cluster {
        let mut running = Vec::new();
        for number in 0..servers {
            running
                .push(Some(Running::start(folder.join(number.to_string()), "127.0.0.1:0").await));
        }
        let (rosters, _) = watch::channel(None);
        let mut cluster = Cluster { running, succession: Succession::default(), rosters };
        let lives =
            cluster.servers().map(|(number, one)| (name(number), one.current_state().instance));
        let lives: Vec<_> = lives.collect();
        cluster.succession.begin(lives);
        cluster.tell().await;
        cluster
    }

    fn servers(&self) -> impl Iterator<Item = (usize, &Server)> {
        let running = self.running.iter().enumerate();
        running.filter_map(|(number, one)| Some((number, &one.as_ref()?.server)))
    }

    /// Everybody hears it; returns when every server has it on its disk.
    async fn tell(&self) {
        let now = self.succession.in_force.as_ref().unwrap();
        let newest = self.succession.change.as_ref().map_or(now.number, |change| change.number);
        for (_, server) in self.servers() {
            server.observe(&self.succession);
            while server.current_state().configuration != newest {
                server.moved(server.current_state().configuration).await;
            }
            // Its id is stored after the configuration's number.
            while self.succession.change.is_none() && server.welcome().id.is_none() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        let place = |seat: &super::ServerEntry| {
            let number: usize = seat.member.as_str()[1..].parse().unwrap();
            let address = self.running[number].as_ref().unwrap().address.clone();
            ServerLocation {
                member: seat.member.clone(),
                address,
                id: seat.id,
                instance: seat.instance,
            }
        };
        if self.running.iter().all(Option::is_some) {
            let servers = now.servers.iter().map(place).collect();
            self.rosters.send_replace(Some(Roster { number: now.number, servers }));
        }
    }

    fn client(&self) -> TimestampClient {
        TimestampClient::new(self.rosters.subscribe(), None, &me(PeerRole::Member))
    }

    fn reservation(&self, epoch: u32, adopted: Option<Timestamp>) -> Reservation {
        let own = (name(0), self.running[0].as_ref().unwrap().server.clone());
        Reservation::new(Arc::new(self.client()), own, Epoch::new(epoch).unwrap(), adopted)
    }

    async fn stop(&mut self, number: usize) -> (PathBuf, String) {
        self.running[number].take().unwrap().stop().await
    }

    async fn start_again(&mut self, number: usize, (folder, address): (PathBuf, String)) {
        self.running[number] = Some(Running::start(folder, &address).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn takes_grow_across_clients_and_tasks() {
    for servers in [1, 3, 5] {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(folder.path(), servers).await;
        let clients = [Arc::new(cluster.client()), Arc::new(cluster.client())];
        let mut tasks = Vec::new();
        for at in 0..4 {
            let client = clients[at % 2].clone();
            tasks.push(tokio::spawn(async move {
                let mut runs = Vec::new();
                for count in 1..200 {
                    runs.push(client.take(count % 5 + 1).await.unwrap());
                }
                runs
            }));
        }
        let mut all = Vec::new();
        for task in tasks {
            let runs = task.await.unwrap();
            assert!(runs.windows(2).all(|pair| pair[0].last() < pair[1].first()));
            all.extend(runs.iter().flat_map(|run| run.iter()));
        }
        let issued = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), issued, "a timestamp was issued twice");
        let later = clients[0].take(1).await.unwrap();
        assert!(all.last() < Some(&later.first()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restarts_do_not_turn_time_back_and_the_client_finds_the_server_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), 1).await;
    let client = cluster.client();
    let mut last = client.take(1).await.unwrap().last();
    for _ in 0..3 {
        let place = cluster.stop(0).await;
        let taking = client.take(3);
        let starting = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            cluster.start_again(0, place).await;
        };
        let (taken, ()) = tokio::join!(taking, starting);
        let run = taken.unwrap();
        assert!(run.first() > last);
        last = run.last();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_one_of_three_may_be_missing_and_two_may_not() {
    for (first, second) in [(0, 1), (1, 2), (2, 0)] {
        let folder = tempfile::tempdir().unwrap();
        let mut cluster = Cluster::start(folder.path(), 3).await;
        let client = cluster.client().with_deadline(Duration::from_millis(600));
        let mut last = client.take(2).await.unwrap().last();
        cluster.stop(first).await;
        for _ in 0..20 {
            let run = client.take(2).await.unwrap();
            assert!(last < run.first());
            last = run.last();
        }
        let place = cluster.stop(second).await;
        let error = client.take(1).await.unwrap_err();
        assert_eq!(error.class(), ErrorClass::Retry);
        let text = error.to_string();
        assert!(text.contains("2 of 3") && text.contains(&place.1), "{text}");
        assert!(!text.contains(&format!("s{} at", 3 - first - second)), "{text}");
        cluster.start_again(second, place).await;
        let run = loop {
            if let Ok(run) = client.take(1).await {
                break run;
            }
        };
        assert!(last < run.first());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_that_never_answers_is_done_without() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path(), 3).await;
    let mute = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    for number in 0..3 {
        cluster.rosters.send_modify(|roster| {
            let address = mute.local_addr().unwrap().to_string();
            roster.as_mut().unwrap().servers[number].address = address;
        });
        let client = cluster.client();
        let mut last = client.take(1).await.unwrap().last();
        for _ in 0..20 {
            let run = client.take(1).await.unwrap();
            assert!(last < run.first());
            last = run.last();
        }
        cluster.tell().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_lost_its_state_is_replaced_and_time_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), 3).await;
    let client = cluster.client().with_deadline(Duration::from_millis(600));
    let mut last = client.take(1).await.unwrap().last();
    let place = cluster.stop(1).await;
    std::fs::remove_file(place.0.join("timestamp.state")).unwrap();
    cluster.start_again(1, place).await;
    cluster.running[1].as_ref().unwrap().server.observe(&cluster.succession);
    last = last.max(client.take(1).await.unwrap().last());
    // It does not stand in for another one.
    let gone = cluster.stop(0).await;
    let text = client.take(1).await.unwrap_err().to_string();
    assert!(text.contains("has lost its state"), "{text}");
    cluster.start_again(0, gone).await;

    let instance = cluster.running[1].as_ref().unwrap().server.current_state().instance;
    let replaced = cluster.succession.replace(&name(1), &name(1), instance);
    assert_eq!(replaced, Replaced::Begun(2));
    cluster.tell().await;
    let between = client.take(1).await.unwrap_err();
    assert_eq!(between.class(), ErrorClass::Retry, "whoever has made way serves nobody");
    let server_states: Vec<_> =
        cluster.servers().map(|(_, server)| server.current_state()).collect();
    for server_state in server_states {
        cluster.succession.observe(server_state);
    }
    assert_eq!(cluster.succession.change, None);
    cluster.tell().await;
    // Now it counts, and the two others may each be missing.
    let client = cluster.client();
    for missing in [0, 2] {
        let place = cluster.stop(missing).await;
        let run = client.take(1).await.unwrap();
        assert!(run.first() > last);
        last = run.last();
        cluster.start_again(missing, place).await;
        while client.take(1).await.is_err() {}
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reservations_ascend_never_overlap_and_end_without_servers() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), 3).await;
    let mut old = cluster.reservation(1, None);
    let mut of_old = old.take(100).await.unwrap();
    let mut new = cluster.reservation(2, None);
    let mut of_new = new.take(1).await.unwrap();
    assert!(of_new.first() > of_old.last());
    // The last batch is larger than any range.
    for count in (1..50).chain([100_000]) {
        of_old.extend(old.take(count).await.unwrap());
        of_new.extend(new.take(count).await.unwrap());
    }
    let ascends = |all: &[Timestamp]| all.is_sorted_by(|one, next| one < next);
    assert!(ascends(&of_old) && ascends(&of_new));
    let mut all = [of_old, of_new].concat();
    all.sort_unstable();
    assert!(ascends(&all), "a timestamp was issued twice");
    assert_eq!(all.len(), 101 + 2 * (1225 + 100_000));

    cluster.stop(0).await;
    cluster.stop(1).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(matches!(new.take(1).await, Err(error) if error.is::<super::Unavailable>()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_from_an_older_release_steps_to_the_clock_and_older_shippers_can_follow() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), 3).await;
    let older = cluster.client().take(1).await.unwrap().last();
    let began = Time::now().micros().cast_unsigned();
    let mut reservation = cluster.reservation(1, Some(older));
    let stamped = loop {
        let stamped = reservation.take(1).await.unwrap()[0];
        assert!(older < stamped);
        if stamped.counter() >= began {
            break stamped;
        }
        assert!(Time::now().micros().cast_unsigned() < began + 30_000_000, "still at {stamped}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!(stamped.counter() <= Time::now().micros().cast_unsigned() + 1000, "{stamped}");
    assert_eq!(reservation.wrong_clocks(), []);
    drop(reservation);
    cluster.stop(0).await;
    assert!(cluster.client().take(1).await.unwrap().first() > stamped);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shipper_begins_above_its_log_even_if_the_servers_are_behind_it() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path(), 1).await;
    let adopted = Timestamp::new(1 << 51, 0x81);
    assert!(Some(cluster.reservation(2, adopted).take(1).await.unwrap()[0]) > adopted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_take_harms_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path(), 3).await;
    let client = cluster.client();
    let mut last = client.take(1).await.unwrap().last();
    for micros in 0..100 {
        let take = client.take(2);
        if let Ok(taken) = tokio::time::timeout(Duration::from_micros(micros * 5), take).await {
            last = taken.unwrap().last();
        }
    }
    assert!(last < client.take(1).await.unwrap().first());
}

#[tokio::test]
async fn nonsense_is_refused() {
    let (rosters, roster) = watch::channel(None);
    let client = TimestampClient::new(roster, None, &me(PeerRole::Member));
    let client = client.with_deadline(Duration::from_millis(100));
    assert!(matches!(client.take(0).await, Err(error) if error.code() == Code::DEFECT));
    assert!(matches!(client.take(u32::MAX).await, Err(error) if error.code() == Code::DEFECT));
    assert!(
        matches!(client.take(1).await, Err(error) if error.to_string().contains("has not yet sent the list"))
    );
    rosters.send_replace(Some(Roster { number: 1, servers: Vec::new() }));
    assert!(
        matches!(client.take(1).await, Err(error) if error.to_string().contains("has not yet sent the list")),
        "of nobody"
    );
}

/// A connection without the client's care.
struct Raw(Sender, Receiver);

impl Raw {
    async fn connect(cluster: &Cluster) -> Raw {
        let address = &cluster.running[0].as_ref().unwrap().address;
        let me = me(PeerRole::TimestampClient);
        let connected = connect(address, &me, PeerRole::Member, Duration::from_secs(5)).await;
        let (sender, mut receiver) = connected.unwrap().split();
        let welcome = receiver.next().await.unwrap().unwrap();
        let welcome = Welcome::decode(welcome.kind, &welcome.body).unwrap();
        assert_eq!((welcome.configuration, welcome.id), (1, Some(0)));
        Raw(sender, receiver)
    }

    async fn tick(&mut self, above: u64, count: u32) -> Result<u64, Refusal> {
        let tick = Tick { request: 7, above: Timestamp::new(above, 0), count };
        self.0.send(TICK, &[&tick.encode()]).await.unwrap();
        let answer = self.1.next().await.unwrap().unwrap();
        let answer = Answer::decode(answer.kind, &answer.body).unwrap();
        assert_eq!(answer.request, 7);
        answer.result.map(Timestamp::counter)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_no_client_sends_is_refused_or_ends_the_connection() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path(), 1).await;
    let mut raw = Raw::connect(&cluster).await;
    assert_eq!(raw.tick(0, 0).await, Err(Refusal::BadCount));
    assert_eq!(raw.tick(0, u32::MAX).await, Err(Refusal::BadCount));
    assert_eq!(raw.tick(Timestamp::MAX_COUNTER, 1).await, Err(Refusal::TooFar));
    assert!(raw.tick(0, 1).await.is_ok());
    for (kind, body) in [(9, &b""[..]), (TICK, b"short"), (TICK, &[0; 100])] {
        let Raw(mut sender, mut receiver) = Raw::connect(&cluster).await;
        sender.send(kind, &[body]).await.unwrap();
        assert!(!matches!(receiver.next().await, Ok(Some(_))));
    }
    assert!(cluster.client().take(1).await.is_ok());
}

/// A disk that takes nothing for a while: an error, never an old or an unsaved time.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_disk_there_is_no_time_and_with_it_again_there_is() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path(), 1).await;
    let mut raw = Raw::connect(&cluster).await;
    let first = raw.tick(0, 1).await.unwrap();
    let (home, away) = (folder.path().join("0"), folder.path().join("away"));
    std::fs::rename(&home, &away).unwrap();
    let far = first + (1 << 30);
    assert_eq!(raw.tick(far, 1).await, Err(Refusal::NotDurable));
    assert_eq!(raw.tick(0, 1).await.unwrap(), first + 1, "what is reserved already lasts");
    std::fs::rename(&away, &home).unwrap();
    let again = loop {
        if let Ok(counter) = raw.tick(far, 1).await {
            break counter;
        }
    };
    assert_eq!(again, far + 1);
}

/// Its own answers without a connection; the others may be asked for nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_process_asks_its_own_server_directly() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(folder.path(), 1).await;
    cluster.rosters.send_modify(|roster| {
        roster.as_mut().unwrap().servers[0].address = "127.0.0.1:1".to_owned();
    });
    let own = cluster.running[0].as_ref().map(|one| one.server.clone());
    let client = TimestampClient::new(cluster.rosters.subscribe(), own, &me(PeerRole::Member));
    let mut last = None;
    for count in [1, 1 << 16, 3, 1 << 16] {
        let run = client.take(count).await.unwrap();
        assert!(last < Some(run.first()));
        last = Some(run.last());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_serves_without_a_coordinator() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(folder.path(), 1).await;
    let client = cluster.client();
    let last = client.take(1).await.unwrap().last();
    let again = cluster.running[0].take().unwrap().restart().await;
    cluster.running[0] = Some(again);
    assert!(client.take(1).await.unwrap().first() > last);
}
