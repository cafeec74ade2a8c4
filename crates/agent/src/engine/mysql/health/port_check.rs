//! Whether the source's server greets a new connection.

use std::io::ErrorKind;
use std::time::Duration;

use plimsoll_mysql::reach::LocalProbe;
use plimsoll_node::config::ServerConfig;
use tokio::time::timeout;

use crate::health::gone::{self, Port};
use crate::state::Shared;

/// For a greeting.
const ANSWER: Duration = Duration::from_secs(1);
async fn check_port(server: &ServerConfig) -> Port {
    let greeted = async {
        let probe = LocalProbe::connect(server).await?;
        probe.greeting().await?;
        probe.finish();
        std::io::Result::Ok(())
    };
    match timeout(ANSWER, greeted).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Port::Refuses,
        Ok(Err(error)) if error.kind() == ErrorKind::WouldBlock => Port::Silent,
        Ok(_) => Port::Answers,
        Err(_) => Port::Silent,
    }
}

/// Runs until it is dropped with its role.
pub(crate) async fn watch(server: ServerConfig, shared: Shared) {
    gone::watch(&shared, || check_port(&server)).await;
}
