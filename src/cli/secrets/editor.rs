//! One step of a secret change, as an agent, coordinator or router performs it on its host.

use std::path::Path;
use std::time::{Duration, Instant};

use plimsoll_node::config::{
    AgentConfig, Config, ConfigFile, PostgresServerConfig, Secret, ServerConfig,
};
use plimsoll_node::rotation::{Reply, Request, Step, Subject};
use plimsoll_postgres::session::Session as PostgresSession;
use tokio::runtime::Handle;

use super::secret_file::SecretFile;
use super::{invite, refused};
use crate::cli::setup::enable_coordinator;
use crate::explain::{Code, Coded};
use crate::server::Session;
use crate::setup::set_agent_password;
use crate::terminal::failure::coded;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// For a PostgreSQL standby to replay the new password.
const REPLAYED_WITHIN: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);
const VALUE_BYTES: std::ops::RangeInclusive<usize> = 16..=256;

/// Blocks the calling thread.
pub(crate) fn edit(path: &Path, request: &Request) -> Result<Reply, Coded> {
    run(path, request).map_err(|error| coded(&error, Code::ROTATION))
}

fn run(path: &Path, request: &Request) -> anyhow::Result<Reply> {
    let (config, file) = (Config::load(path)?, ConfigFile::read(path)?);
    let Request { subject, step, value, .. } = request;
    anyhow::ensure!(
        request.is_proven(&config.cluster),
        refused("the client lacks the cluster secret")
    );
    match subject {
        Subject::Encryption => return require_encryption(&file, *step),
        Subject::Coordinator => return enable_coordinator::step(&config, &file, *step, value),
        Subject::Invitation => {
            return Ok(Reply {
                invitation: Some(invite::for_another_host(&config, value)?),
                warning: None,
            });
        }
        Subject::Secret | Subject::Token | Subject::Password => {}
    }
    let is_usable =
        VALUE_BYTES.contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_graphic());
    let unusable = "the new value must be 16 to 256 ASCII characters without spaces; finish this change by hand";
    anyhow::ensure!(is_usable || *step == Step::Check, refused(unusable));
    let secret = SecretFile::open(&file, *subject)?;
    let agent = config.agent.as_ref().filter(|_| *subject == Subject::Password);
    let external =
        "the source is external: change the password there, then in the agent's password file";
    anyhow::ensure!(
        !agent.is_some_and(AgentConfig::is_external),
        Coded::new(Code::EXTERNAL_SOURCE, external)
    );
    let runtime = Handle::current();
    match (step, agent) {
        (Step::Check, Some(agent)) => runtime.block_on(Box::pin(log_in(agent, None)))?,
        (Step::Add, _) => secret.add(value)?,
        (Step::Apply, Some(agent)) => runtime.block_on(Box::pin(set_password(agent, value)))?,
        (Step::Finish, Some(agent)) => {
            runtime.block_on(Box::pin(until_accepted(agent, value)))?;
            secret.finish(value)?;
        }
        (Step::Finish, None) => secret.finish(value)?,
        (Step::Check | Step::Apply, None) => {}
    }
    Ok(Reply::default())
}

fn require_encryption(file: &ConfigFile, step: Step) -> anyhow::Result<Reply> {
    let markers = file.secret_files()?.encryption_markers;
    if step != Step::Finish {
        return Ok(Reply::default());
    }
    if markers.is_empty() {
        let warning = format!(
            "it has no data_dir, so its HTTP ports still take plain HTTP. Remove the key encryption from [cluster] in {}, and reload",
            file.path().display()
        );
        return Ok(Reply { warning: Some(warning), invitation: None });
    }
    for marker in markers {
        wal::Disk::system().replace(&marker, b"Written by plimsoll encrypt.\n")?;
    }
    Ok(Reply::default())
}

/// At the agent's own server, with only this `password` if one is given.
async fn log_in(agent: &AgentConfig, password: Option<&str>) -> anyhow::Result<()> {
    let login = |own: &ServerConfig| match password.map(Secret::new) {
        Some(password) => ServerConfig { password, password_file: None, ..own.clone() },
        None => own.clone(),
    };
    if let Some(server) = agent.server() {
        Session::open(&login(&server.connection), ANSWER_WITHIN).await?.close().await;
    }
    if let Some(server) = agent.postgres_server() {
        let connection = login(&server.connection);
        PostgresSession::connect(&PostgresServerConfig { connection, ..server.clone() }).await?;
    }
    Ok(())
}

async fn until_accepted(agent: &AgentConfig, password: &str) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        match Box::pin(log_in(agent, Some(password))).await {
            Err(_) if agent.postgres_server().is_some() && began.elapsed() < REPLAYED_WITHIN => {
                tokio::time::sleep(PAUSE).await;
            }
            done => return done,
        }
    }
}

/// Each MySQL or MariaDB server has accounts of its own. A PostgreSQL primary changes the role for its standbys.
async fn set_password(agent: &AgentConfig, password: &str) -> anyhow::Result<()> {
    if let Some(server) = agent.server() {
        let mut session = Session::open(&server.connection, ANSWER_WITHIN).await?;
        set_agent_password(&mut session, &server.connection.user, password).await?;
        session.close().await;
    }
    if let Some(server) = agent.postgres_server() {
        let session = PostgresSession::connect(server).await?;
        if !session.in_recovery().await? {
            session.set_own_password(password).await?;
        }
    }
    Ok(())
}
