//! While no agent offers a source, asks the server itself whether it may be used without one.

use std::time::Duration;

use plimsoll_mysql::protocol::Error;
use plimsoll_mysql::protocol::login::LoginOptions;
use plimsoll_mysql::server::{RELEASE_MARK_QUERY, RELEASE_VARIABLES, Variables, release_signal};
use plimsoll_node::cluster::causes;
use tokio::time::{sleep, timeout};

use super::backend::open::Connector;
use super::backend::{Backend, ConnectionNumber};
use crate::fleet::Target;

const EVERY: Duration = Duration::from_millis(500);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub async fn run(connector: &Connector) {
    loop {
        sleep(EVERY).await;
        let Some((target, observing)) = connector.fleet.unavailable_source() else { continue };
        let Some(mut backend) = Box::pin(log_in(connector, &target)).await else { continue };
        match timeout(ANSWER_WITHIN, needs_no_agent(&mut backend, observing)).await {
            Ok(Ok(true)) => {
                tracing::info!(server = %target.name, "the source does not wait for a quorum; using it without its agent");
                connector.fleet.use_without_agent(&target);
            }
            Ok(Ok(false)) | Err(_) => {}
            Ok(Err(error)) => tracing::debug!(
                error = causes(&error),
                "cannot tell whether the source was released"
            ),
        }
        backend.close().await;
    }
}

/// As the first of the router's users whom the server accepts.
async fn log_in(connector: &Connector, target: &Target) -> Option<Backend> {
    let login_options = LoginOptions::default();
    let accepted = connector.users.last_accepted();
    for user in connector.users.listed().iter().chain(&accepted) {
        let opening = Backend::open(connector, target, user, &login_options, ConnectionNumber(0));
        match timeout(ANSWER_WITHIN, opening).await.ok()? {
            Err(error) if error.is_refused_login() => connector.users.forget(user),
            other => return other.ok().map(|(backend, _)| backend),
        }
    }
    None
}

async fn needs_no_agent(backend: &mut Backend, observing: bool) -> Result<bool, Error> {
    let rows = backend.select(RELEASE_VARIABLES, false).await?.rows;
    let pair = |row: Vec<Option<Vec<u8>>>| {
        let mut texts = row.into_iter().map(|value| String::from_utf8(value?).ok());
        texts.next()?.zip(texts.next()?)
    };
    let variables: Variables = rows.into_iter().filter_map(pair).collect();
    if ["read_only", "super_read_only", "offline_mode"].iter().any(|name| variables.is_on(name)) {
        return Ok(false);
    }
    match release_signal(&variables) {
        _ if observing => Ok(true),
        Some(is_released) => Ok(is_released),
        None => Ok(!backend.select(RELEASE_MARK_QUERY, false).await?.rows.is_empty()),
    }
}
