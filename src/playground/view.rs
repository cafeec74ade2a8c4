//! Checks the cluster from outside, as a client would: over the roles' HTTP and the servers' SQL.

use std::net::SocketAddrV4;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use serde_json::Value;

use super::layout::{Coordinator, Layout, Server, USER};
use crate::explain::Code;

/// Timeout for one request or login.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Of an HTTP connection. Each poll allocates and zeroes two.
const BUFFER: usize = 8 << 10;

/// The current roles, by member name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roles {
    /// The member whose server takes writes.
    pub source: String,
    /// The members with active timestamp servers.
    pub timestamps: Vec<String>,
    /// Which coordinator leads: the name of its process.
    pub leader: String,
}

/// The roles that the leading coordinator reports.
pub async fn roles(layout: &Layout) -> Result<Roles> {
    let (leader, reported) = leading(layout).await?;
    roles_of(leader, &reported)
}

/// The coordinator that leads, and its status.
async fn leading(layout: &Layout) -> Result<(&Coordinator, Value)> {
    let mut failed = None;
    for coordinator in &layout.coordinators {
        match status(coordinator.http).await {
            Ok(reported) => return Ok((coordinator, reported)),
            Err(error) => failed = Some(error.context(coordinator.process.clone())),
        }
    }
    Err(failed.context("there is no coordinator")?)
}

/// Succeeds if this coordinator listens, and it or another one leads.
pub async fn coordinator(layout: &Layout, at: SocketAddrV4) -> Result<()> {
    listens(at).await?;
    leading(layout).await.map(drop)
}

/// Succeeds if a process listens there. An etcd node does, even while it waits for the others.
pub async fn listens(at: SocketAddrV4) -> Result<()> {
    Ok(tokio::net::TcpStream::connect(at).await.map(drop)?)
}

fn roles_of(leader: &Coordinator, coordinator: &Value) -> Result<Roles> {
    let source = coordinator["source"].as_str().context("the coordinator names no source")?;
    let servers = coordinator["timestamps"]["servers"].as_array().into_iter().flatten();
    let timestamps = servers.filter_map(|server| Some(server["member"].as_str()?.to_owned()));
    let (source, leader) = (source.to_owned(), leader.process.clone());
    Ok(Roles { source, timestamps: timestamps.collect(), leader })
}

/// The roles, if the cluster is usable. The error says what is still missing.
pub async fn usable(layout: &Layout) -> Result<Roles> {
    let (leader, coordinator) = leading(layout).await?;
    if coordinator["complete"] != Value::Bool(true) {
        bail!("the first epoch is not established yet");
    }
    if let Some(skew) = layout.max_clock_skew.filter(|_| coordinator["max_clock_skew"].is_null()) {
        let value = plimsoll_node::config::duration_text(skew);
        request(leader.http, &format!("/v1/max-clock-skew?value={value}"), true).await?;
        bail!("max_clock_skew is not set yet");
    }
    let roles = roles_of(leader, &coordinator)?;
    let source = &roles.source;
    for (agent, _) in layout.agents() {
        status(agent.http).await.with_context(|| agent.process.clone())?;
    }
    let server = layout.servers.iter().find(|server| server.agent.member == *source);
    let server = server
        .with_context(|| format!("the source {source} is not a server of this playground"))?;
    if layout.flavor.is_none() {
        primary_is_open(layout, server, &coordinator).await?;
    } else if !accepts_writes(layout, server).await? {
        bail!("{source} is still read-only");
    }
    replicas_follow(layout, server).await?;
    if layout.quorum_durability {
        flushes_are_relaxed(layout, leader, &coordinator).await?;
    }
    for router in &layout.routers {
        let through = log_in(layout, router.listen).await;
        through.with_context(|| router.process.clone())?.disconnect().await?;
    }
    Ok(roles)
}

async fn flushes_are_relaxed(layout: &Layout, leader: &Coordinator, status: &Value) -> Result<()> {
    if status["durability"] != "quorum" {
        request(leader.http, "/v1/durability/quorum", true).await?;
        bail!("quorum durability is not on yet");
    }
    // Without protection or a replica, no server may relax.
    let may_relax = !layout.observe && layout.servers.len() > 1;
    let members = status["members"].as_array().into_iter().flatten();
    match members.filter(|_| may_relax).find(|member| member["not_relaxed"].is_string()) {
        Some(member) => bail!("{} still flushes: {}", member["name"], member["not_relaxed"]),
        None => Ok(()),
    }
}

/// A PostgreSQL primary takes writes before its agent has protected it.
async fn primary_is_open(layout: &Layout, source: &Server, coordinator: &Value) -> Result<()> {
    get(source.agent.http, "/v1/role").await?;
    // A `--postgres-option` has defeated the protection, so waiting would not help.
    let defeated = coordinator.to_string().contains(&Code::POSTGRES_UNPROTECTED.to_string());
    if !(layout.observe || defeated || coordinator["protection"] == "protected") {
        bail!("{} is not protected yet", source.name);
    }
    Ok(())
}

/// Checks that every replica applies, by waiting there for a token of the source.
async fn replicas_follow(layout: &Layout, source: &Server) -> Result<()> {
    let token = get(source.agent.http, "/v1/token").await?;
    let token = token["token"].as_str().context("the source's agent returned no token")?;
    let others = layout.servers.iter().filter(|server| server.name != source.name);
    let postgres = layout.postgres.iter().map(|replica| &replica.agent);
    for agent in others.map(|server| &server.agent).chain(postgres) {
        let wait = format!("/v1/wait?after={token}&timeout=1000ms");
        get(agent.http, &wait)
            .await
            .with_context(|| format!("{} has not caught up", agent.member))?;
    }
    Ok(())
}

/// Logs in at a server or router, which shows that it is up.
pub async fn log_in(layout: &Layout, at: SocketAddrV4) -> Result<Conn> {
    let options = OptsBuilder::default()
        .ip_or_hostname(at.ip().to_string())
        .tcp_port(at.port())
        .prefer_socket(false)
        .user(Some(USER))
        .pass(Some(layout.password.clone()));
    let conn = tokio::time::timeout(REQUEST_TIMEOUT, Conn::new(options)).await;
    conn.context("no answer")?.with_context(|| format!("cannot log in at {at}"))
}

async fn accepts_writes(layout: &Layout, server: &Server) -> Result<bool> {
    let mut conn = log_in(layout, server.listen).await?;
    let read_only: Option<u8> = conn.query_first("SELECT @@GLOBAL.read_only").await?;
    conn.disconnect().await?;
    Ok(read_only == Some(0))
}

/// Gets `/v1/status`.
pub async fn status(at: SocketAddrV4) -> Result<Value> {
    get(at, "/v1/status").await
}

/// Where the binlog of this agent's server must end, if it was the source. Fails while that is not decided.
pub async fn ends_at(at: SocketAddrV4) -> Result<Option<Value>> {
    let answer = get(at, "/v1/rewind").await?;
    Ok(answer.get("end").filter(|end| !end.is_null()).cloned())
}

async fn get(at: SocketAddrV4, path: &str) -> Result<Value> {
    request(at, path, false).await
}

async fn request(at: SocketAddrV4, path: &str, is_post: bool) -> Result<Value> {
    let url = format!("http://{at}{path}");
    let asked = tokio::task::spawn_blocking(move || ask(&url, is_post));
    asked.await.context("the HTTP request task failed")?
}

fn ask(url: &str, is_post: bool) -> Result<Value> {
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(REQUEST_TIMEOUT))
        // The machine's proxy, if any, is not for the loopback address.
        .proxy(None)
        .input_buffer_size(BUFFER)
        .output_buffer_size(BUFFER)
        .http_status_as_error(false)
        .build()
        .new_agent();
    let mut answer = if is_post { agent.post(url).send_empty() } else { agent.get(url).call() }
        .with_context(|| url.to_owned())?;
    let status = answer.status();
    let text = answer.body_mut().read_to_string().with_context(|| url.to_owned())?;
    if !status.is_success() {
        bail!("{url}: {status}: {}", text.trim());
    }
    serde_json::from_str(&text).with_context(|| format!("{url}: the response is not JSON"))
}
