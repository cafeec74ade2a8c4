//! Hands the connection of a native replica or CDC tool over to an agent's binlog port. The router relays its
//! `commands` until it asks for a dump, and from then on only copies bytes.

mod commands;
pub mod replay;

use std::io;
use std::time::Duration;

use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::lexer::{Lexer, Token};
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::command::{
    BINLOG_DUMP, BINLOG_DUMP_GTID, Command, QUERY, REGISTER_SLAVE,
};
use plimsoll_mysql::sql::Cursor;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::config::TlsMode;
use plimsoll_node::explain::Code;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::Session;
use crate::fleet::{BinlogServer, Fleet};
use crate::mysql::backend::Backend;
use crate::mysql::backend::open::{LOGIN_WITHIN, Login};
use crate::mysql::error::Error;
use crate::statement::Transaction;

/// A replication client sets one of these before it asks for a dump. The last is for a session that only asks for
/// positions, such as Debezium's snapshot.
const VARIABLES: [&str; 11] = [
    "master_binlog_checksum",
    "source_binlog_checksum",
    "master_heartbeat_period",
    "source_heartbeat_period",
    "slave_uuid",
    "replica_uuid",
    "mariadb_slave_capability",
    "slave_connect_state",
    "rpl_semi_sync_slave",
    "rpl_semi_sync_replica",
    "plimsoll_binlog",
];
/// A native replica runs these before it can be recognized as one.
const FIRST_STATEMENTS: [&[u8]; 3] =
    [b"SELECT UNIX_TIMESTAMP()", b"SHOW VARIABLES LIKE 'SERVER_ID'", b"SELECT @@GLOBAL.SERVER_ID"];
const COPY_BYTES: usize = 128 << 10;
const POLL: Duration = Duration::from_millis(100);
/// A dump moves when its member has been unhealthy for this long. That covers a switchover.
const MOVE_AFTER: Duration = Duration::from_secs(10);

/// A session at a binlog port.
struct Port {
    server: BinlogServer,
    backend: Backend,
}

impl Session {
    /// Whether `command` shows that the client is a binlog reader, and some member can serve it.
    pub(super) fn is_for_binlog_server(&self, command: &Command) -> bool {
        let is_reader = match command.payload().split_first() {
            Some((&(REGISTER_SLAVE | BINLOG_DUMP | BINLOG_DUMP_GTID), _)) => true,
            Some((&QUERY, rest)) if self.facts.transaction == Transaction::None => {
                self.attributes(rest).is_ok_and(|(_, sql)| sets_reader_variable(sql))
            }
            _ => false,
        };
        is_reader && self.shared.fleet.has_binlog_server()
    }

    /// A native replica stops for good at any error other than a lost connection, so it gets that error during an
    /// outage.
    pub(super) fn as_for_a_replica(&self, command: &Command, error: Error) -> Error {
        let is_passing = match &error {
            Error::Unserved(unserved) => unserved.class() != ErrorClass::Fatal,
            other => matches!(other, Error::Uncertain { .. }),
        };
        match is_passing && FIRST_STATEMENTS.contains(&self.sql_of(command)) {
            true => unavailable(format!("{error} ({})", error.code())),
            false => error,
        }
    }

    /// Runs the rest of the session at a binlog port, beginning with `command`.
    pub(super) async fn hand_over(mut self, command: Command) -> io::Result<()> {
        let mut port = match self.open_binlog_server().await {
            Ok(opened) => opened,
            Err(error) => return self.refuse(command.sequence.wrapping_add(1), &error).await,
        };
        for backend in self.backends.drain(..) {
            backend.close().await;
        }
        let mut command = Box::pin(self.relay_until_dump(&mut port, command)).await?;
        let (mut agent, mut client) = (port.backend.pipe, self.client.pipe);
        if command.send(&mut client, &mut agent).await.is_err() {
            return Ok(());
        }
        agent.put(client.received());
        agent.flush().await?;
        let (mut from_client, mut to_client) = client.into_stream().halves();
        let (mut from_agent, mut to_agent) = agent.into_stream().halves();
        // `copy_buf` would leave the last events in the buffer of a compressed connection.
        let dump = async {
            let mut bytes = Vec::with_capacity(COPY_BYTES);
            while from_agent.read_buf(&mut bytes).await? > 0 {
                to_client.write_all(&bytes).await?;
                to_client.flush().await?;
                bytes.clear();
            }
            Ok(())
        };
        tokio::select! {
            copied = dump => copied,
            copied = tokio::io::copy(&mut from_client, &mut to_agent) => copied.map(drop),
            () = better_member(&self.shared.fleet, &port.server) => Ok(()),
        }
    }

    /// Waits up to `router.max_wait` for a member that takes the login.
    async fn open_binlog_server(&self) -> Result<Port, Error> {
        let deadline = Instant::now() + self.shared.config.max_wait;
        loop {
            let mut failure = None;
            for server in self.shared.fleet.binlog_servers() {
                let late = protocol::Error::Closed { during: "logging in" };
                match timeout(LOGIN_WITHIN, self.log_in(&server)).await.unwrap_or(Err(late)) {
                    Ok(backend) => return Ok(Port { server, backend }),
                    Err(source) => {
                        failure =
                            Some(Error::Server { server: server.target.name.to_string(), source });
                    }
                }
            }
            if let Some(error) = failure {
                return Err(error);
            }
            if Instant::now() >= deadline {
                let message = format!(
                    "no member with a binlog port is in service; check `plimsoll status` ({})",
                    Code::BINLOG_SERVER
                );
                return Err(unavailable(message));
            }
            sleep(POLL).await;
        }
    }

    /// Logs in as this session's user, and repeats the session's settings.
    async fn log_in(&self, server: &BinlogServer) -> Result<Backend, protocol::Error> {
        let mut login = self.client.user.at(&server.target, &self.shared.config.server_tls);
        let mode = plimsoll_node::server_tls::mode_at(&login.tls, &login.host).await;
        let is_encrypted = self.client.pipe.is_secure() || mode != TlsMode::Disabled;
        login.pinned_certificate = is_encrypted.then_some(server.certificate);
        let mut login_options = self.client.login_options.clone();
        login_options.capabilities.remove(CapabilityFlags::CLIENT_SSL);
        let (target, user) = (&server.target, &self.client.user);
        let attributes = self.client.has_attributes();
        let on_behalf =
            Login { target, user, login_options: &login_options, attributes, is_repeated: true };
        let mut port = Backend::log_in(&self.shared.connector, on_behalf, login).await?;
        port.run(&self.state.since(0, attributes)).await?;
        Ok(port)
    }
}

fn unavailable(message: String) -> Error {
    Error::Verbatim { code: Code::BINLOG_SERVER, number: 1053, state: "08S01", message }
}

/// A SET of one of [`VARIABLES`]. [pure]
fn sets_reader_variable(sql: &[u8]) -> bool {
    let mut tokens = Cursor::new(Lexer::logged(sql)).upcoming();
    if !tokens.next().is_some_and(|first| first.is("SET")) {
        return false;
    }
    let mut before = [Token::Symbol(b' '), Token::Symbol(b',')];
    tokens.any(|token| {
        let is_target =
            before == [Token::Symbol(b','), Token::Symbol(b'@')] && token.is_any(&VARIABLES);
        before.swap(0, 1);
        before[1] = token;
        is_target
    })
}

/// Returns when a dump should reconnect, because its member may be cut off and another one is healthy.
async fn better_member(fleet: &Fleet, server: &BinlogServer) {
    let mut healthy_at = Instant::now();
    while healthy_at.elapsed() < MOVE_AFTER {
        sleep(Duration::from_secs(1)).await;
        let mut healthy = fleet.binlog_servers();
        healthy.retain(|one| one.is_current);
        let stays = healthy.is_empty() || healthy.iter().any(|one| one.target == server.target);
        if stays {
            healthy_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replication_clients_variables_hand_a_session_over() {
        for (sql, expected) in [
            ("SET @master_binlog_checksum= @@global.binlog_checksum", true),
            ("/* x */ set @Source_Heartbeat_Period = 1", true),
            ("SET @plimsoll_binlog = 1", true),
            ("SET @a = 1, @plimsoll_binlog = 1", true),
            ("SET @a = @slave_uuid", false),
            ("SET @master_id = 7", false),
            ("SET @@plimsoll_binlog = 1", false),
            ("SELECT @slave_uuid", false),
        ] {
            assert_eq!(sets_reader_variable(sql.as_bytes()), expected, "{sql}");
        }
    }
}
