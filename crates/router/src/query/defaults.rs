//! Gives the connections for reads the source's defaults. Only a server's first read waits for that.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::time::{Instant, sleep, timeout};

use super::Api;
use super::pools::Access;
use crate::defaults::{CHARSETS, Dialect, Scope, Variables};
use crate::fleet::Target;

const EVERY: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Every request has the same values for these.
#[rustfmt::skip]
const FIXED: [&str; 9] = [
    "autocommit", "completion_type", "max_execution_time", "max_statement_time", "sql_auto_is_null", "sql_mode",
    "sql_select_limit", "time_zone", "wait_timeout",
];

/// Setting these can need a privilege, without which every read would fail.
const RESTRICTED: [&str; 2] = ["default_collation_for_utf8mb4", "max_error_count"];

impl Api {
    /// Compares the servers that are in use with the source, until it is dropped.
    pub(super) async fn follow_defaults(self) {
        loop {
            sleep(EVERY).await;
            for target in self.pools.read_lately() {
                self.compare_defaults(&target).await;
            }
        }
    }

    /// Without an answer from both servers, the pool stays as it is.
    pub(super) async fn compare_defaults(&self, target: &Target) {
        let comparing = async {
            let (wanted, _) = self.globals(&self.fleet.source().ok()?).await?;
            let (found, dialect) = self.globals(target).await?;
            Some((wanted.statement(&found, dialect), wanted))
        };
        let compared = timeout(ANSWER_WITHIN, Box::pin(comparing)).await.ok().flatten();
        self.pools.set_defaults(target, compared);
    }

    async fn globals(&self, target: &Target) -> Option<(Variables, Dialect)> {
        let flavor = self.flavor().await.ok()?;
        let mut conn =
            self.pools.get(target, Access::Defaults, Instant::now() + ANSWER_WITHIN).await.ok()?;
        let dialect = Dialect { flavor, version: conn.server_version() };
        let value: Vec<u8> =
            conn.query_first::<Option<_>, _>(dialect.query(Scope::Global)).await.ok()???;
        Some((
            Variables::read(&value).without(&FIXED).without(&RESTRICTED).without(&CHARSETS),
            dialect,
        ))
    }
}
