//! While no agent offers a source, asks the server itself whether it may be used without one.

use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{RouterConfig, ServerConfig};
use tokio::time::sleep;

use super::fleet::{Fleet, Target};

const EVERY: Duration = Duration::from_millis(500);
const LOGIN_WITHIN: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub(super) async fn run(config: RouterConfig, fleet: Fleet) {
    loop {
        sleep(EVERY).await;
        let Some((target, observing)) = fleet.unavailable_source() else { continue };
        let Some(mut session) = log_in(&config, &target).await else { continue };
        match needs_no_agent(&mut session, observing).await {
            Ok(true) => {
                tracing::info!(server = %target.name, "the source does not wait for a quorum; using it without its agent");
                fleet.use_without_agent(&target);
            }
            Ok(false) => {}
            Err(error) => tracing::debug!(
                error = causes(&error),
                "cannot tell whether the source was released"
            ),
        }
        session.close().await;
    }
}

/// As the first of the router's users whom the server accepts.
async fn log_in(config: &RouterConfig, target: &Target) -> Option<Session> {
    for user in &config.users {
        let server = ServerConfig {
            host: target.host.clone(),
            port: target.port,
            user: user.server_user.clone(),
            password: user.server_password.clone(),
            tls: config.server_tls.clone(),
            ..Default::default()
        };
        match Session::open(&server, LOGIN_WITHIN).await {
            Err(server::Error::Login { .. }) => {}
            other => return other.ok(),
        }
    }
    None
}

async fn needs_no_agent(session: &mut Session, observing: bool) -> Result<bool, server::Error> {
    if server::is_read_only(session).await? {
        return Ok(false);
    }
    Ok(observing || server::is_released(session).await?)
}
