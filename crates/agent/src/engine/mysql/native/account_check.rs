//! Tries the account that `plimsoll detach` was given, from this replica's machine. Changes nothing.

use std::time::Duration;

use mysql_common::packets::ComRegisterSlave;
use mysql_common::proto::MySerialize;
use plimsoll_mysql::protocol::login::{Connection, LoginOptions};
use plimsoll_mysql::protocol::server::command::QUIT;
use plimsoll_mysql::server::{self, Flavor, Session, Upstream};
use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{Secret, ServerConfig, TlsMode};
use plimsoll_node::explain::Code;
use plimsoll_node::server_tls::mode_at;

const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn can_replicate(own: &ServerConfig, upstream: &Upstream) -> Result<(), Error> {
    let mut session = Session::open(own, TIMEOUT).await?;
    let (flavor, channels) = (session.flavor(), server::native(&mut session).await?);
    session.close().await;
    let (user, address) = (&upstream.user, upstream.address());
    if channels.iter().any(|channel| channel.source == address) {
        // Detached already: it keeps the account that it has.
        return Ok(());
    }
    // Longer passwords log in, but CHANGE MASTER refuses them.
    let longest = match flavor {
        Flavor::Mysql => 32,
        Flavor::Mariadb => 96,
    };
    let problem = match tokio::time::timeout(TIMEOUT, register(own, upstream)).await {
        Ok(Ok(())) if upstream.password.len() <= longest => return Ok(()),
        Ok(Ok(())) => format!("{flavor} takes replication passwords of at most {longest} bytes"),
        Ok(Err(problem)) => problem,
        Err(_) => format!("no answer within {} s", TIMEOUT.as_secs()),
    };
    Err(Error::retry(
        Code::NATIVE_REFUSED,
        format!("user {user:?} cannot replicate from {address}: {problem}"),
    ))
}

/// Whether native replication is to use TLS. It cannot leave that to the source's offer.
pub(super) async fn uses_tls(own: &ServerConfig, upstream: &Upstream) -> Result<bool, Error> {
    if own.tls.is_required() || mode_at(&own.tls, &upstream.host).await == TlsMode::Disabled {
        return Ok(own.tls.is_required());
    }
    let login = tokio::time::timeout(TIMEOUT, log_in(own, upstream)).await;
    let mut connection = login.unwrap_or_else(|_| Err("no answer".to_owned())).map_err(|why| {
        Error::retry(
            Code::NATIVE_REFUSED,
            format!("cannot log in at {}: {why}", upstream.address()),
        )
    })?;
    drop(connection.command("closing the connection", &[QUIT]).await);
    Ok(connection.is_encrypted)
}

async fn log_in(own: &ServerConfig, upstream: &Upstream) -> Result<Connection, String> {
    let source = ServerConfig {
        host: upstream.host.clone(),
        port: upstream.port,
        user: upstream.user.clone(),
        password: Secret::new(upstream.password.as_str()),
        tls: match &own.tls {
            // Native replication is set up without a check of the host name.
            TlsMode::VerifyFull { ca } => TlsMode::VerifyCa { ca: ca.clone() },
            other => other.clone(),
        },
        ..Default::default()
    };
    let opened = Box::pin(Connection::connect(&source, &LoginOptions::default())).await;
    opened
        .map_err(|error| format!("{}; check --user, --password-file and --source", causes(&error)))
}

/// Logs in and registers as a replica, which needs the same privilege as reading the binlog.
async fn register(own: &ServerConfig, upstream: &Upstream) -> Result<(), String> {
    let mut connection = log_in(own, upstream).await?;
    let mut command = Vec::new();
    ComRegisterSlave::new(rand::random_range(1 << 31..u32::MAX)).serialize(&mut command);
    connection
        .command("registering as a replica", &command)
        .await
        .map_err(|error| causes(&error))?;
    let registered = connection.expect_ok().await;
    registered.map_err(|error| format!("{}; grant it REPLICATION SLAVE on *.*", causes(&error)))
}
