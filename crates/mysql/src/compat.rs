//! Released methods that take the frozen configuration of [`plimsoll_node::compat`].

use std::time::Duration;

use plimsoll_node::compat::ServerConfig;

use crate::protocol;
use crate::protocol::login::{Connection, Manner};
use crate::server::{self, Session};
use crate::tail::{self, AckSender, StartAt, Tail};

plimsoll_node::frozen! {
    /// What a [`Tail`] needs.
    tail::TailOptions {
        server_id: u32,
        replica_uuid: String,
        start: StartAt,
        semi_sync: bool,
        heartbeat: Duration,
        silence: Duration,
        connect: Duration,
        find_start: Duration,
        max_transaction_bytes: usize,
    } converted {
        /// The server and the account: REPLICATION SLAVE, and on MariaDB REPLICATION MASTER ADMIN.
        server: ServerConfig,
    }
}

impl TailOptions {
    /// With the defaults, and semi-sync.
    pub fn new(
        server: ServerConfig,
        server_id: u32,
        replica_uuid: impl Into<String>,
        start: StartAt,
    ) -> TailOptions {
        let defaults = tail::TailOptions::new(server.settings(), server_id, replica_uuid, start);
        TailOptions::copy_of(&defaults, server)
    }
}

impl Tail {
    /// Logs in and requests the binlog. [`tail::Error::refusal`] tells why a start was not accepted. For a
    /// position inside an event, the refusal may come from [`Tail::next`] instead.
    pub async fn connect(options: TailOptions) -> Result<(Tail, AckSender), tail::Error> {
        let defaults =
            tail::TailOptions::new(options.server.settings(), 0, "", options.start.clone());
        Box::pin(Tail::open(options.over(defaults))).await
    }
}

impl Session {
    /// Logs in within `deadline`, on `fallback_port` if the main port has no connection left. Each later
    /// statement gets the same deadline, except those of [`Session::execute_unbounded`].
    pub async fn connect(
        config: &ServerConfig,
        deadline: Duration,
    ) -> Result<Session, server::Error> {
        Box::pin(Session::open(&config.settings(), deadline)).await
    }
}

impl Connection {
    /// Connects and logs in, on `fallback_port` if the main port has no connection left.
    pub async fn open(
        server: &ServerConfig,
        manner: &Manner,
    ) -> Result<Connection, protocol::Error> {
        Box::pin(Connection::connect(&server.settings(), manner)).await
    }
}
