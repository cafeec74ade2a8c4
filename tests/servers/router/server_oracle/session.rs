//! Steps → packets, for one connection. The router and the server give statements different ids.

use mysql_common::constants::CapabilityFlags;

use super::step::{Execution, HANDLES, Sql, Step};
use crate::servers::router::raw_client::{
    Account, Login, Packet, RawClient, Reply, Sent, put_text,
};
use crate::support::Result;

/// No server gets this far.
const UNKNOWN_ID: u32 = 0x7fff_fff0;
const LONGLONG: u8 = 8;
const STRING: u8 = 254;

/// What the placeholders of `statements.txt` stand for.
#[derive(Debug, Clone)]
pub struct Names {
    pub table: String,
    pub lock: String,
}

#[derive(Default)]
struct Statement {
    id: Option<u32>,
    parameters: usize,
    /// Of all parameters, as last sent.
    kind: Option<u8>,
    has_long_data: bool,
    had_cursor: bool,
    columns: Vec<Packet>,
}

pub struct Session {
    pub client: RawClient,
    names: Names,
    statements: [Statement; HANDLES],
}

impl Session {
    pub async fn open(
        account: &Account,
        login: Login,
        names: Names,
    ) -> Result<(Session, Vec<Packet>)> {
        let (client, reply) = RawClient::connect(account, login).await?;
        Ok((Session { client, names, statements: Default::default() }, reply))
    }

    pub async fn send(&mut self, step: &Step) -> Result<Sent> {
        let (payload, reply) = self.encode(step);
        self.client.send(&payload, reply).await
    }

    pub async fn receive(&mut self, step: &Step, sent: Sent) -> Result<Vec<Packet>> {
        let handle =
            if let Step::Prepare(handle, _) = step { Some(*handle) } else { step.handle() };
        let Some(statement) = handle.map(|handle| &mut self.statements[handle]) else {
            return self.client.receive(sent).await;
        };
        self.client.cached_columns = std::mem::take(&mut statement.columns);
        let reply = self.client.receive(sent).await?;
        statement.columns = std::mem::take(&mut self.client.cached_columns);
        match reply.first() {
            Some(Packet::Prepared { id, .. }) => statement.id = Some(*id),
            // The types may not have arrived.
            Some(Packet::Error { .. }) => statement.kind = None,
            _ => {}
        }
        Ok(reply)
    }

    pub async fn run(&mut self, step: &Step) -> Result<Vec<Packet>> {
        let sent = self.send(step).await?;
        self.receive(step, sent).await
    }

    /// Leaves the session as if the step had been refused.
    pub async fn skip(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Prepare(handle, sql) => {
                // Also ends the meaning of the id -1.
                let invalid = Sql::new(&"?".repeat(sql.parameters()));
                self.run(&Step::Prepare(*handle, invalid)).await?;
            }
            Step::Execute(Execution { handle, .. }) | Step::Bulk { handle, .. } => {
                self.run(&Step::ResetStatement(*handle)).await?;
            }
            _ => {}
        }
        Ok(())
    }

    fn encode(&mut self, step: &Step) -> (Vec<u8>, Reply) {
        let id = step.handle().and_then(|handle| self.statements[handle].id);
        let with_id = |command: u8, rest: &[u8]| {
            [&[command], &id.unwrap_or(UNKNOWN_ID).to_le_bytes()[..], rest].concat()
        };
        match step {
            Step::Query(sql) => {
                let head: &[u8] = match (self.has_attributes(), sql.text.len() % 2) {
                    (false, _) => &[3],
                    (true, 0) => &[3, 0, 1],
                    (true, _) => b"\x03\x01\x01\0\x01\xfe\0\x05trace\x02id",
                };
                (self.with_sql(head, sql), Reply::Results)
            }
            Step::Prepare(handle, sql) => {
                self.statements[*handle] =
                    Statement { parameters: sql.parameters(), ..Statement::default() };
                (self.with_sql(&[0x16], sql), Reply::Prepared)
            }
            Step::Execute(execution) => {
                let head = if execution.as_latest {
                    vec![0x17, 255, 255, 255, 255]
                } else {
                    with_id(0x17, &[])
                };
                (self.execute(head, execution), Reply::Results)
            }
            Step::LongData(handle, len) => {
                self.statements[*handle].has_long_data = true;
                (with_id(0x18, &[vec![0, 0], vec![b'2'; *len]].concat()), Reply::Nothing)
            }
            Step::Fetch(_, rows) => (with_id(0x1c, &rows.to_le_bytes()), Reply::Rows),
            Step::ResetStatement(handle) => {
                self.statements[*handle].has_long_data = false;
                (with_id(0x1a, &[]), Reply::OnePacket)
            }
            Step::CloseStatement(_) => (with_id(0x19, &[]), Reply::Nothing),
            Step::Bulk { handle, resend_types } => {
                (with_id(0xfa, &self.bulk(*handle, *resend_types)), Reply::Results)
            }
            Step::InitDb(name) => ([&[2], name.as_bytes()].concat(), Reply::OnePacket),
            Step::SetOption(option) => {
                ([&[0x1b], &option.to_le_bytes()[..]].concat(), Reply::OnePacket)
            }
            Step::FieldList => ([&[4], self.names.table.as_bytes(), &[0]].concat(), Reply::Columns),
            Step::Reset => (vec![0x1f], Reply::OnePacket),
            Step::ChangeUser { database, collation } => {
                (self.client.change_user(*database, *collation), Reply::Authentication)
            }
            Step::UnknownCommand(command) => (vec![*command], Reply::OnePacket),
            Step::Ping | Step::Pipeline(_) | Step::Switchover => (vec![0x0e], Reply::OnePacket),
        }
    }

    fn has_attributes(&self) -> bool {
        self.client.has(CapabilityFlags::CLIENT_QUERY_ATTRIBUTES)
    }

    fn with_sql(&self, head: &[u8], sql: &Sql) -> Vec<u8> {
        let text = sql.text.replace("{a}", "a.{t}").replace("{b}", "b.{t}");
        let text = text.replace("{t}", &self.names.table).replace("{lock}", &self.names.lock);
        let packet = [head, text.as_bytes()].concat();
        let Some(len) = sql.packet_len else { return packet };
        [&packet[..], b" /*", &vec![b'x'; len - packet.len() - 5], b"*/"].concat()
    }

    fn execute(&mut self, mut packet: Vec<u8>, execution: &Execution) -> Vec<u8> {
        let attributes = self.has_attributes();
        // MariaDB clears this flag in its greeting.
        let mysql = self.client.has(CapabilityFlags::CLIENT_LONG_PASSWORD);
        let statement = &mut self.statements[execution.handle];
        // After an execution with a cursor, MySQL's reply to one without is malformed.
        statement.had_cursor = execution.cursor || mysql && statement.had_cursor;
        let (count, long) = (statement.parameters, std::mem::take(&mut statement.has_long_data));
        packet.extend([u8::from(statement.had_cursor), 1, 0, 0, 0]);
        if count == 0 {
            return packet;
        }
        if attributes {
            packet.push(count as u8);
        }
        let null = execution.value == 0 && !long;
        packet.extend(vec![if null { 0xff } else { 0 }; count.div_ceil(8)]);
        let kind = if long || execution.value.is_multiple_of(2) { STRING } else { LONGLONG };
        let types = statement.kind.replace(kind) != Some(kind) || execution.resend_types;
        packet.push(u8::from(types));
        if types {
            packet.extend([kind, 0, 0][..2 + usize::from(attributes)].repeat(count));
        }
        for _ in usize::from(long)..if null { 0 } else { count } {
            match (kind, execution.packet_len) {
                (STRING, Some(len)) => {
                    let value = vec![b'x'; len - packet.len() - 4];
                    put_text(&mut packet, &value);
                }
                (STRING, None) => put_text(&mut packet, execution.value.to_string().as_bytes()),
                _ => packet.extend(u64::from(execution.value).to_le_bytes()),
            }
        }
        packet
    }

    fn bulk(&mut self, handle: usize, resend_types: bool) -> Vec<u8> {
        let statement = &mut self.statements[handle];
        statement.has_long_data = false;
        let types = statement.kind.replace(LONGLONG) != Some(LONGLONG) || resend_types;
        let mut body = vec![if types { 0x80 } else { 0 }, 0];
        if types {
            body.extend([LONGLONG, 0].repeat(statement.parameters));
        }
        for value in [5_u64, 3] {
            body.extend([&[0], &value.to_le_bytes()[..]].concat().repeat(statement.parameters));
        }
        body
    }
}
