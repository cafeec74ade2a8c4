//! One connection to the binlog port. After `login`, it has a session at the local server under its own account
//! (`backend`). A `statement` about binlogs gets the `answers` of the cluster's binlog, at the `snapshot` that it reads.

pub mod account;
mod answers;
pub mod backend;
pub mod effect;
pub mod event_list;
mod login;
mod snapshot;
pub mod statement;
mod variables;
mod writes;

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::{self, Command};
use plimsoll_mysql::protocol::server::pipe::Pipe;
use plimsoll_mysql::protocol::server::table;
use plimsoll_mysql::server::Flavor;
use wal::BinlogPosition;

use self::backend::Backend;
use self::effect::Effect;
use self::snapshot::Pin;
use self::statement::Statement;
use self::writes::Writes;
use crate::binlog::parse_file_name;
use crate::connections::Slot;
use crate::dump;
use crate::dump::request::{Request, settings_query};
use crate::error::Error;
use crate::server::BinlogServer;

struct Session<'a> {
    server: &'a Arc<BinlogServer>,
    client: Pipe,
    backend: Backend,
    user: String,
    /// `mysqlbinlog` does not say whether it runs with `--raw`.
    is_mysqlbinlog: bool,
    pin: Pin,
    writes: Writes,
    /// See [`Request::is_replica`].
    is_replica: bool,
}

/// Runs until the client leaves, or its dump ends.
pub async fn run(server: &Arc<BinlogServer>, slot: &Slot, mut client: Pipe) -> io::Result<()> {
    let Some((backend, hello)) = login::log_in(server, slot, &mut client).await? else {
        return Ok(());
    };
    let program = hello.manner.attributes.as_ref().and_then(|all| all.get("program_name"));
    let mut session = Session {
        server,
        client,
        backend,
        user: String::from_utf8_lossy(&hello.user).into_owned(),
        is_mysqlbinlog: program
            .is_some_and(|name| name == "mysqlbinlog" || name == "mariadb-binlog"),
        pin: Pin::default(),
        writes: Writes::default(),
        is_replica: false,
    };
    while let Some(mut command) = session.next_command().await? {
        let done = match command.payload().first() {
            Some(&(command::BINLOG_DUMP | command::BINLOG_DUMP_GTID)) => {
                match session.dump_request(&command).await {
                    Ok(request) => {
                        // A dump goes on while the local server is down, and holds none of its connections.
                        session.backend.close().await;
                        return Box::pin(dump::run(
                            server,
                            slot,
                            session.client.into_stream(),
                            request,
                        ))
                        .await;
                    }
                    Err(error) => Err(error),
                }
            }
            _ => Box::pin(session.carry_out(&mut command)).await,
        };
        match done {
            Ok(()) => {}
            Err(Error::Closed(error)) => return Err(error),
            Err(error) => {
                if command.pass_rest(&mut session.client, None).await.is_err() {
                    return Ok(());
                }
                session.client.put_packet(command.sequence.wrapping_add(1), &error.packet());
            }
        }
        session.client.flush().await?;
        session.pin.after(session.backend.status);
    }
    session.backend.close().await;
    Ok(())
}

impl Session<'_> {
    fn flavor(&self) -> Flavor {
        self.backend.flavor
    }

    /// `None` if the client has left, or the server has closed its session, as it does after `wait_timeout`.
    async fn next_command(&mut self) -> io::Result<Option<Command>> {
        self.client.rest();
        if self.client.received().is_empty() {
            tokio::select! {
                more = self.client.more() => if more.is_err() { return Ok(None) },
                () = self.backend.closed() => return Ok(None),
            }
        }
        let command = Command::take(&mut self.client).await?;
        Ok((command.payload().first() != Some(&command::QUIT)).then_some(command))
    }

    async fn carry_out(&mut self, command: &mut Command) -> Result<(), Error> {
        self.dispatch(command).await?;
        self.confirm().await
    }

    async fn dispatch(&mut self, command: &mut Command) -> Result<(), Error> {
        let (&kind, rest) =
            command.payload().split_first().ok_or(Error::Malformed("an empty command"))?;
        match kind {
            command::QUERY if command.held => return self.query(command).await,
            // Its end has not been read.
            command::QUERY => self.admit(Effect::Write).await?,
            command::STMT_PREPARE if Statement::of(rest, self.flavor()).is_about_binlogs() => {
                return Err(Error::NotPrepared);
            }
            command::STMT_PREPARE => {
                let is_read = command.held && Effect::of(rest, self.flavor()) == Effect::Read;
                let effect = if is_read { Effect::Read } else { Effect::Write };
                self.admit(effect).await?;
                self.writes.prepared = self.writes.prepared.max(effect);
            }
            command::STMT_EXECUTE | command::STMT_BULK_EXECUTE => {
                self.admit(self.writes.prepared).await?
            }
            command::PROCESS_INFO
            | command::STMT_FETCH
            | command::FIELD_LIST
            | command::STMT_CLOSE
            | command::STMT_SEND_LONG_DATA
            | command::INIT_DB
            | command::PING
            | command::SET_OPTION
            | command::STATISTICS
            | command::STMT_RESET => {}
            command::RESET_CONNECTION => (self.pin, self.writes) = Default::default(),
            // The local server must not list a replica that reads nothing from it.
            command::REGISTER_SLAVE => {
                self.require_privilege().await?;
                self.is_replica = true;
                return self.say_ok(command);
            }
            command::PROCESS_KILL => {
                let id = rest.first_chunk().ok_or(Error::Malformed("COM_PROCESS_KILL"))?;
                return self.kill(command, u32::from_le_bytes(*id).into(), false).await;
            }
            _ => return Err(Error::Unsupported("this command")),
        }
        self.backend.forward(command, &mut self.client, Expected::after(kind)).await
    }

    /// Ids are this port's own. At the local server, the same id could be a waiting COMMIT's (I3).
    async fn kill(&mut self, command: &Command, id: u64, only_query: bool) -> Result<(), Error> {
        let victim = self.server.connections.find(id, &self.user)?;
        match victim.login.filter(|_| only_query && victim.server_id.is_none()) {
            Some(login) => {
                drop(self.backend.rows(&format!("KILL QUERY {}", login.server_connection)).await?)
            }
            None => victim.killed.cancel(),
        }
        self.say_ok(command)
    }

    fn say_ok(&mut self, command: &Command) -> Result<(), Error> {
        let mut packet = BytesMut::new();
        table::ok(&mut packet, 0, self.backend.status);
        self.client.put_packet(command.sequence.wrapping_add(1), &packet);
        Ok(())
    }

    async fn require_privilege(&mut self) -> Result<(), Error> {
        let grants = self.backend.rows("SHOW GRANTS").await?;
        let mut lines = grants.iter().filter_map(|row| row.first()?.as_deref());
        if lines.any(account::grants_replication) { Ok(()) } else { Err(Error::Privilege) }
    }

    async fn dump_request(&mut self, command: &Command) -> Result<Request, Error> {
        if !command.held {
            return Err(Error::TooLarge);
        }
        self.require_privilege().await?;
        let settings =
            self.backend.rows(&settings_query(self.flavor())).await?.pop().unwrap_or_default();
        let mut request = Request::parse(command.payload(), &settings, self.flavor())?;
        request.is_replica = self.is_replica;
        if request.gtids.is_none() {
            request.dialect.fills_gaps = self.is_mysqlbinlog;
            if !request.file.is_empty() && parse_file_name(&request.file).is_none() {
                let position = BinlogPosition::new(request.file.as_str(), request.offset);
                request.replica_has = self.server.member.replica_has(&position).await;
            }
        }
        Ok(request)
    }
}
