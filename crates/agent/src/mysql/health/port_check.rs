//! Whether the source's server greets a new connection.

use std::io::ErrorKind;
use std::time::Duration;

use plimsoll_mysql::reach::LocalProbe;
use plimsoll_node::config::ServerConfig;
use tokio::time::timeout;

use crate::health::gone::{self, Door};
use crate::state::Shared;

/// For a greeting.
const ANSWER: Duration = Duration::from_secs(1);
async fn knock(server: &ServerConfig) -> Door {
    let greeted = async {
        let probe = LocalProbe::connect(server).await?;
        probe.greeting().await?;
        probe.finish();
        std::io::Result::Ok(())
    };
    match timeout(ANSWER, greeted).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Door::Refuses,
        Ok(Err(error)) if error.kind() == ErrorKind::WouldBlock => Door::Silent,
        Ok(_) => Door::Speaks,
        Err(_) => Door::Silent,
    }
}

/// Runs until it is dropped with its role.
pub(crate) async fn watch(server: ServerConfig, shared: Shared) {
    gone::watch(&shared, || knock(&server)).await;
}
