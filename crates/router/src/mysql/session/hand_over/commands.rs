//! Relays a reader's commands to its binlog port. When the port refuses a write, the session moves to the source's.

use std::io;

use plimsoll_mysql::protocol::packets::HEAD;
use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::{
    BINLOG_DUMP, BINLOG_DUMP_GTID, Command, QUERY, STMT_BULK_EXECUTE, STMT_EXECUTE, STMT_PREPARE,
    pass_file,
};
use plimsoll_mysql::protocol::server::ok::OkPacket;
use plimsoll_mysql::protocol::server::relay::next_bytes;
use plimsoll_mysql::protocol::server::relay::{Kind, Relay, Stop};
use plimsoll_node::explain::Code;
use tokio::time::{Instant, sleep, timeout};

use super::replay::Replay;
use super::{POLL, Port};
use crate::fleet::{Intent, Permit, Target};
use crate::mysql::backend::open::LOGIN_WITHIN;
use crate::mysql::session::Session;
use crate::rejection::Rejection;
use crate::statement::{Impact, is_refused_whole};

impl Session {
    /// Returns the client's dump request.
    pub(super) async fn relay_until_dump(
        &mut self,
        port: &mut Port,
        mut command: Command,
    ) -> io::Result<Command> {
        let mut replay = Replay::default();
        while !matches!(command.payload().first(), Some(&(BINLOG_DUMP | BINLOG_DUMP_GTID))) {
            command.hold_rest(&mut self.client.pipe).await?;
            match self.run_at_port(port, &mut command, &replay).await? {
                Some(error) => self.client.pipe.put_packet(error.sequence, &error.packet),
                None => replay.note(command.payload(), self.sql_of(&command), &self.facts),
            }
            replay.note_status(self.status);
            self.client.pipe.flush().await?;
            tokio::select! {
                received = self.client.pipe.wait() => received?,
                closed = port.backend.pipe.more() => return Err(lost(closed)),
            }
            command = Command::take(&mut self.client.pipe).await?;
        }
        Ok(command)
    }

    /// As [`Session::relay_to_port`], but repeats a refused write at the source, for up to `router.max_wait`.
    async fn run_at_port(
        &mut self,
        port: &mut Port,
        command: &mut Command,
        replay: &Replay,
    ) -> io::Result<Option<Stop>> {
        let deadline = Instant::now() + self.shared.config.max_wait;
        let fleet = self.shared.fleet.clone();
        loop {
            let permit = self.permit_at_port(port, command, deadline).await?;
            let error = tokio::select! {
                error = self.relay_to_port(port, command) => error?,
                // A source that is cut off never answers a COMMIT.
                Some(()) = async { fleet.replaced(&permit.as_ref()?.0).await; Some(()) } => return Err(lost(())),
            };
            drop(permit);
            let Some(error) = error else { return Ok(None) };
            // The port refuses a command before it runs. A procedure that the server stops may have committed a part.
            let by_port = error.packet.ends_with(format!("({})", Code::READER_REFUSED).as_bytes());
            let is_refused = match Rejection::of_packet(&error) {
                Some(Rejection::ReadOnlyServer) => {
                    by_port || is_refused_whole(self.sql_of(command), &self.facts)
                }
                Some(Rejection::ReadOnlyTransaction) => !self.is_at_source(port),
                _ => false,
            };
            let commands = replay
                .commands()
                .filter(|_| is_refused && command.held && Instant::now() < deadline);
            let Some(commands) = commands else { return Ok(Some(error)) };
            if !self.is_at_source(port)
                && let Ok(Some(next)) =
                    timeout(LOGIN_WITHIN, self.open_source_port(&commands)).await
            {
                std::mem::replace(port, next).backend.close().await;
            } else {
                sleep(POLL).await;
            }
        }
    }

    fn is_at_source(&self, port: &Port) -> bool {
        self.shared.fleet.source().is_ok_and(|source| source.name == port.server.target.name)
    }

    async fn open_source_port(&self, commands: &[Vec<u8>]) -> Option<Port> {
        let source = self.shared.fleet.source().ok()?;
        let server = self
            .shared
            .fleet
            .binlog_servers()
            .into_iter()
            .find(|one| one.target.name == source.name)?;
        let mut backend = self.log_in(&server).await.ok()?;
        backend.run(commands).await.ok()?;
        Some(Port { server, backend })
    }

    /// A write waits during a switchover, as in any other session.
    async fn permit_at_port(
        &self,
        port: &Port,
        command: &Command,
        deadline: Instant,
    ) -> io::Result<Option<(Target, Permit)>> {
        let continues = self.status.in_transaction() && !self.status.in_read_only_transaction();
        let impact = Impact::of(self.sql_of(command), &self.facts);
        let writes = impact.writes
            || impact.boundary && continues
            || matches!(command.payload().first(), Some(&(STMT_EXECUTE | STMT_BULK_EXECUTE)));
        match self.shared.fleet.source() {
            Ok(source) if writes && source.name == port.server.target.name => {
                let permit =
                    self.shared.fleet.permit(&source, Intent { continues, writes }, deadline).await;
                Ok(permit.map_err(lost)?.map(|permit| (source, permit)))
            }
            _ => Ok(None),
        }
    }

    /// Passes the answer on as it comes. If it is only an error, returns that instead.
    async fn relay_to_port(
        &mut self,
        port: &mut Port,
        command: &mut Command,
    ) -> io::Result<Option<Stop>> {
        let deprecates_eof = self.client.deprecates_eof();
        let (client, agent) = (&mut self.client.pipe, &mut port.backend.pipe);
        command.send(client, agent).await.map_err(lost)?;
        let Some(expected) =
            Expected::after(command.payload().first().copied().unwrap_or_default())
        else {
            return Ok(None);
        };
        let mut relay = Relay::new(expected, deprecates_eof);
        while agent.received().len() <= HEAD {
            next_bytes(agent, Some(client)).await?;
        }
        let is_error = agent.received()[HEAD] == 0xff;
        while let Some(stop) = relay.next(agent, &mut Some(client)).await.map_err(lost)? {
            if is_error {
                return Ok(Some(stop));
            }
            client.put_packet(stop.sequence, &stop.packet);
            match stop.kind {
                Kind::Ok => {
                    self.status = OkPacket::read(&stop.packet).map_err(lost)?.status.lasting()
                }
                Kind::End(status) => self.status = status.lasting(),
                Kind::WantsFile => {
                    client.flush().await?;
                    pass_file(client, agent, stop.sequence).await.map_err(lost)?;
                }
                Kind::Prepared(_) | Kind::Row | Kind::Failed => {}
            }
        }
        Ok(None)
    }

    /// Empty for a command without SQL.
    pub(super) fn sql_of<'a>(&self, command: &'a Command) -> &'a [u8] {
        match command.payload() {
            [QUERY, rest @ ..] => self.attributes(rest).map_or(&[], |(_, sql)| sql),
            [STMT_PREPARE, sql @ ..] => sql,
            _ => &[],
        }
    }
}

/// The client may be within a packet, so it gets no error.
fn lost<E>(_: E) -> io::Error {
    io::ErrorKind::ConnectionAborted.into()
}
