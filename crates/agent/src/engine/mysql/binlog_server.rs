//! Runs the member's binlog server on a thread of its own, and answers its questions about the member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use plimsoll_binlog_server::{BinlogServer, LogEnd, Member, ReplicaStatus, Role};
use plimsoll_node::cluster::{ConsumerName, MemberName, causes};
use plimsoll_node::config::{BinlogConfig, ServerConfig};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_node::freshness::message::BinlogPort;
use plimsoll_node::poll;
use plimsoll_node::token::Token;
use plimsoll_replication::archive::Archive;
use plimsoll_replication::report::{self, ConsumerAsk, MemberRole};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wal::{BinlogPosition, Lsn};

use super::parts::MysqlParts;
use super::snapshot::position::logged;
use crate::engine::thread::on_own_thread;
use crate::inquiry::{Inquiry, Peer, ask_once};
use crate::state::Topic;
use crate::storage::archived::Archived;

/// A taken port or an unusable certificate must not stop the agent, whose source may be waiting for it.
const OPEN_AGAIN: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_millis(200);
const SOURCE_ANSWERS: Duration = Duration::from_secs(2);

/// Each lookup logs in at every replica. Those of many readers at once would all time out, and again at each retry.
static POSITION_LOOKUPS: Semaphore = Semaphore::const_new(2);

/// Does nothing without `[agent.binlog]`.
pub(super) fn start(parts: &MysqlParts, stop: &CancellationToken) {
    let (Some(config), Some(own)) = (parts.config.binlog.clone(), parts.config.server()) else {
        return;
    };
    let serving = serve(parts.clone(), config, own.connection.clone(), Handle::current());
    let serving = stop.clone().run_until_cancelled_owned(Box::pin(serving));
    on_own_thread(async move {
        serving.await;
        Ok(())
    });
}

async fn open(
    parts: &MysqlParts,
    configs: (&BinlogConfig, &ServerConfig),
) -> Result<(Arc<BinlogServer>, TcpListener, SocketAddr), String> {
    let (listen, folder) = (&configs.0.listen, parts.config.data_dir.join("binlog-downloads"));
    let server = BinlogServer::new(configs, parts.log.clone(), Box::new(parts.clone()), &folder)
        .map_err(|error| format!("cannot use agent.binlog.tls: {error:#}"))?;
    let bound = TcpListener::bind(listen).await;
    let bound = bound.and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (address, listener) = bound
        .map_err(|error| format!("cannot listen on {listen} (agent.binlog.listen): {error}"))?;
    Ok((server, listener, address))
}

/// The periodic work runs on `checks`, which wakes for other checks anyway.
async fn serve(parts: MysqlParts, config: BinlogConfig, own: ServerConfig, checks: Handle) {
    let listen = &config.listen;
    let (server, listener, address) = loop {
        match open(&parts, (&config, &own)).await {
            Ok(opened) => break opened,
            Err(text) => {
                let alarm = Coded::new(Code::BINLOG_SERVER, text);
                parts.shared.alarm(Topic::BinlogServer, Some(alarm));
                sleep(OPEN_AGAIN).await;
            }
        }
    };
    parts.shared.alarm(Topic::BinlogServer, None);
    tracing::info!(listen, "serving the binlog");
    let port = BinlogPort {
        host: address.ip().to_string(),
        port: address.port(),
        certificate: server.certificate(),
    };
    parts.shared.change(|state| state.binlog_port = Some(port));
    parts.rejoin.binlog_server.get_or_init(|| Arc::downgrade(&server));
    tokio::spawn(server.clone().serve(listener));
    let announcing = checks.spawn(Box::pin(announce_readers(parts.clone(), server.clone())));
    let reporting = checks.spawn(report_readers(parts, server, config.listen));
    let _tasks = [announcing, reporting].map(AbortOnDropHandle::new);
    std::future::pending().await
}

async fn report_readers(parts: MysqlParts, server: Arc<BinlogServer>, listen: String) {
    loop {
        let now = report::BinlogServer { listen: listen.clone(), readers: server.readers() };
        parts.link.update(|report| report.binlog = Some(now));
        parts.shared.file_in_use.send_replace(server.oldest_file_in_use());
        poll::pause(REPORT_EVERY).await;
    }
}

/// Without this, the source would hold each commit point back for up to 5 ms.
async fn announce_readers(parts: MysqlParts, server: Arc<BinlogServer>) {
    let mut connected: Option<(MemberName, Peer)> = None;
    loop {
        poll::pause(REPORT_EVERY).await;
        let source = parts.view.borrow().as_ref().map(|view| view.source.clone());
        let source = source.filter(|_| !server.readers().is_empty());
        connected = connected.filter(|(name, _)| Some(name) == source.as_ref());
        match (source, &mut connected) {
            (None, _) => {}
            (Some(source), _) if source == parts.config.name => drop(parts.shared.readers.enter()),
            (Some(_), Some((_, peer))) => {
                if peer.ask::<()>(Inquiry::HasReaders).await.is_err() {
                    connected = None;
                    sleep(SOURCE_ANSWERS).await;
                }
            }
            (Some(source), None) => {
                let peer = Peer::connect(&parts.view, &parts.identity, &source).await;
                connected = peer.ok().map(|peer| (source, peer));
            }
        }
    }
}

/// At a source whose epoch is running: its last committed and its last written record.
pub(crate) async fn log_end(parts: &MysqlParts) -> Option<(Lsn, Lsn)> {
    // In observe mode, the server is ahead of the log.
    parts.shared.ack_state().released?;
    timeout(SOURCE_ANSWERS, parts.catch_up.wait()).await.ok()?;
    let committed = parts.shared.ack_state().released?.lsn;
    Some((committed, parts.log.reader().written()?.lsn.max(committed)))
}

#[async_trait]
impl Member for MysqlParts {
    fn role(&self) -> Result<Role, String> {
        let state = self.shared.now();
        match state.role {
            MemberRole::Source if state.serves_reads() => Ok(Role::Source),
            MemberRole::Replica if state.serves_reads() => Ok(Role::Replica),
            _ => {
                let why = state.in_doubt().map_or(state.phase.as_str(), |finding| &finding.text);
                Err(format!("{} cannot give a binlog position now: {why}", state.name))
            }
        }
    }

    fn applied(&self) -> Option<Lsn> {
        self.applied.now().map(|(lsn, _)| lsn)
    }

    async fn logged(&self) -> Result<Lsn, String> {
        logged(&self.snapshot()).await.map_err(|error| causes(&error))
    }

    async fn source_log(&self) -> Option<LogEnd> {
        let source = self.view.borrow().as_ref()?.source.clone();
        let (committed, written) = match source == self.config.name {
            true => log_end(self).await?,
            false => {
                ask_once::<Option<_>>(&self.view, &self.identity, &source, Inquiry::LogEnd)
                    .await??
            }
        };
        Some(LogEnd { committed, written })
    }

    async fn replica_has(&self, position: &BinlogPosition) -> Option<bool> {
        let _turn = POSITION_LOOKUPS.acquire().await.ok()?;
        let controls = self.link.controls();
        let source = controls.source?;
        let mut none_has = Some(false);
        for name in controls.servers.keys().filter(|name| **name != source) {
            let inquiry =
                Inquiry::HasPosition { file: position.file.to_string(), offset: position.offset };
            match ask_once::<Option<bool>>(&self.view, &self.identity, name, inquiry).await {
                Some(Some(true)) => return Some(true),
                Some(_) => {}
                None => none_has = None,
            }
        }
        none_has
    }

    fn replica_status(&self) -> Option<ReplicaStatus> {
        let state = self.shared.now();
        let controls = self.link.controls();
        let source = controls.source.and_then(|source| controls.servers.get(&source).cloned());
        (state.role == MemberRole::Replica).then(|| ReplicaStatus {
            source: source.unwrap_or_default(),
            is_receiving: self.committed.is_advancing(),
            is_applying: state.serving,
            error: state.alarms.get(&Topic::Applier).map(Coded::to_string).unwrap_or_default(),
            lag: self.committed.lag(&self.applied),
        })
    }

    fn silence(&self) -> Duration {
        self.committed.silence()
    }

    fn age_after(&self, lsn: Option<Lsn>) -> Duration {
        self.committed.age_after(lsn)
    }

    fn archive(&self) -> Option<Archive> {
        self.archived.as_ref().and_then(Archived::proven)
    }

    async fn acknowledge(&self, consumer: &ConsumerName, lsn: Lsn, token: Token) {
        let exists = self
            .view
            .borrow()
            .iter()
            .flat_map(|view| &view.consumers)
            .any(|one| one.name == *consumer);
        let ask =
            ConsumerAsk::Acknowledge { name: consumer.clone(), lsn, token: token.to_string() };
        if exists && let Err(error) = self.link.consumer(ask).await {
            tracing::info!(%consumer, error = causes(&error), "cannot store a binlog reader's offset yet");
        }
    }
}
