//! Checks that a write is committed and that the quorum has it, before its request is answered.

use mysql_async::Conn;
use mysql_async::consts::StatusFlags;
use mysql_async::prelude::Queryable;
use plimsoll_mysql::server::Flavor;
use plimsoll_mysql::server::own_gtid;
use wal::Timestamp;

use super::{Api, Error};
use crate::fleet::{Commit, Target};

const LEFT_OPEN: &str = "the statement began a transaction and did not commit it";

impl Api {
    /// After a statement at the source has succeeded. `before` is what the cluster had committed before it was sent.
    ///
    /// # Errors
    /// [`Error::RolledBack`] if it has left a transaction open; [`Error::Unknown`].
    pub(super) async fn durable(
        &self,
        conn: &mut Conn,
        target: &Target,
        before: Option<Timestamp>,
    ) -> Result<(), Error> {
        let open = StatusFlags::SERVER_STATUS_IN_TRANS;
        if conn.last_ok_packet().is_some_and(|ok| ok.status_flags().contains(open)) {
            return Err(Error::RolledBack(LEFT_OPEN.to_owned()));
        }
        // In observe mode nothing is confirmed, so the GTID is not worth a query.
        let commit =
            if self.fleet.confirms_at(target) { self.last_commit(conn).await } else { None };
        self.confirmed(&commit.unwrap_or(Commit::Unidentified), target, before).await
    }

    /// Waits for the quorum's confirmation. Fails with [`Error::Unknown`] without one.
    pub(super) async fn confirmed(
        &self,
        commit: &Commit,
        target: &Target,
        before: Option<Timestamp>,
    ) -> Result<(), Error> {
        let confirmed = self.fleet.confirm(commit, target, before).await;
        confirmed.then_some(()).ok_or_else(|| Error::unknown(target))
    }

    /// The driver has no session tracking, so this takes a query.
    async fn last_commit(&self, conn: &mut Conn) -> Option<Commit> {
        if self.flavor().await.ok()? == Flavor::Mariadb {
            let gtid: Vec<u8> = conn.query_first("SELECT @@last_gtid").await.ok()??;
            return Some(Commit::reported(&gtid));
        }
        let (uuid, executed): (String, String) = conn.query_first(own_gtid::QUERY).await.ok()??;
        Some(Commit::UpTo(vec![own_gtid::last(&uuid, &executed)?]))
    }
}
