//! Reports an unsupported server version when the agent starts.

use std::sync::Arc;

use plimsoll_mysql::server::Session;
use plimsoll_node::config::{AgentConfig, ServerConfig};
use plimsoll_node::explain::Code;

use crate::engine::mysql::session::CONNECT;

/// Names an unsupported version at once: the roles, which refuse it too, start only after a coordinator answers.
pub(crate) async fn log_unsupported_server(config: Arc<AgentConfig>) {
    let Some(server) = config.server() else { return };
    // The spare port's few connections are for shipping.
    let server = ServerConfig { fallback_port: None, ..server.connection.clone() };
    match Session::open(&server, CONNECT).await {
        Ok(session) => session.close().await,
        Err(error) if error.code() == Code::SERVER_VERSION => {
            tracing::error!(code = %error.code(), %error, "the server version is not supported");
        }
        // The roles report every other error.
        Err(_) => {}
    }
}
