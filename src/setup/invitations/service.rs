//! The coordinator's side of `plimsoll join`.
//!
//! While no invitation is open, a connection is closed before anything is read from it. Otherwise a peer
//! costs one of a few places, a few seconds and one bounded message until it has shown an invitation.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::{Coordinator, Status, Voting};
use plimsoll_node::config::{
    Config, ConfigFile, CoordinatorConfig, JoinConfig, Secret, ServerConfig, check_address,
};
use plimsoll_node::explain::MysqlOnly;
use plimsoll_replication::report::MemberRole;
use serde::de::IgnoredAny;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::channel::{self, Offer, Reply, Request, Secrets};
use super::store::{InvitationStore, Joiner, Record};
use super::tls;
use crate::client::api::Api;
use crate::client::discovery::{Discovery, of_member};
use crate::cluster::{causes, reachable};
use crate::explain::{Code, Coded};
use crate::http::Credentials;
use crate::renewal::Renewals;
use crate::server::{Flavor, Session, Variables, binlog_readers};
use crate::setup::external::replica_login;
use crate::setup::host::coordinator_table::shared_keys;
use crate::setup::host::inherited::ClusterSettings;
use crate::setup::mysql::plan::SourceSettings;
use crate::setup::postgres_replica::database::{ClusterFacts, missing_settings};
use crate::setup::postgres_source::primary::Primary;
use crate::setup::postgres_source::standby::NOT_MYSQL;
use crate::setup::{invitation_refused, sha256};
use crate::terminal::failure::coded;
use crate::wire::{self, Identity, PeerRole};

/// How long a member that is to be replaced must not answer.
const SILENT_FOR: Duration = Duration::from_secs(1);
/// Connections at a time. More wait in the kernel's queue.
const CONNECTIONS: usize = 16;
/// For the handshake with the request, for the reply, and for the source's server.
const TIMEOUT: Duration = Duration::from_secs(5);
/// After a failed `accept`, as with too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A coordinator, with this service if `coordinator.join` is set.
pub(crate) struct JoinableCoordinator {
    pub coordinator: Coordinator,
    joins: Option<JoinService>,
}

impl JoinableCoordinator {
    pub async fn bind(config: CoordinatorConfig) -> anyhow::Result<JoinableCoordinator> {
        let joins = config.join.clone().map(JoinService::new);
        Ok(JoinableCoordinator { coordinator: Coordinator::bind(config).await?, joins })
    }

    pub async fn run(self, renewals: Renewals, stop: CancellationToken) -> anyhow::Result<()> {
        let serving = stop.child_token();
        let _closes_the_port = serving.clone().drop_guard();
        if let Some(joins) = self.joins {
            joins.start(serving).await?;
        }
        self.coordinator.run(renewals, stop).await
    }
}

struct JoinService {
    listen: String,
    store: InvitationStore,
    /// Read for each request, so that a new host gets the secrets of that moment.
    config: PathBuf,
}

impl JoinService {
    fn new(join: JoinConfig) -> JoinService {
        JoinService {
            listen: join.listen,
            store: InvitationStore::new(&join.data_dir),
            config: join.file,
        }
    }

    /// Binds the port, and serves in the background until `stop`.
    async fn start(self, stop: CancellationToken) -> anyhow::Result<()> {
        let listener = TcpListener::bind(&self.listen).await;
        let unusable = |source| wire::Error::Bind { address: self.listen.clone(), source };
        let listener = listener.map_err(unusable).context("coordinator.join")?;
        tokio::spawn(stop.run_until_cancelled_owned(Arc::new(self).accept(listener)));
        Ok(())
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let places = Arc::new(Semaphore::new(CONNECTIONS));
        while let Ok(place) = places.clone().acquire_owned().await {
            let Ok((stream, peer)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let service = self.clone();
            tokio::spawn(async move {
                if let Err(error) = Box::pin(service.serve(stream)).await {
                    debug!(%peer, error = causes(error.as_ref()), "a join connection failed");
                }
                drop(place);
            });
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> anyhow::Result<()> {
        let (peer, store) = (stream.peer_addr()?, self.store.clone());
        let certificate = spawn_blocking(move || (store.count() > 0).then(|| store.certificate()));
        let acceptor = tls::acceptor(&certificate.await?.context("no invitation is open")??)?;
        let arrival = async {
            let mut stream = acceptor.accept(stream).await?;
            channel::receive::<Request>(&mut stream, channel::REQUEST_BYTES_MAX)
                .await
                .map(|request| (stream, request))
        };
        let (mut stream, request) = timeout(TIMEOUT, arrival).await??;
        let (member, commit) = (request.name.clone(), request.commit);
        let reply = spawn_blocking(move || self.answer(&request)).await?;
        let reply: Reply = reply.map_err(|error| coded(&error, Code::INVITATION));
        match &reply {
            Ok(_) if commit => info!(%peer, %member, "a host has joined with an invitation"),
            Ok(_) => {}
            Err(why) => info!(%peer, %member, reason = why.text, "a join was refused"),
        }
        Ok(timeout(TIMEOUT, channel::send(&mut stream, &reply)).await??)
    }

    fn answer(&self, request: &Request) -> anyhow::Result<Offer> {
        let joiner = Joiner {
            name: request.name.clone(),
            key_hash: hex::encode(sha256(request.key.as_bytes())),
        };
        admit(self.store.find(&request.secret), &joiner, request)?;
        // Again under the lock, which decides between two hosts with one invitation.
        let _lock = self.store.lock()?;
        let record = admit(self.store.find(&request.secret), &joiner, request)?;
        check_address(&request.listen)?;
        let config = Config::load(&self.config)?;
        let server = check_joinable(&config, request.witness)?;
        let credentials = Credentials::of(&self.config);
        let api =
            Api::with(Discovery::with_file(&credentials, ConfigFile::read(&self.config)?)?, None)?;
        let status = api.status()?;
        let used = Record { used_by: Some(joiner), ..record };
        if request.router {
            anyhow::ensure!(!status.log_format.is_postgres(), MysqlOnly::Router.refusal());
            let text = "a router cannot send clients to an external source; use tokens from the agents' /v1/token";
            anyhow::ensure!(!status.external, Coded::new(Code::EXTERNAL_SOURCE, text));
            let offer = self.offer_for_router(&config, &status, request.commit)?;
            if request.commit {
                self.store.save(&request.secret, &used)?;
            }
            return Ok(offer);
        }
        check_engine(&status, request)?;
        let replaces = check_unique(&status, request)?;
        if replaces {
            check_silent(&config, &status, request)?;
        }
        let login =
            server.map(|own| if own.external { replica_login(&config) } else { Ok(own.clone()) });
        let login = login.transpose()?;
        let mut offer = Offer {
            cluster: config.cluster.name.clone(),
            coordinators: coordinators(&config, &self.listen),
            coordinator_keys: shared_keys(&config)?,
            server: None,
            postgres: request.postgres.then(|| facts_for_postgres(&config, &status)).transpose()?,
            primary: None,
            replaces,
            router: false,
            settings: ClusterSettings::of(&config, login.as_ref())?,
            secrets: None,
        };
        let postgres_server = config.agent.as_ref().and_then(|agent| agent.postgres_server());
        if let Some(local) = postgres_server.filter(|_| server.is_some()) {
            let login = source_login(&config, &local.connection, &status)?;
            let read = Primary::read(&login, &local.database, &status);
            offer.primary = Some(Handle::current().block_on(Box::pin(read))?);
        } else if let Some((server, login)) = server.zip(login.as_ref()) {
            let mut settings = ask_source(&config, server, &status, SourceSettings::of)?;
            settings.replica_binlog = needs_replica_binlog(&config);
            settings.binlog_port =
                config.agent.as_ref().is_some_and(|agent| agent.binlog.is_some());
            settings.router = config.router.is_some();
            offer.server = Some((login.user.clone(), settings));
        }
        if request.commit {
            let Request { name, listen, witness, domain, .. } = request;
            let domain =
                domain.as_ref().map(|domain| format!("&domain={domain}")).unwrap_or_default();
            let path = format!("/v1/members/{name}/add?listen={listen}&witness={witness}{domain}");
            api.post_json::<IgnoredAny>(&path)?;
            self.store.save(&request.secret, &used)?;
            offer.secrets = Some(secrets(&config, login.as_ref()));
        }
        Ok(offer)
    }

    /// A router keeps no state, so its file must list every coordinator.
    fn offer_for_router(
        &self,
        config: &Config,
        status: &Status,
        commit: bool,
    ) -> anyhow::Result<Offer> {
        let mut all: Vec<String> =
            status.coordinators.iter().map(|one| one.listen.clone()).collect();
        if all.is_empty() {
            all = coordinators(config, &self.listen);
        }
        let server = config.agent.as_ref().and_then(|agent| agent.server_connection());
        let secrets = || Secrets { archive_credentials: String::new(), ..secrets(config, None) };
        Ok(Offer {
            cluster: config.cluster.name.clone(),
            coordinators: all,
            coordinator_keys: None,
            server: None,
            postgres: None,
            primary: None,
            replaces: false,
            router: true,
            settings: ClusterSettings::of(config, server)?.without_archive(),
            secrets: commit.then(secrets),
        })
    }
}

fn admit(record: Option<Record>, joiner: &Joiner, request: &Request) -> Result<Record, Coded> {
    // A PostgreSQL replica or a router gets no more than a witness, so either kind of invitation covers it.
    let takes_any = request.witness && (request.postgres || request.router);
    let again = "run `plimsoll invite` on a host with a coordinator for a new one";
    let why = match &record {
        None => format!("the invitation is unknown or has expired; {again}"),
        Some(Record { used_by: Some(first), .. }) if first != joiner => {
            format!("the invitation was already used by {}; {again}", first.name)
        }
        Some(record) if record.witness != request.witness && !takes_any => {
            let flag = if record.witness { "--witness" } else { "--server" };
            format!("the invitation is for `plimsoll join {flag}`; use that, or {again}")
        }
        Some(record) => return Ok(record.clone()),
    };
    Err(invitation_refused(why))
}

/// Whether `join` can give a new host all that it needs. Returns the agents' login, unless for a `witness`.
pub(crate) fn check_joinable(
    config: &Config,
    witness: bool,
) -> Result<Option<&ServerConfig>, Coded> {
    let server = config.agent.as_ref().and_then(|agent| agent.server_connection());
    let server = server.filter(|_| !witness);
    let why = if config.http.as_ref().is_none_or(|http| http.tokens.is_empty()) {
        "this cluster has no HTTP token"
    } else if !witness && server.is_none() {
        "the coordinator's configuration has no [agent.server] or [agent.postgres_server], so it lacks the agents' password"
    } else {
        return Ok(server);
    };
    Err(invitation_refused(format!("{why}; add the member by hand (docs/start/manual-setup.md)")))
}

/// A name or address may be taken only by the same member: one whose agent never ran, or one that is lost.
/// Returns whether the host replaces a lost one.
fn check_unique(status: &Status, request: &Request) -> Result<bool, Coded> {
    let mut replaces = false;
    for member in &status.members {
        let same = (member.name == request.name.as_str(), member.listen == request.listen);
        let never_ran = member.standing == Voting::Excluded && member.http.is_none();
        let same_kind = (member.role == MemberRole::Witness) == request.witness;
        let is_lost = same_kind && !member.live && member.name != status.source;
        let why = match same {
            (false, false) => continue,
            (true, true) if never_ran && same_kind => continue,
            // At another address, the old host might return beside the new one.
            (true, here) if is_lost && (here || request.replace) => {
                replaces = true;
                continue;
            }
            (true, false) if is_lost => {
                return Err(invitation_refused(format!(
                    "{} is already a member, at {}, and is down. If that host is lost for good, pass \
                     --replace; otherwise pass another --name",
                    member.name, member.listen
                )));
            }
            (true, _) => format!("{} is already a member; pass another --name", member.name),
            (false, true) => {
                format!(
                    "the member {} already uses {}; pass --agent-port",
                    member.name, member.listen
                )
            }
        };
        let remove = format!("or first run `plimsoll member remove {}`", member.name);
        return Err(invitation_refused(format!("{why}, {remove}")));
    }
    Ok(replaces)
}

/// A running member is not `live` either, until it has found a newly elected coordinator.
fn check_silent(config: &Config, status: &Status, request: &Request) -> anyhow::Result<()> {
    let identity = Identity::new(&config.cluster, PeerRole::Client, "join")?;
    for member in status.members.iter().filter(|member| member.name == request.name.as_str()) {
        let asked = wire::connect(&member.listen, &identity, PeerRole::Member, SILENT_FOR);
        if Handle::current().block_on(asked).is_ok() {
            let text =
                format!("{} still runs at {}; pass another --name", member.name, member.listen);
            return Err(invitation_refused(text).into());
        }
    }
    Ok(())
}

/// The coordinators' addresses for another host. `join` is this one's, and never a wildcard.
fn coordinators(config: &Config, join: &str) -> Vec<String> {
    match (&config.agent, &config.coordinator) {
        (Some(agent), _) if agent.coordinators.len() > 1 => agent.coordinators.clone(),
        (_, own) => own.iter().map(|own| of_member(&own.listen, join)).collect(),
    }
}

fn facts_for_postgres(config: &Config, status: &Status) -> anyhow::Result<ClusterFacts> {
    let local = config.agent.as_ref().and_then(|agent| agent.server());
    let missing = local.map(|local| {
        ask_source(config, &local.connection, status, |flavor, _, all| {
            missing_settings(flavor, all, status.external)
        })
    });
    let missing_settings = missing.transpose()?.unwrap_or_default();
    Ok(ClusterFacts { id: status.cluster.clone(), source: status.source.clone(), missing_settings })
}

/// The agents' login at the source's server. `local` is that at this host's.
fn source_login(
    config: &Config,
    local: &ServerConfig,
    status: &Status,
) -> Result<ServerConfig, Coded> {
    let is_local = config.agent.as_ref().is_some_and(|agent| agent.name.as_str() == status.source);
    let source = status.members.iter().find(|member| member.name == status.source);
    Ok(match source.and_then(|source| Some((source.server.as_ref()?, &source.listen))) {
        _ if is_local => local.clone(),
        Some((at, listen)) => ServerConfig {
            host: reachable(&at.host, listen).to_owned(),
            port: at.port,
            fallback_port: None,
            ..local.clone()
        },
        None if status.external => {
            let text = format!(
                "the source is external: run `plimsoll invite` on the host of {}",
                status.source
            );
            return Err(invitation_refused(text));
        }
        None => return Err(invitation_refused("the source's agent is not running: start it")),
    })
}

/// Gives the source's flavor, version and global variables to `read`. It blocks.
fn ask_source<T>(
    config: &Config,
    local: &ServerConfig,
    status: &Status,
    read: impl FnOnce(Flavor, &str, &Variables) -> T,
) -> anyhow::Result<T> {
    let login = source_login(config, local, status)?;
    let ask = async {
        let mut session = Session::open(&login, TIMEOUT).await?;
        let variables = Variables::global(&mut session).await?;
        let settings = read(session.flavor(), session.version(), &variables);
        session.close().await;
        anyhow::Ok(settings)
    };
    Handle::current()
        .block_on(Box::pin(ask))
        .with_context(|| format!("the coordinator cannot read the settings of {}", status.source))
}

/// Whether this host's server keeps a binlog as a replica, or has binlog readers. The agents' account may not list those
/// of another host. It blocks.
fn needs_replica_binlog(config: &Config) -> bool {
    let Some(own) = config
        .agent
        .as_ref()
        .and_then(|agent| agent.server())
        .filter(|own| !own.connection.external)
    else {
        return false;
    };
    let readers = async {
        let mut session = Session::open(&own.connection, TIMEOUT).await?;
        let readers = binlog_readers::list(&mut session, &own.connection).await;
        session.close().await;
        readers
    };
    own.replica_binlog
        || Handle::current().block_on(Box::pin(readers)).is_ok_and(|all| !all.is_empty())
}

fn secrets(config: &Config, server: Option<&ServerConfig>) -> Secrets {
    let http = config.http.clone().unwrap_or_default();
    let archive = config.agent.iter().flat_map(|agent| &agent.archive);
    let credentials = archive.flat_map(|archive| &archive.options);
    let credentials: Vec<String> =
        credentials.map(|(name, value)| format!("{name}={}", value.reveal())).collect();
    Secrets {
        cluster: lines(&config.cluster.secrets),
        http: lines(&http.tokens),
        password: server.map(|server| server.password.reveal().to_owned()),
        read_token: lines(&http.read_tokens),
        archive_credentials: credentials.join("\n"),
    }
}

fn lines(secrets: &[Secret]) -> String {
    secrets.iter().map(Secret::reveal).collect::<Vec<_>>().join("\n")
}

/// Refuses a server that cannot follow the source.
fn check_engine(status: &Status, request: &Request) -> Result<(), Coded> {
    let is_of_mysql = request.postgres || !request.witness && !request.standby;
    match status.log_format.is_postgres() && is_of_mysql {
        true => Err(Coded::new(Code::NOT_FOR_POSTGRES, NOT_MYSQL)),
        false => Ok(()),
    }
}
