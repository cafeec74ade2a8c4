//! Takes the router's own statements out of a session's commands, and prepares and executes them.

use bytes::Bytes;
use plimsoll_mysql::protocol::server::command::{Command, QUERY, STMT_EXECUTE, STMT_PREPARE};
use plimsoll_mysql::protocol::server::table::{self, Protocol};
use plimsoll_mysql::server::Flavor;

use crate::mysql::backend::ConnectionNumber;
use crate::mysql::builtin::{Request, parse};
use crate::mysql::error::Error;
use crate::mysql::prepared::parameters;
use crate::mysql::prepared::statements::id_of;
use crate::mysql::session::{Session, Stopped};

/// No server connection has this number.
const AT_ROUTER: (ConnectionNumber, u32) = (ConnectionNumber(0), 0);

impl Session {
    /// The statement for the router that a command sends, prepares or executes.
    pub fn own_request(&mut self, command: &Command) -> Option<Request> {
        let (number, rest) = command.payload().split_first().filter(|_| command.held)?;
        match *number {
            QUERY => parse(self.attributes(rest).ok()?.1, &self.facts),
            STMT_PREPARE => parse(rest, &self.facts),
            STMT_EXECUTE => {
                let statement = self.statements.get(id_of(command.payload()).ok()?, "").ok()?;
                parse(&statement.sql, &self.facts)
            }
            _ => None,
        }
    }

    /// Answers the command that [`Session::own_request`] has recognized.
    pub async fn run_own(
        &mut self,
        command: &mut Command,
        request: Request,
    ) -> Result<(), Stopped> {
        match command.payload().first() {
            Some(&STMT_PREPARE) => Ok(self.prepare_own(command, &request)?),
            Some(&STMT_EXECUTE) => {
                let values = self.bound_values(command, request.parameters())?;
                self.answer_request(command, request, &values, Protocol::Binary).await
            }
            _ => self.answer_request(command, request, &[], Protocol::Text).await,
        }
    }

    fn prepare_own(&mut self, command: &Command, request: &Request) -> Result<(), Error> {
        self.statements.forget_latest();
        let sql = Bytes::copy_from_slice(command.payload().get(1..).unwrap_or_default());
        self.statements.room_for(sql.len())?;
        let parameters = u16::try_from(request.parameters());
        let parameters =
            parameters.map_err(|_| Error::Malformed { what: "too many parameters" })?;
        let id = self.statements.next_id();
        self.statements.add(sql, parameters, AT_ROUTER);
        if self.facts.flavor == Flavor::Mysql {
            // Only MariaDB knows the id -1.
            self.statements.forget_latest();
        }
        let columns = super::columns(request);
        let packets =
            table::prepared(id, parameters, columns, self.status, &self.client.login_options);
        self.send_packets(command, &packets);
        Ok(())
    }

    fn bound_values(
        &mut self,
        command: &Command,
        count: usize,
    ) -> Result<Vec<parameters::Value>, Error> {
        let malformed = |_| Error::Malformed { what: "COM_STMT_EXECUTE" };
        let (payload, attributes) = (command.payload(), self.client.has_attributes());
        let execution = self.statements.execution(payload, attributes)?;
        let id = id_of(payload).map_err(malformed)?;
        let statement = self.statements.get(id, "mysqld_stmt_execute")?;
        if std::mem::take(&mut statement.has_long_data) {
            let what = "SET plimsoll_… and KILL take no long data; bind the value as a string";
            return Err(Error::Malformed { what });
        }
        let with_types = statement.execute(payload, &execution, id);
        parameters::read(&with_types, count, attributes).map_err(malformed)
    }
}
