//! A file of root in the primary's data directory ruins no standby. A playground's servers could read it.

use super::operator::{DB1, DB2, with_page};
use crate::support::{Context, ensure};

#[test]
fn a_rebuild_and_a_rewind_do_not_begin_long() {
    with_page("pitr", async |operator| {
        operator.shell(DB1, "create_server; systemctl start $UNIT").await?;
        operator.create_cluster().await?;
        operator.add_standby().await?;
        operator.insert(DB1, 1).await?;
        operator.shell(DB1, "install -m600 $PGDATA/postgresql.conf $PGDATA/conf.bak").await?;
        let rebuilt = operator.shell(DB1, "plimsoll member rebuild db2 --yes").await;
        let refusal = format!("{:#}", rebuilt.err().context("it was rebuilt")?);
        ensure!(refusal.contains("conf.bak"), "{refusal}");
        operator.until_orders(DB2, "1").await?;
        operator.until_protected(DB1, DB2).await?;

        operator.hosts[DB2].sql(&["SELECT pg_promote(false)"]).await?;
        operator.until_alarm("cannot run pg_rewind").await?;
        operator.shell(DB1, "rm $PGDATA/conf.bak").await?;
        operator.insert(DB1, 2).await?;
        operator.until_orders(DB2, "1 2").await
    });
}
