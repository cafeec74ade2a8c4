//! Reads the binlog's end for tokens and snapshots, and notes whether it covers every client's writes (I18).

use plimsoll_mysql::server::external::{Writes, expect_server};
use plimsoll_mysql::server::{self, Session};
use plimsoll_node::Error;
use plimsoll_node::config::ServerConfig;
use wal::BinlogPosition;

use super::own_read_only;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::session::open_for_binlog_status;

/// For one epoch.
#[derive(Clone)]
pub(super) struct BinlogEnd {
    pub parts: MysqlParts,
    pub server: ServerConfig,
    /// The epoch's server.
    pub uuid: String,
}

impl BinlogEnd {
    /// `kept` is the session of the last call.
    pub async fn read(self, kept: Option<Session>) -> Result<(Session, BinlogPosition), Error> {
        let mut session = match kept {
            Some(session) => session,
            None => {
                let mut session = open_for_binlog_status(&self.server).await?;
                expect_server(&mut session, &self.uuid).await?;
                session
            }
        };
        let end = server::binlog_end(&mut session).await?;
        // Afterwards: a server that is still the writer was the writer when the token was asked for.
        let elsewhere = self.writes_elsewhere(&mut session).await?;
        self.parts.shared.change(|state| state.in_role.writes_elsewhere = elsewhere);
        Ok((session, end))
    }

    async fn writes_elsewhere(&self, session: &mut Session) -> Result<Option<&'static str>, Error> {
        let (is_read_only, is_replica) = if session.is_external() {
            let Writes { read_only, is_replica, .. } = Writes::read(session).await?;
            (read_only.is_some(), is_replica)
        } else if own_read_only::observes(&self.parts) {
            (server::is_read_only(session).await? && !own_read_only::is_set(&self.parts), false)
        } else {
            (false, false)
        };
        Ok(match (is_read_only, is_replica) {
            (_, true) => Some("the source is a replica, so it may not have a client's write yet"),
            (true, _) => Some("the source is read-only, so clients may write to another server"),
            _ => None,
        })
    }
}
