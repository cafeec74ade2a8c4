//! A dropped table comes back, and stays back.

use super::operator::{DB1, DB2, Operator, with_page};
use crate::support::Result;

const IN_RECOVERY: &str = "SELECT pg_is_in_recovery()";

#[test]
fn a_restored_primary_starts_a_new_cluster_long() {
    with_page("pitr", async |operator| {
        drop_a_table(operator).await?;
        operator.follow("1.").await?;
        operator.hosts[DB1].until_sql(IN_RECOVERY, "f").await?;
        operator.until_orders(DB1, "1 2").await?;
        operator.follow("2.").await?;
        operator.follow("3.").await?;
        operator.insert(DB1, 4).await?;
        operator.fail_over(DB1, DB2).await?;
        operator.insert(DB2, 5).await?;
        operator.until_orders(DB2, "1 2 4 5").await
    });
}

/// The restored server keeps the agent's settings, so its COMMITs still wait.
#[test]
fn only_an_operator_undoes_a_restore_long() {
    with_page("pitr", async |operator| {
        drop_a_table(operator).await?;
        let restore = r#"plimsoll pause
            systemctl stop $UNIT
            sudo -u postgres pgbackrest --stanza=main restore --delta --type=time --target="$TARGET" --target-action=promote
            systemctl start $UNIT"#;
        operator.shell(DB1, restore).await?;
        operator.until_alarm("create a new cluster").await?;
        operator.until_alarm("nothing is replicated: ").await?;
        operator.shell(DB1, "plimsoll resume").await?;
        operator.until_alarm("PLM760").await?;
        operator.until_orders(DB1, "1 2").await?;
        operator.hosts[DB2].until_sql(IN_RECOVERY, "t").await?;

        operator.shell(DB1, "give_up_restore").await?;
        operator.until_protected(DB2, DB1).await?;
        operator.hosts[DB1].until_sql("SELECT to_regclass('orders') IS NULL", "t").await
    });
}

/// Order 1 is in the backup, 2 in the WAL archive, and 3 after the target.
async fn drop_a_table(operator: &mut Operator<'_>) -> Result<()> {
    operator.start_archiving_server().await?;
    operator.create_cluster().await?;
    operator.add_standby().await?;
    operator.insert(DB1, 1).await?;
    operator.shell(DB1, "sudo -u postgres pgbackrest --stanza=main backup").await?;
    operator.insert(DB1, 2).await?;
    // pgBackRest chooses a backup that has ended in an earlier second than the target.
    let target = operator.hosts[DB1].sql(&["SELECT clock_timestamp() FROM pg_sleep(1)"]).await?;
    operator.variables.push(("TARGET", target));
    operator.insert(DB1, 3).await?;
    operator.hosts[DB1].sql(&["DROP TABLE orders"]).await.map(drop)
}
