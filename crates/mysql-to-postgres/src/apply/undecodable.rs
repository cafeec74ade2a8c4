//! Applies a transaction's changes. A value that cannot be decoded stops only its table, and those that it cascades to.

use plimsoll_mysql::changes::{self, Change, Changes};
use plimsoll_mysql_backend::feed::{self, Committed};
use wal::Lsn;

use super::replica::{Replica, YIELD_EVERY};
use crate::Error;
use crate::schema::{Cause, Lost};

impl Replica {
    /// `changes` are those of the record `lsn`, which follows the position.
    pub(super) async fn apply_changes(
        &mut self,
        lsn: Lsn,
        mut changes: Changes,
    ) -> Result<(), Error> {
        let (mut skipped, mut done) = (Vec::new(), 0);
        self.hints.skip(&skipped);
        loop {
            let Some((table, why)) = self.apply_from(lsn, changes, done).await? else {
                return Ok(());
            };
            // The error has ended the changes. They are read again without that table, and go on where they were.
            let is_left = |change: &Change| !matches!(change, Change::Row(row) if row.table.display() == table);
            let applied = self.decoded(self.read_again(lsn)?).map_while(Result::ok);
            done = applied.filter(is_left).count();
            self.stop_table(&table, why);
            skipped.push(table);
            self.hints.skip(&skipped);
            changes = self.read_again(lsn)?;
        }
    }

    fn decoded(&self, changes: Changes) -> Changes {
        changes
            .convert_charsets(true)
            .report_statements(true)
            .with_declared_columns(self.hints.clone())
    }

    /// Applies all but the first `done`. Stops at a value that cannot be decoded, and returns its table and the error.
    async fn apply_from(
        &mut self,
        lsn: Lsn,
        changes: Changes,
        done: usize,
    ) -> Result<Option<(String, String)>, Error> {
        for (number, change) in (1..).zip(self.decoded(changes)) {
            match change {
                Ok(_) if number <= done => {}
                Ok(Change::Row(mut row)) => {
                    if feed::is_partial(&row) && self.catalog.schema.context.mariadb {
                        Box::pin(self.add_generated(lsn, &mut row)).await;
                    }
                    self.row(lsn, &row).await?
                }
                Ok(Change::Statement { database, text, event }) => {
                    Box::pin(self.statement(lsn, &database, &text, &event)).await?
                }
                Err(source) => {
                    return match &source {
                        changes::Error::Value { table, .. } => {
                            Ok(Some((table.clone(), source.to_string())))
                        }
                        _ => Err(feed::Error::Changes { lsn, source }.into()),
                    };
                }
            }
            if number % YIELD_EVERY == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(None)
    }

    fn read_again(&self, lsn: Lsn) -> Result<Changes, Error> {
        let gone = || feed::Error::NoBeginning { lsn };
        let position = self.position.ok_or_else(gone)?;
        let mut reader = Committed::new(self.log.clone(), Some(position.lsn), position.unfinished);
        let step = reader.next(Some(lsn))?.ok_or_else(gone)?;
        Ok(reader.changes(&step)?.ok_or_else(gone)?)
    }

    /// `table` is `database.table`.
    fn stop_table(&mut self, table: &str, why: String) {
        let schema = &self.catalog.schema;
        let names = table.match_indices('.').map(|(at, _)| (&table[..at], &table[at + 1..]));
        let names = names.map(|(database, name)| schema.context.table_name(database, name));
        let lost = Lost { why, cause: Cause::Value };
        for name in names.collect::<Vec<_>>() {
            self.pending.remove(&name);
            self.withdraw(&name, lost.clone());
            self.withdraw_descendants(&name);
        }
    }
}
