//! A short-lived server connection that looks for sessions and kills them.

use std::time::Duration;

use plimsoll_mysql::protocol::Error;
use plimsoll_mysql::protocol::login::LoginOptions;
use tokio::time::timeout;

use crate::fleet::Target;
use crate::mysql::accounts::users::User;
use crate::mysql::backend::literal::number;
use crate::mysql::backend::open::Connector;
use crate::mysql::backend::{Backend, ConnectionNumber};
use crate::mysql::builtin::KillMode;

/// For the login, and for each statement.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const UNKNOWN_THREAD: u16 = 1094;
const LATE: Error = Error::Closed { during: "waiting for an answer to KILL" };

/// A thread in the server's process list.
#[derive(Debug, Default)]
pub struct Thread {
    /// Empty if this account may not see the thread.
    pub account: Vec<u8>,
    /// Killing it would make MariaDB return OK to its whole commit group, without the quorum.
    pub holds_commit_group: bool,
}

/// Logged in under the account of a router user.
pub struct Control(Backend);

impl Control {
    pub async fn open(
        connector: &Connector,
        target: &Target,
        user: &User,
    ) -> Result<Control, Error> {
        let login_options = LoginOptions::default();
        let opening =
            Box::pin(Backend::open(connector, target, user, &login_options, ConnectionNumber(0)));
        Ok(Control(timeout(ANSWER_WITHIN, opening).await.map_err(|_| LATE)??.0))
    }

    pub fn target(&self) -> &Target {
        &self.0.target
    }

    pub fn id(&self) -> u32 {
        self.0.greeting.session
    }

    /// The first row of a statement's result; empty if it has none.
    pub async fn row(&mut self, sql: &str) -> Result<Vec<Option<Vec<u8>>>, Error> {
        let rows = timeout(ANSWER_WITHIN, self.0.select(sql, false)).await.map_err(|_| LATE)??;
        Ok(rows.rows.into_iter().next().unwrap_or_default())
    }

    /// The thread that holds each of these locks.
    pub async fn holders(&mut self, names: &[String]) -> Result<Vec<Option<u32>>, Error> {
        let columns: Vec<_> = names.iter().map(|name| format!("IS_USED_LOCK('{name}')")).collect();
        let row = self.row(&format!("SELECT {} LIMIT 1", columns.join(", "))).await?;
        let thread = |value: &Option<Vec<u8>>| number(value.as_deref()?)?.try_into().ok();
        Ok(row.iter().map(thread).collect())
    }

    /// Holds a lock until the connection is closed, unless another connection has it.
    pub async fn hold(&mut self, name: &str) -> Result<(), Error> {
        self.row(&format!("DO GET_LOCK('{name}', 0)")).await.map(drop)
    }

    pub async fn thread(&mut self, id: u32) -> Result<Thread, Error> {
        let sql = format!(
            "SELECT user, state FROM information_schema.processlist WHERE id = {id} LIMIT 1"
        );
        let mut row = self.row(&sql).await?.into_iter().map(Option::unwrap_or_default);
        let (account, state) = (row.next().unwrap_or_default(), row.next().unwrap_or_default());
        let waits = state.starts_with(b"Waiting for semi-sync ACK");
        Ok(Thread { account, holds_commit_group: waits && self.0.greeting.is_mariadb() })
    }

    /// A thread that has ended meanwhile is no error.
    pub async fn kill(&mut self, thread: u32, mode: KillMode) -> Result<(), Error> {
        match self.row(&mode.statement(thread.into())).await {
            Ok(_) | Err(Error::Server { code: UNKNOWN_THREAD, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Without `COM_QUIT` the server would log an aborted connection.
    pub async fn close(self) {
        self.0.close().await;
    }
}
