//! Has a table copied again if the source has changed it without a statement in its binlog.

use plimsoll_mysql::changes;
use wal::Lsn;

use super::replica::Replica;
use crate::schema::TableName;

impl Replica {
    /// Call before the first row of a table map in the record `lsn`. One with column names is its own check.
    pub(super) async fn check_definition(&mut self, lsn: Lsn, logged: &changes::Table) {
        let name = self.catalog.schema.context.table_name(&logged.database, &logged.name);
        let is_needed = self.catalog.current(&name).is_some() || !self.links.from(&name).is_empty();
        if is_needed && !logged.has_logged_names() {
            self.check(name, (lsn, logged.id())).await;
        }
    }

    /// Repeats the checks that the source did not answer.
    pub(super) async fn check_postponed(&mut self) {
        let Some(position) = self.position else { return };
        for (name, id) in self.checks.take_due() {
            self.check(name, (position.lsn, id)).await;
        }
    }

    async fn check(&mut self, name: TableName, rows: (Lsn, u64)) {
        let schema = &self.catalog.schema;
        if let Some(table) = schema.tables.get(&name).filter(|table| table.stale.is_none())
            && self.checks.differs(rows, &schema.context, table).await
        {
            self.doubt(&name, "its definition has changed without a statement in the log");
        }
    }
}
