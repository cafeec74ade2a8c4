//! A program that uses the released configuration structs gets every key of the file, and its own edits.

use std::net::TcpListener;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use plimsoll::config::{
    AgentConfig, ClusterConfig, Config, HttpAccess, Keep, Secret, ServerConfig, TlsMode,
};
use plimsoll::renewal::Renewals;
use plimsoll::server::Session;
use plimsoll::{agent, coordinator, router};
use plimsoll_node::config::{Backend, DefaultLevel, TypeOverride};
use serde_json::Value;
use tokio::net::{TcpStream, UnixListener};
use tokio_util::sync::CancellationToken;

use super::fixture::{FOURTH, Fixture, SECOND, THIRD, includes, released};
use crate::roles::process::{Roles, SOON};
use crate::support::ports::{free_address, free_port};
use crate::support::{Context, Playground, Result, bail, ensure, http, operator, sql, wait};

const NEW: &str = "a-secret-from-a-vault";

fn load(name: &str) -> Result<Config> {
    Ok(Config::load(&released(SECOND, "config").join(name))?)
}

/// Runs `check` while `role` runs.
async fn beside(
    role: impl AsyncFnOnce(Renewals, CancellationToken) -> Result<()>,
    check: impl Future<Output = Result<()>>,
) -> Result<()> {
    let stop = CancellationToken::new();
    let checked = async { check.await.map(|()| stop.cancel()) };
    tokio::try_join!(Box::pin(role(Renewals::never(), stop.clone())), Box::pin(checked)).map(drop)
}

/// All secrets are replaced, so nothing in the structs is left of the keys that have no field.
#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_and_a_postgres_replica_run_with_every_key() -> Result<()> {
    let roles = Roles::new("[http]\ntoken_file = 'http-token'\nread_token_file = 'secret'\n")?;
    let (file, postgres) = (roles.path("plimsoll.toml"), TcpListener::bind("127.0.0.1:0")?);
    let (port, join) = (postgres.local_addr()?.port(), free_address()?);
    let more = format!(
        "initial_mode = 'observe'\njoin = '{join}'\n\
         [agent.postgres]\nport = {port}\ndatabase = 'app'\npassword_file = 'secret'\n"
    );
    std::fs::write(&file, std::fs::read_to_string(&file)? + &more)?;
    let config = Config::load(&file)?;
    let (mut member, mut leader) = (config.clone().into_agent()?, config.into_coordinator()?);
    for (cluster, access) in
        [(&mut member.cluster, &mut member.access), (&mut leader.cluster, &mut leader.access)]
    {
        (cluster.secrets, access.tokens) = (vec![Secret::new(NEW)], vec![Secret::new(NEW)]);
        cluster.name = "edited".to_owned();
    }
    let status = async |token| http::get_with(&roles.ports[0], "/v1/status", Some(token)).await;
    let check = wait::until("the member reports", SOON, async || {
        let now: Value = serde_json::from_str(&status(NEW).await?.1)?;
        ensure!(now["name"] == "edited" && now["mode"] == "observe", "{now}");
        let (absent, member) = (&now["members"][0], &now["members"][1]);
        ensure!(member["engine"] == "postgresql" && member["postgres"]["port"] == port, "{member}");
        ensure!(member["version"] == env!("CARGO_PKG_VERSION") && absent["version"].is_null());
        ensure!(status("a-token-of-the-tests").await?.0 == 401, "the replaced token works");
        ensure!(status("a-secret-of-the-tests").await?.0 == 200, "the read-only token is refused");
        TcpStream::connect(&join).await.map(drop).context("coordinator.join")
    });
    let check = beside(|renewals, stop| agent::run(member, renewals, stop), check);
    beside(|renewals, stop| coordinator::run(leader, renewals, stop), Box::pin(check)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_serves_the_stored_event_history() -> Result<()> {
    for release in [SECOND, THIRD, FOURTH] {
        Box::pin(serves_the_event_history(release)).await.context(release)?;
    }
    Ok(())
}

async fn serves_the_event_history(release: &str) -> Result<()> {
    let fixture = Fixture::unpack(release, "postgresql")?;
    let mut config = Config::load(&fixture.path("conf/coordinator-1.toml"))?.into_coordinator()?;
    config.store = plimsoll::config::StoreConfig::Folder(fixture.path("coordinator-1"));
    (config.listen, config.http) = ("127.0.0.1:0".to_owned(), "127.0.0.1:0".to_owned());
    let bound = coordinator::Coordinator::bind(config).await?;
    let (address, stored) = (bound.http_address()?.to_string(), &fixture.expected["events"]);
    ensure!(stored.to_string().contains("switchover"), "{stored}");
    let check = wait::until("the history begins with the stored events", SOON, async || {
        let mut now = http::json(&address, "/v1/events").await?;
        now.as_array_mut().context("no events")?.truncate(stored.as_array().map_or(0, Vec::len));
        includes(&now, stored)
    });
    beside(|renewals, stop| bound.run(renewals, stop), check).await
}

/// Part of a test in `cluster`, because a router needs servers.
pub async fn a_router_has_the_configured_consistency(play: &Playground) -> Result<()> {
    // In place of the status port: a process has one metrics recorder, and another test installs it.
    operator::edit(play, "router-1", "\nhttp = ", "\n# ")?;
    let mut config = Config::load(&operator::config(play, "router-1"))?.into_router()?;
    let port = free_port()?;
    (config.listen, config.query) = (format!("127.0.0.1:{port}"), None);
    config.users[0].password = Secret::new(NEW);
    let login = sql::options("127.0.0.1", port, &config.users[0].name, NEW);
    let check = wait::until("the router shows its level", SOON, async || {
        let mut session = sql::open(login.clone()).await?;
        let status: Vec<(String, String)> = session.query("SHOW PLIMSOLL STATUS").await?;
        ensure!(status.contains(&("consistency".into(), "strong".into())), "{status:?}");
        Ok(session.disconnect().await?)
    });
    beside(|renewals, stop| router::run(config, renewals, stop), check).await
}

#[tokio::test]
async fn a_login_uses_the_configured_socket() -> Result<()> {
    let roles = Roles::new("[http]\nopen = true\n")?;
    let (file, tcp) = (roles.path("plimsoll.toml"), TcpListener::bind("127.0.0.1:0")?);
    let text = std::fs::read_to_string(&file)?.replace(", witness = true", "");
    let port = tcp.local_addr()?.port();
    let server = format!("[agent.server]\nport = {port}\nsocket = 's'\npassword_file = 'secret'");
    std::fs::write(&file, text.replace("\"roles\"", "'socket'") + &server)?;
    let socket = UnixListener::bind(roles.path("s"))?;
    let loaded = Config::load(&file)?.into_agent()?.server.context("no server")?.connection;
    let edited = ServerConfig { user: "other".to_owned(), ..loaded };
    tokio::select! {
        accepted = socket.accept() => Ok(accepted.map(drop)?),
        ended = Session::connect(&edited, SOON) => bail!("the socket was not used: {:?}", ended.err()),
    }
}

// `settings()` is what each `run` function runs with.

#[test]
fn a_router_keeps_its_options_through_edits() -> Result<()> {
    let mut config = load("mysql.toml")?.into_router()?;
    (config.cluster.secrets, config.listen) = (vec![Secret::new(NEW)], "h:1".to_owned());
    config.users.reverse();
    let (router, bounded) = (config.settings(), DefaultLevel::Bounded(Duration::from_secs(2)));
    assert_eq!((&*router.listen, router.cluster.secrets[0].reveal()), ("h:1", NEW));
    assert_eq!(router.consistency_of("app"), DefaultLevel::Strong);
    assert_eq!(router.consistency_of("reports"), bounded);
    assert!(!router.self_signed_tls && !router.transactions_on_replicas);
    assert_eq!(router.http.context("no port")?.0, "0.0.0.0:7300");
    let query = router.query.context("no query")?;
    assert_eq!(query.consistency, bounded);
    assert_eq!(query.access.trusted_origins[0].authority(), "app.example");
    assert_eq!(query.access.read_tokens[0].reveal(), "a-read-only-bearer-token");
    Ok(())
}

#[test]
fn a_postgres_member_keeps_its_server_with_the_secrets_of_another_member() -> Result<()> {
    let other = load("mysql.toml")?.into_agent()?.cluster;
    let backend = |name| {
        let loaded = load(name)?.into_agent()?;
        anyhow::Ok(AgentConfig { cluster: other.clone(), ..loaded }.settings().backend)
    };
    let Backend::Postgres(server) = backend("postgres.toml")? else { bail!("no server") };
    assert_eq!((server.connection.port, &*server.database), (5433, "admin"));
    assert_eq!(server.stop_command.as_deref(), Some("pg_ctlcluster 15 main stop"));
    let Backend::PostgresReplica(replica) = backend("postgres-replica.toml")? else {
        bail!("no replica")
    };
    assert_eq!((replica.max_copy_rate, &*replica.exclude[0]), (Some(50 << 20), "shop.sessions"));
    assert_eq!(replica.types["shop.orders.paid"], TypeOverride::Boolean);
    Ok(())
}

#[test]
fn an_edit_of_the_server_is_used() -> Result<()> {
    let mut config = load("mysql.toml")?.into_agent()?;
    config.server.as_mut().context("no server")?.connection.password = Secret::new(NEW);
    let login = config.settings().server().context("no server")?.connection.clone();
    assert_eq!(login.password.reveal(), NEW);
    assert_eq!(login.socket(), Some("/run/mysqld/mysqld.sock".as_ref()));
    config.server.as_mut().context("no server")?.connection.port = 3307;
    assert_eq!(config.settings().server().context("no server")?.connection.socket(), None);
    config.server = None;
    assert!(matches!(config.settings().backend, Backend::Witness));
    Ok(())
}

#[test]
fn struct_literals_get_the_defaults() -> Result<()> {
    let secrets = vec![Secret::new(NEW)];
    let cluster = ClusterConfig { name: "literal".to_owned(), secrets, tls: None };
    let agent = AgentConfig {
        cluster: cluster.clone(),
        name: plimsoll::cluster::MemberName::new("w1")?,
        data_dir: "w1".into(),
        listen: "w1:7001".to_owned(),
        http: "w1:7002".to_owned(),
        access: HttpAccess::default(),
        coordinators: Vec::new(),
        segment_bytes: 1 << 20,
        recompress_after: None,
        keep: Keep::default(),
        archive: None,
        server: None,
    }
    .settings();
    assert!(matches!(agent.backend, Backend::Witness));
    assert_eq!((agent.access, agent.segment_bytes), (Default::default(), 1 << 20));
    let router = plimsoll::config::RouterConfig {
        cluster,
        listen: "r1:6446".to_owned(),
        coordinators: Vec::new(),
        connections: 1,
        idle: SOON,
        max_wait: SOON,
        tls: None,
        server_tls: TlsMode::Disabled,
        users: Vec::new(),
        query: None,
    }
    .settings();
    assert!(router.self_signed_tls && router.transactions_on_replicas);
    assert!(router.users.is_empty() && router.http.is_none() && router.query.is_none());
    assert_eq!(router.consistency, DefaultLevel::Strong);
    Ok(())
}
