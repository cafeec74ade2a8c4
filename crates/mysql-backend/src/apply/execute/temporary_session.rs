//! Keeps the applier's session and the table `plimsoll.temporary_tables` in step with the source's temporary tables.

use plimsoll_mysql::binlog::FormatDescription;
use plimsoll_mysql::server::session_state::LOCK_WAITS;
use plimsoll_mysql::server::{quote, quote_name};
use wal::Lsn;

use super::temporary::Table;
use super::worker::Worker;
use crate::apply::Error;
use crate::apply::plan::changes::Changes;
use crate::apply::statements::variables;
use crate::apply::table_name::{TableName, same_name};

impl Worker<'_> {
    /// Called with each format description. A source that has restarted has no temporary tables, and after a crash
    /// it has logged no DROP for them.
    pub async fn drop_temporary_tables_after_restart(&mut self) -> Result<(), Error> {
        if !std::mem::replace(&mut self.temporary.loaded, true) {
            let rows = self.session.rows("SELECT * FROM plimsoll.temporary_tables").await?;
            for row in &rows {
                let bad = || Error::BadRow { table: "temporary_tables", found: format!("{row:?}") };
                self.temporary.tables.push(Table::parse(row).ok_or_else(bad)?);
            }
            // Their statements will be executed again.
            let applied = self.at.map_or(0, Lsn::get);
            self.discard(|table| table.lsn > applied).await?;
        }
        let (started, lsn) =
            (FormatDescription::decode(&self.format.event)?.created, self.format.lsn);
        self.discard(|table| table.lsn < lsn.get() && table.seconds <= started).await
    }

    /// Before a transaction of record `lsn`, outside any server transaction: checks that it needs no lost table,
    /// and lists the tables that it creates.
    pub async fn before_temporary_tables(
        &mut self,
        lsn: Lsn,
        changes: &Changes,
    ) -> Result<(), Error> {
        if let Some(server_id) = changes.server_id {
            // After a failover, the new source's connections reuse the ids of the former one's.
            self.discard(|table| table.connection.server_id != server_id).await?;
        }
        let Some(summary) = changes.statements.as_ref().filter(|it| it.uses_temporary_tables())
        else {
            return Ok(());
        };
        for name in self.temporary.lost(summary) {
            let named = summary.names.iter().any(|named| same_name(named, &name));
            // A trigger or function can use it without the statement naming it.
            if named || summary.thread_specific && self.is_permanent(&name).await? {
                let what = format!(
                    "it needs the temporary table {} of source connection {}, which was lost when \
                     the applier's previous session ended. Make its changes to permanent tables by \
                     hand and skip the transaction, or rebuild this replica",
                    name.display(),
                    summary.connection.thread_id
                );
                return Err(Error::StatementEvent { what });
            }
        }
        for table in self.temporary.after(summary, lsn).iter().filter(|it| it.lsn == lsn.get()) {
            let values = format!("{},{},{}", table.key(), table.lsn, table.seconds);
            let sql = format!("REPLACE INTO plimsoll.temporary_tables VALUES ({values})");
            self.session.execute_unbounded(sql).await?;
        }
        Ok(())
    }

    /// After the checkpoint has passed record `lsn`.
    pub async fn after_temporary_tables(
        &mut self,
        lsn: Lsn,
        changes: &Changes,
    ) -> Result<(), Error> {
        let Some(summary) = changes.statements.as_ref().filter(|it| !it.temporary.is_empty())
        else {
            return Ok(());
        };
        let after = self.temporary.after(summary, lsn);
        for table in std::mem::replace(&mut self.temporary.tables, after) {
            if !self.temporary.tables.iter().any(|kept| kept.key() == table.key()) {
                self.unlist(&table).await?;
            }
        }
        Ok(())
    }

    /// Sets the connection and the context events of a DDL statement. They stay until [`Worker::leave_connection`].
    pub async fn enter_connection(&mut self, changes: &Changes) -> Result<(), Error> {
        let Some(summary) = &changes.statements else { return Ok(()) };
        for assignment in variables::user_variables(&summary.ddl_variables) {
            self.limit.check(assignment.len())?;
            self.session.execute_unbounded(assignment).await?;
        }
        let (id, numbers) =
            (summary.connection.thread_id, variables::numbers(&summary.ddl_variables));
        self.session.execute(format!("SET pseudo_thread_id={id}{numbers}")).await?;
        Ok(())
    }

    /// Undoes [`Worker::enter_connection`].
    pub async fn leave_connection(&mut self, changes: &Changes) -> Result<(), Error> {
        let Some(summary) = &changes.statements else { return Ok(()) };
        let own = format!("SET pseudo_thread_id={}", self.session.id()).into_bytes();
        self.session.execute([own, variables::release(&summary.ddl_variables)].concat()).await?;
        Ok(())
    }

    async fn is_permanent(&mut self, name: &TableName) -> Result<bool, Error> {
        let literal = |bytes| quote(&String::from_utf8_lossy(bytes));
        let sql = format!(
            "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
            literal(&name.database),
            literal(&name.table)
        );
        Ok(self.session.value(sql).await?.is_some())
    }

    /// Drops and forgets the tables that no longer exist at the source.
    async fn discard(&mut self, gone: impl Fn(&Table) -> bool) -> Result<(), Error> {
        while let Some(index) = self.temporary.tables.iter().position(&gone) {
            let table = self.temporary.tables.swap_remove(index);
            let name =
                [quote_name(&table.name.database), quote_name(&table.name.table)].join(&b'.');
            if table.open {
                let sql = format!(
                    "SET pseudo_thread_id={};DROP TEMPORARY TABLE IF EXISTS {};SET pseudo_thread_id={}",
                    table.connection.thread_id,
                    String::from_utf8_lossy(&name),
                    self.session.id()
                );
                self.session.execute_unbounded(sql).await?;
            }
            self.unlist(&table).await?;
        }
        Ok(())
    }

    async fn unlist(&mut self, table: &Table) -> Result<(), Error> {
        let sql = format!(
            "DELETE FROM plimsoll.temporary_tables WHERE (server_id,thread_id,db,name) = ({});\
             SET {LOCK_WAITS}",
            table.key()
        );
        self.session.execute_unbounded(sql).await?;
        Ok(())
    }
}
