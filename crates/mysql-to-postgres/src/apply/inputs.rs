//! What the agent provides to the applier.

use plimsoll_mysql_backend::feed::Ask;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::PostgresConfig;
use plimsoll_node::token::{AppliedTables, GivenUp};
use plimsoll_node::wire::Identity;
use tokio::sync::watch;
use tokio::time::Instant;
use wal::{LogReader, Lsn};

use super::source::Locate;

/// What the applier gets from its agent.
pub struct Inputs {
    pub config: PostgresConfig,
    pub member: MemberName,
    pub identity: Identity,
    pub log: LogReader,
    /// What may be applied (I4).
    pub visible: watch::Receiver<Option<Lsn>>,
    /// Changed in place, before the status, so that DDL does not copy the names of all tables.
    pub tables: watch::Sender<AppliedTables>,
    /// The source's agent.
    pub source: Locate,
    /// Asks the source for a table's definition.
    pub ask: Ask,
    /// The agent to copy tables from, if that is another.
    pub donor: Option<Locate>,
    /// When the server last answered a poll, while it is polled.
    pub last_answer: watch::Sender<Option<Instant>>,
    /// Bytes of rows per second for a copy.
    pub max_rate: Option<u64>,
    /// The writes that forced failovers have lost, whose tokens are refused. `None` until the coordinator has answered.
    pub given_up: Box<dyn Fn() -> Option<Vec<GivenUp>> + Send + Sync>,
}
