//! From the distribution's version to 18.

use plimsoll::playground::postgres::Installation;

use super::operator::{DB1, DB2, with_page};
use crate::support::Context;

#[test]
fn an_upgraded_primary_starts_a_new_cluster_on_18_long() {
    with_page("upgrade", async |operator| {
        let program = Installation::find(Some("18"))?.program("pg_upgrade");
        let bin = program.parent().context("no directory")?;
        operator.variables.push(("NEW_BIN", bin.display().to_string()));
        operator.shell(DB1, "create_server; systemctl start $UNIT").await?;
        operator.create_cluster().await?;
        operator.add_standby().await?;
        operator.follow("1.").await?;
        for host in [DB1, DB2] {
            operator.shell(host, "configure $NEW_PGDATA").await?;
        }
        operator.insert(DB1, 1).await?;
        operator.follow("2.").await?;
        operator.hosts.iter_mut().for_each(|host| host.data.set_file_name("new"));
        operator.insert(DB1, 2).await?;
        operator.follow("3.").await?;
        operator.insert(DB1, 3).await?;
        operator.fail_over(DB1, DB2).await?;
        operator.insert(DB2, 4).await?;
        let major = "SELECT current_setting('server_version_num')::int / 10000";
        operator.hosts[DB2].until_sql(major, "18").await?;
        operator.until_orders(DB2, "1 2 3 4").await
    });
}
