//! A standby is restored twice, and the primary is never copied.

use std::fs;

use super::operator::{DB1, DB2, with_page};
use crate::support::ensure;

#[test]
fn standbys_are_seeded_without_copying_the_primary_long() {
    with_page("pgbackrest", async |operator| {
        operator.start_archiving_server().await?;
        // Older than the log and the agents' role.
        operator.shell(DB1, "sudo -u postgres pgbackrest --stanza=main backup").await?;
        operator.create_cluster().await?;
        operator.insert(DB1, 1).await?;
        operator.follow("Add a new member").await?;
        operator.shell(DB1, "plimsoll protect on").await?;
        operator.until_protected(DB1, DB2).await?;

        // This backup has the agent's settings.
        operator.shell(DB1, "sudo -u postgres pgbackrest --stanza=main backup").await?;
        operator.insert(DB1, 2).await?;
        operator.until_orders(DB2, "1 2").await?;
        operator.shell(DB2, "diverge").await?;
        operator.until_alarm("PLM572").await?;
        operator.shell(DB1, "plimsoll resume").await?;
        operator.variables.push(("TIMELINE", "1".to_owned()));
        operator.follow("Replace a member's data").await?;
        operator.insert(DB1, 3).await?;
        operator.until_orders(DB2, "1 2 3").await?;
        operator.hosts[DB2].until_sql("SHOW restore_command", "").await?;

        let log = fs::read_to_string(operator.hosts[DB1].host.home.join("pg/server.log"))?;
        ensure!(log.contains("START_REPLICATION") && !log.contains("BASE_BACKUP"), "{log}");
        operator.fail_over(DB1, DB2).await?;
        operator.insert(DB2, 4).await?;
        operator.until_orders(DB2, "1 2 3 4").await
    });
}
