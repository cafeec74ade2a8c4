//! Keeps the server starting as its role and the mode require, whichever host a command has run on.

use plimsoll_mysql::server::startup::{self, Startup};
use plimsoll_mysql::server::{Error, Flavor, Session};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};

use super::session::CONNECT;

/// Does nothing without `manage_settings`. It waits for a lock only briefly, so the caller must repeat it.
pub(crate) async fn store(server: &ServerConfig, wanted: Startup) -> Result<(), Error> {
    if !server.manage_settings {
        return Ok(());
    }
    let mut session = Session::open(server, CONNECT).await?;
    session.execute("SET SESSION lock_wait_timeout=1").await?;
    startup::store(&mut session, wanted).await?;
    session.close().await;
    Ok(())
}

/// The alarm for a protected source that is known to ignore what is stored.
pub(crate) async fn check(server: &ServerConfig, flavor: Flavor) -> Option<Coded> {
    let path = server.option_file.as_ref().filter(|_| flavor == Flavor::Mariadb)?;
    let text = tokio::fs::read_to_string(path).await.ok()?;
    let why = format!(
        "the server would restart writable, because {} lacks Plimsoll's init_file: run `plimsoll protect on` as root on its host",
        path.display()
    );
    (!startup::starts_read_only_on_request(path, &text))
        .then(|| Coded::new(Code::UNPROTECTED_STARTUP, why))
}
