//! Opens a MySQL snapshot with a known GTID set, without holding up any COMMIT.
//!
//! A transaction becomes visible in InnoDB before its GTID moves from `gtid_owned` to `gtid_executed`.
//! So a snapshot shows exactly `gtid_executed` if that set is the same before and after, and every
//! session that owned a GTID just after the snapshot still had its InnoDB transaction open later.

use std::time::Duration;

use plimsoll_mysql::binlog::MysqlGtidSet;
use plimsoll_mysql::server::{Session, text};
use plimsoll_node::Error;

use super::begin::OPEN;
use crate::verify::unexpected;

/// Between attempts: INNODB_TRX is a cache that is refreshed only after 100 ms without a reader.
pub const PAUSE: Duration = Duration::from_millis(110);

/// Whether `gtid_executed` tells which transactions a snapshot shows.
pub async fn is_possible(session: &mut Session) -> Result<bool, Error> {
    let sql = "SELECT @@GLOBAL.gtid_mode = 'ON' AND @@GLOBAL.binlog_order_commits";
    Ok(session.value(sql).await?.as_deref() == Some("1"))
}

/// One attempt. `None`: a commit came in between.
pub async fn open(session: &mut Session) -> Result<Option<MysqlGtidSet>, Error> {
    // The cache is fresh if it shows this very statement. One packet keeps the window short.
    let nonce = rand::random::<u64>();
    let sql = format!(
        "ROLLBACK; SET @before = @@GLOBAL.gtid_executed; {OPEN}; SET @owned = @@GLOBAL.gtid_owned; \
         SELECT MAX(trx_query LIKE '%{nonce}%'), JSON_ARRAYAGG(IF(trx_rows_modified > 0, trx_mysql_thread_id, 0)) \
         INTO @fresh, @open FROM information_schema.INNODB_TRX; SET @after = @@GLOBAL.gtid_executed"
    );
    session.execute(sql).await?;
    let row = session.row("SELECT @before, @after, @owned, IF(@fresh, @open, '[]')").await?;
    let executed = text(&row, 0);
    let open: Vec<u64> =
        serde_json::from_str(&text(&row, 3)).map_err(|_| unexpected("INNODB_TRX"))?;
    if executed != text(&row, 1) || !all_open(&text(&row, 2), &open) {
        return Ok(None);
    }
    let executed: String = executed.split_whitespace().collect();
    executed.parse().map(Some).map_err(|_| unexpected("gtid_executed"))
}

/// Whether each owner in `gtid_owned` (`uuid:number#session:number#session,...`) is among `open`. [pure]
fn all_open(owned: &str, open: &[u64]) -> bool {
    owned.split('#').skip(1).all(|rest| {
        let session = rest.split([':', ',']).next().and_then(|id| id.trim().parse().ok());
        session.is_some_and(|session| session != 0 && open.contains(&session))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_without_an_open_transaction_may_be_visible() {
        assert!(all_open("", &[]));
        assert!(all_open("a:7#12:8#13,\nb:1#9", &[0, 9, 12, 13]));
        assert!(!all_open("a:7#12:8#13", &[0, 1, 13]));
        assert!(!all_open("a:7#0", &[0]) && !all_open("a:7#", &[0]));
    }
}
