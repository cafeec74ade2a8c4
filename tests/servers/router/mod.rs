//! Applications through the router: what they get is what a server gives.

mod answers;
mod cancel;
pub mod changes;
pub mod clients;
mod commits;
mod compression;
mod defaults;
pub mod header;
mod held_state;
mod drivers;
pub mod login;
pub mod query;
pub mod reads;
mod session_state;
mod hostile;
mod limits;
mod idle;
mod orm;
mod own_statements;
pub mod raw_client;
mod replication;
mod server_oracle;
mod sqlx;
mod switchover;

use std::time::Duration;

use mysql_async::{Conn, OptsBuilder};

use crate::support::playground::Router;
use crate::support::{Flavor, Playground, Result, sql};

/// For one statement, or one wait for a condition.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A source and a replica, with one router before them.
async fn start(flavor: Flavor) -> Result<Playground> {
    Playground::start_pair(flavor, &["--routers", "1"]).await
}

/// The same, for tests of tokens and of the level `session`, whose faults a strong read would hide.
async fn start_at_session_level(flavor: Flavor) -> Result<Playground> {
    Playground::start_pair(flavor, &["--routers", "1", "--consistency", "session"]).await
}

/// A server alone, to compare the router's answers with. Its writes are not replicated, which saves time.
async fn start_reference(flavor: Flavor, arguments: &[&str]) -> Result<Playground> {
    Playground::start_with(flavor, &[&["--bare", "--replicas", "0"], arguments].concat()).await
}

fn options(router: &Router) -> OptsBuilder {
    sql::options(&router.host, router.port, &router.user, &router.password)
}

fn account(router: &Router) -> raw_client::Account {
    let Router { host, port, user, password, .. } = router.clone();
    raw_client::Account { host, port, user, password }
}

async fn connect(router: &Router) -> Result<Conn> {
    sql::open(options(router)).await
}
