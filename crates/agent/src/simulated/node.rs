//! The agent's composition root without MySQL: the same parts, joined in the same way.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::tail::StartAt;
use plimsoll_node::config::AgentConfig;
use plimsoll_node::metrics::Exporter;
use plimsoll_node::renewal::Doors;
use plimsoll_node::wire::{Identity, PeerRole};
use plimsoll_replication::log::{LogHandle, LogService};
use plimsoll_replication::report::{Commits, MemberRole};
use plimsoll_replication::timestamp::{self, TimestampClient};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use turmoil::net::TcpListener;
use wal::{BinlogPosition, Body, Disk, EpochStart, Lsn, Record};

use super::events::{self, number};
use super::server::{CLIENTS, Server};
use crate::coordinator::link;
use crate::coordinator::report::tell_coordinator;
use crate::coordinator::timestamp_roster::{self, Timekeeping};
use crate::error::Error;
use crate::mysql::capture::reader::{From, Reader, replica_uuid};
use crate::mysql::capture::resume::{Resume, resume};
use crate::mysql::health::port_check;
use crate::parts::Parts;
use crate::peers::listener;
use crate::roles::wait_for;
use crate::source::acknowledge::{FromStamper, reaches};
use crate::source::drain::begun;
use crate::source::enable_writes::Reached;
use crate::source::epoch::run::{self, Begun};
use crate::source::epoch::simulation::{SimulatedServer, Task};
use crate::source::{self, SourceParts};
use crate::storage::open::open_or_make;

const PAUSE: Duration = Duration::from_millis(50);

/// A machine with a member on it.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct Host {
    pub config: Arc<AgentConfig>,
    pub disk: Disk,
    /// `None`: a witness.
    pub server: Option<Server>,
}

/// Runs the member until it cannot go on, or its machine dies.
#[doc(hidden)]
pub async fn run(host: Host) -> anyhow::Result<()> {
    let Host { config, disk, server } = host;
    let (stop, tasks, runtime) = (CancellationToken::new(), TaskTracker::new(), Handle::current());
    let identity = Identity::new(&config.cluster, PeerRole::Member, config.name.as_str())?;
    if let (Some(server), Some(known)) = (&server, &config.server) {
        let listener = TcpListener::bind(("0.0.0.0", known.connection.port)).await?;
        tasks.spawn(server.clone().serve(listener));
        let listener = TcpListener::bind(("0.0.0.0", CLIENTS)).await?;
        tasks.spawn(server.clone().serve_clients(listener));
        // An agent that starts beside a running server has missed some of its life.
        server.outlive_agent();
        tasks.spawn(server.clone().watch_commits());
    }
    let listener = listener::bind(&config.listen, identity.clone()).await?;
    let (link, view) = link::link(&config, &identity, &disk, &tasks, &stop);
    let log = open_or_make(&disk, &config, view.clone()).await?;
    let (time, keeping_time) =
        timestamp::Server::new(&disk, &config.data_dir, &runtime, stop.clone())?;
    let (log, mut service) = LogService::new(&config.log_dir(), log, &runtime)?;
    let logging = tokio::spawn(async move { service.run().await });
    link::announce(&config, &log, &link, time.standing());
    let (rosters, roster) = watch::channel(None);
    tasks.spawn(timestamp_roster::follow(
        time.clone(),
        link.clone(),
        view.clone(),
        rosters,
        stop.clone(),
    ));
    let timekeeping = Timekeeping { server: time, rosters: roster };
    let doors = Doors { identity: identity.clone(), http: None };
    let parts = Parts::new(
        config,
        (identity, doors, Exporter::apart()),
        (log, None),
        (link, view),
        timekeeping,
        &stop,
    );
    tasks.spawn(listener::serve(listener, parts.peers(), stop.clone()));
    tasks.spawn(tell_coordinator(parts.coordinator(), stop.clone()));
    if server.is_some() {
        tasks.spawn(super::probe::run(parts.clone()));
    }
    tasks.spawn(port_check::reach(parts.health(), stop.clone()));
    tokio::select! {
        ended = keeping_time => ended?,
        ended = logging => ended??,
        ended = play(parts, server, stop) => ended?,
    }
    Ok(())
}

/// As the agent's `play_role`.
async fn play(parts: Parts, server: Option<Server>, stop: CancellationToken) -> Result<(), Error> {
    let Some(server) = server else {
        parts.shared.phase(MemberRole::Witness, "keeping the log");
        stop.cancelled().await;
        return Ok(());
    };
    let mut view = parts.view.clone();
    loop {
        let source = view.borrow_and_update().as_ref().map(|view| view.source.clone());
        let term = stop.child_token();
        let (of, at, until) = (parts.clone(), server.clone(), term.clone());
        let playing = match &source {
            None => tokio::spawn(wait_for(until)),
            Some(source) if *source == parts.config.name => {
                tokio::spawn(reigns(of.source(), at, until))
            }
            Some(_) => tokio::spawn(follow(of, at, until)),
        };
        while view.borrow().as_ref().map(|view| view.source.clone()) == source {
            view.changed().await.map_err(|_| Error::RoleTask)?;
        }
        term.cancel();
        playing.await.unwrap_or(Err(Error::RoleTask))?;
        parts.role_over();
    }
}

/// One reign after another.
async fn reigns(parts: SourceParts, server: Server, stop: CancellationToken) -> Result<(), Error> {
    let Timekeeping { server: own, rosters } = parts.timekeeping.clone();
    let timestamps = TimestampClient::new(rosters, Some(own), &parts.identity);
    let timestamps = timestamps.with_deadline(Duration::from_secs(1));
    loop {
        let ended = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            ended = one(&parts, &server, &timestamps, &stop) => ended,
        };
        let Err(error) = ended else { return Ok(()) };
        tracing::info!(%error, "the reign is over");
        parts.shared.reign_over();
        sleep(PAUSE).await;
    }
}

async fn one(
    parts: &SourceParts,
    server: &Server,
    timestamps: &TimestampClient,
    stop: &CancellationToken,
) -> Result<(), Error> {
    // Semi-sync that is off goes unreported, so that failovers leave tails for rejoin to judge.
    parts.shared.change(|state| state.commits = Some(Commits::Protected));
    let grant = parts.link.grant(parts.log.incarnation()).await?;
    let standing = source::role::adopt(parts, &grant).await?;
    let last = source::role::last_transaction(parts, standing.context.as_ref())?;
    let context = standing.context.as_ref();
    let ascends = context.is_some_and(|context| *context.server_uuid != *server.uuid)
        || context.is_some() && server.reign().is_none();
    let resume = match ascends {
        true => Resume::At(server.end()),
        false => resume(context, last.as_ref(), &server.uuid)?,
    };
    let at = |position: &BinlogPosition| StartAt::Position(position.clone());
    let (position, from) = match &resume {
        Resume::First => {
            (Server::beginning(), From { start: at(&Server::beginning()), known: None })
        }
        Resume::At(end) => (end.clone(), From { start: at(end), known: None }),
        Resume::Behind { from, known, end } => {
            (end.clone(), From { start: at(from), known: known.clone() })
        }
    };
    let known = parts.config.server.clone().ok_or(Error::RoleTask)?;
    let reader = Reader::new(known, server.uuid.to_string(), replica_uuid(&parts.log));
    let start = EpochStart {
        member: parts.config.name.to_string(),
        server_uuid: server.uuid.to_string(),
        server_version: "9.7.4".to_owned(),
        position,
        last_gtid: context.and_then(|context| context.last_gtid.clone()),
        end_crc: context.filter(|_| !ascends).and_then(|context| context.end_crc),
        format_description: events::format_description(),
    };
    let begun = Begun {
        grant,
        standing,
        start,
        reader,
        from,
        ascends,
        simulated: Some(Arc::new(server.clone())),
    };
    run::run(parts, timestamps, begun, (None, None), stop).await.1
}

impl SimulatedServer for Server {
    fn open_when_committed(
        &self,
        parts: SourceParts,
        epoch: u32,
        mut reached: watch::Receiver<Reached>,
        counter: mpsc::Sender<FromStamper>,
    ) -> Task<()> {
        let server = self.clone();
        Box::pin(async move {
            let end = server.end();
            let there = |reached: &Reached| reached.as_ref().is_some_and(|(at, _)| *at >= end);
            let found = reached.wait_for(there).await.map_err(|_| Error::RoleTask)?.clone();
            let last = found.map_or(Lsn::FIRST, |(_, last)| last);
            reaches(&counter, FromStamper::WhenCommitted, last).await?;
            server.open(epoch);
            parts.shared.change(|state| state.serving = true);
            parts.shared.phase(MemberRole::Source, "shipping");
            Ok(())
        })
    }

    fn drain(
        &self,
        parts: SourceParts,
        start: Lsn,
        committed: oneshot::Receiver<()>,
    ) -> Task<BinlogPosition> {
        let server = self.clone();
        Box::pin(async move {
            begun(&parts, start, committed).await?;
            let mut applied = Applied::default();
            applied.read(&parts.log, start)?;
            server.apply(&applied.numbers);
            Ok(server.end())
        })
    }
}

/// What a log has, as far as it was read.
#[derive(Default)]
struct Applied {
    last: Option<Record>,
    numbers: Vec<u64>,
    /// Of the last EpochStart.
    epoch: u32,
}

impl Applied {
    fn read(&mut self, log: &LogHandle, up_to: Lsn) -> Result<(), Error> {
        let next = Lsn::after(self.last.as_ref().map(|record| record.lsn));
        if next > up_to {
            return Ok(());
        }
        let read = |error| Error::from(plimsoll_replication::ship::Error::Read(error));
        let mut cursor = log.reader().cursor(next).map_err(read)?;
        while let Some(frame) = cursor.next_frame(up_to).map_err(read)? {
            for record in frame.records().map_err(read)? {
                if record.lsn < next || record.lsn > up_to {
                    continue;
                }
                self.numbers.extend(number(&record));
                if matches!(record.body, Body::EpochStart(_)) {
                    self.epoch = frame.header().epoch.get();
                }
                self.last = Some(record);
            }
        }
        Ok(())
    }
}

/// Applies what is visible. A former source follows once a later epoch has said what of its own counts; one
/// that still takes writes is fenced first.
async fn follow(parts: Parts, server: Server, stop: CancellationToken) -> Result<(), Error> {
    if server.is_open() {
        server.fence();
    }
    let (mut visible, mut applied) = (parts.log.visible(), Applied::default());
    loop {
        let now = *visible.borrow_and_update();
        if let Some(now) = now {
            applied.read(&parts.log, now)?;
            let decided = server.reign().is_none_or(|reign| applied.epoch > reign);
            parts.shared.change(|state| state.former = !decided);
            if let Some(last) = applied.last.as_ref().filter(|_| decided) {
                server.apply(&applied.numbers);
                parts.applied.set(Some((last.lsn, last.timestamp)));
                parts.shared.phase(MemberRole::Replica, "following");
                parts.shared.change(|state| state.serving = true);
            }
        }
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            changed = visible.changed() => changed.map_err(|_| plimsoll_replication::log::Error::Stopped)?,
        }
    }
}
