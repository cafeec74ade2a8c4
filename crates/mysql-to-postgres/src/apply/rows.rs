//! Collects row changes, and sends them.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use plimsoll_mysql::binlog::RowsEvent;
use plimsoll_mysql::changes::{self, RowChange, Value};
use wal::Lsn;

use super::arrays::LARGE_BYTES;
use super::binding::Binding;
use super::foreign_keys::Link;
use super::plan::Plan;
use super::replica::Replica;
use super::statements::Statements;
use crate::Error;
use crate::convert::{Cells, Converter, Replacements};
use crate::layout::Type;
use crate::schema::{Action, Cause, IndexKind, Lost, Misleading, TableName, is_system_database};

/// Pending rows are sent from this size on (I14).
const FLUSH_BYTES: usize = 4 << 20;
/// What a pending row costs in memory besides its cells.
const ROW_OVERHEAD: usize = 128;

/// A large row is not worth a copy, and its buffer is not worth keeping.
fn contents(scratch: &mut Vec<u8>) -> Vec<u8> {
    if scratch.len() >= LARGE_BYTES { std::mem::take(scratch) } else { scratch.clone() }
}

impl Replica {
    fn known_plan(&mut self, logged: &Arc<changes::Table>) -> Option<Arc<Plan>> {
        if let Some(plan) = self.last_plan.as_ref().filter(|plan| Arc::ptr_eq(&plan.logged, logged))
        {
            return Some(Arc::clone(plan));
        }
        let name = self.catalog.schema.context.table_name(&logged.database, &logged.name);
        let plan = Arc::clone(self.plans.get(&name).filter(|plan| plan.logged == *logged)?);
        Some(Arc::clone(self.last_plan.insert(plan)))
    }

    /// For a table map that differs from the table's last one, if only in its id.
    async fn plan(&mut self, lsn: Lsn, logged: &Arc<changes::Table>) -> Arc<Plan> {
        self.check_definition(lsn, logged).await;
        let name = self.catalog.schema.context.table_name(&logged.database, &logged.name);
        let plan = Arc::new(self.new_plan(name.clone(), logged));
        self.plans.insert(name, Arc::clone(&plan));
        Arc::clone(self.last_plan.insert(plan))
    }

    fn new_plan(&mut self, name: TableName, logged: &Arc<changes::Table>) -> Plan {
        let tables = &self.catalog.schema.tables;
        if tables.get(&name).is_some_and(|table| table.engine == "mrg_myisam") {
            let parts = tables.values().filter(|table| table.engine == "myisam");
            for part in parts.map(|table| table.name.clone()).collect::<Vec<_>>() {
                self.withdraw(
                    &part,
                    Lost::unknown(format!(
                        "it may be part of the MERGE table {name}, which was written"
                    )),
                );
            }
        }
        let links = self.links.from(&name).to_vec();
        let table = self.catalog.schema.tables.get(&name);
        let is_needed = self.catalog.layouts.contains_key(&name) || !links.is_empty();
        let bound = table
            .filter(|table| table.stale.is_none() && is_needed)
            .map(|table| Binding::checked(table, logged, self.catalog.schema.context.mariadb));
        if table.is_none() && !is_system_database(&name.database) {
            if self.selection.wants(&name) && !self.catalog.schema.context.is_ahead {
                self.read_definitions_again(format!(
                    "the log has rows of the unknown table {name}"
                ));
            }
            self.withdraw_descendants(&name);
        }
        let binding = bound.and_then(|bound| bound.map_err(|why| self.doubt(&name, &why)).ok());
        let misleading = self.catalog.current(&name).and_then(|(table, _)| Misleading::of(table));
        let statements = self.catalog.current(&name).map(|(table, layout)| {
            Arc::new(Statements::new(table, layout, self.is_partial(layout)))
        });
        let versioned = self.catalog.schema.tables.get(&name).filter(|table| table.versioned);
        let row_end = versioned.and_then(|table| {
            let unique = table
                .indexes
                .iter()
                .find(|index| matches!(index.kind, IndexKind::Primary | IndexKind::Unique));
            unique
                .and_then(|index| table.position(index.columns.last()?))
                .or(table.columns.len().checked_sub(1))
        });
        let mut reachable = self.links.reachable(&name);
        let is_cyclic = reachable.iter().any(|link| link.child == name);
        reachable.retain(|link| link.is_collated);
        Plan {
            logged: Arc::clone(logged),
            name,
            binding,
            statements,
            links,
            collated: reachable,
            is_cyclic,
            row_end,
            misleading,
        }
    }

    /// Applies one row's change, and its cascades.
    pub(super) async fn row(&mut self, lsn: Lsn, change: &RowChange) -> Result<(), Error> {
        let plan = match self.known_plan(&change.table) {
            Some(plan) => plan,
            None => Box::pin(self.plan(lsn, &change.table)).await,
        };
        let Some(binding) = &plan.binding else { return Ok(()) };
        if plan.misleading.as_ref().is_some_and(Misleading::needs_zone) && self.zone_is_unknown() {
            Box::pin(self.ask_default_zone(None)).await;
        }
        let image =
            |row| Option::as_ref(row).map_or(Some(None), |row| binding.values(row).map(Some));
        let (Some(before), Some(after)) = (image(&change.before), image(&change.after)) else {
            self.withdraw(
                &plan.name,
                Lost::unknown("it was written without binlog_row_image=FULL"),
            );
            if change.before.is_some() && !plan.links.is_empty() {
                self.withdraw_descendants(&plan.name);
            }
            return Ok(());
        };
        let (before, after) = (before.as_deref(), after.as_deref());
        let changes_parent = before.is_some_and(|before| {
            let differs = |at: &usize| after.is_none_or(|after| before[*at] != after[*at]);
            plan.row_end.iter().any(differs)
                || plan.links.iter().any(|link| link.parent_columns.iter().any(differs))
        });
        let is_unlogged =
            change.flags & (RowsEvent::NO_FOREIGN_KEY_CHECKS | RowsEvent::CASCADES_ARE_ROWS) == 0;
        let acts = |link: &Arc<Link>| link.action(after.is_some()) != Action::Restrict;
        if changes_parent && is_unlogged && plan.row_end.is_some() {
            for link in &plan.links {
                self.cannot_cascade(link, "that table is system-versioned");
            }
        }
        let cascades =
            changes_parent && is_unlogged && plan.row_end.is_none() && plan.links.iter().any(acts);
        // The cascades of consecutive deletes from one table run together.
        let joins = cascades
            && after.is_none()
            && self.cascades.first().is_some_and(|first| first.link.parent == plan.name);
        if !joins && !self.cascades.is_empty() {
            self.flush().await?;
        }
        if cascades && !joins && !plan.collated.is_empty() {
            self.check_collated(&plan.collated).await?;
        }
        if changes_parent && !is_unlogged {
            // This can leave children without a parent.
            self.orphans.retain(|_, known| known.link.parent != plan.name);
        }
        if let Err(lost) = self.add(&plan, (before, after), change.flags) {
            self.pending.remove(&plan.name);
            self.withdraw(&plan.name, lost);
        }
        if let Some(before) = before.filter(|_| cascades) {
            self.note_cascades(&plan.links, before, after);
            self.pending_bytes += ROW_OVERHEAD * plan.links.len();
        }
        if self.pending_bytes >= FLUSH_BYTES || cascades && (after.is_some() || plan.is_cyclic) {
            self.flush().await?;
        }
        Ok(())
    }

    /// # Errors
    /// Why the table cannot follow.
    fn add(
        &mut self,
        plan: &Plan,
        (before, after): (Option<&[&Value]>, Option<&[&Value]>),
        flags: u16,
    ) -> Result<(), Lost> {
        let name = &plan.name;
        let (Some(statements), Some((table, layout))) =
            (&plan.statements, self.catalog.current(name))
        else {
            return Ok(());
        };
        let zone = self.catalog.schema.context.default_zone.as_ref();
        let corrected = plan.misleading.as_ref().zip(after).map(|(columns, after)| {
            columns.correct(table, (before, after), zone, self.selection.replaces)
        });
        let corrected = corrected.transpose().map_err(|column| {
            Lost::unknown(format!("the binlog lacks the value of its virtual column {column}, which depends on the AUTO_INCREMENT column or the time zone"))
        })?;
        let corrected: Option<Vec<&Value>> = corrected.as_ref().map(|row| row.iter().collect());
        let after = corrected.as_deref().or(after);
        let (mut bytes, mut uncounted) = (ROW_OVERHEAD, Replacements::default());
        let mut cells = |values: &[&Value], columns: &[usize], is_stored: bool| {
            self.scratch.clear();
            let replacements = if is_stored { &mut self.replacements } else { &mut uncounted };
            let converted = Converter { table, layout, selection: &self.selection }.row(
                values,
                columns,
                &mut self.scratch,
                self.selection.replaces.then_some(replacements),
            );
            bytes += self.scratch.len();
            converted
                .map(|()| contents(&mut self.scratch))
                .map_err(|why| Lost { why, cause: Cause::Value })
        };
        let old = before.map(|before| cells(before, &statements.identity, false)).transpose()?;
        let new = after.map(|after| cells(after, &statements.all, true)).transpose()?;
        let keyed = after.filter(|_| !layout.key.is_empty());
        let key = keyed.map(|after| cells(after, &layout.key, false)).transpose()?;
        if let Some(after) = after {
            for known in self.orphans.values_mut().filter(|known| known.link.child == *name) {
                known.written.push(Cells(&cells(after, &known.link.columns, false)?));
            }
        }
        self.pending_bytes += bytes;
        if !self.pending.contains_key(name) {
            self.pending.insert(name.clone(), (Arc::clone(statements), Default::default()));
        }
        let Some((_, pending)) = self.pending.get_mut(name) else { return Ok(()) };
        let is_consistent = match (old, key) {
            (old, None) if layout.key.is_empty() => {
                old.into_iter().for_each(|old| pending.delete_keyless(old));
                new.into_iter().for_each(|new| pending.insert_keyless(new));
                true
            }
            // In a DELETE from parent and child, MySQL 9 logs a child's row for the cascade and for the statement.
            (Some(old), None)
                if flags & RowsEvent::CASCADES_ARE_ROWS != 0 && pending.is_deleted(&old) =>
            {
                true
            }
            (Some(old), Some(key)) if old == key => pending.set(key, true, new),
            (old, key) => {
                old.is_none_or(|old| pending.set(old, true, None))
                    && key.is_none_or(|key| pending.set(key, false, new))
            }
        };
        let has_text_key = || layout.key.iter().any(|at| layout.columns[*at].kind == Type::Text);
        match is_consistent {
            true => Ok(()),
            false if has_text_key() => {
                Err(Lost { why: Error::same_key(name, "").to_string(), cause: Cause::Value })
            }
            false => Err(Lost::unknown("the log changes a row that it does not have")),
        }
    }

    /// Sends the pending rows, then runs the pending cascades.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        if self.pending.is_empty() && self.cascades.is_empty() {
            return Ok(());
        }
        self.sent_bytes += std::mem::take(&mut self.pending_bytes);
        let pending = std::mem::take(&mut self.pending);
        let (session, prepared, needs_begin) =
            (&self.session, &self.prepared, !self.in_transaction);
        let begin = async {
            if needs_begin {
                session.batch_execute("BEGIN").await?;
            }
            Ok(())
        };
        let send = pending.into_iter().map(|(name, (statements, pending))| async move {
            Box::pin(statements.send(session, prepared, pending))
                .await
                .map_err(|error| error.at(&name))
        });
        // Requests are sent in the order in which they are first polled.
        let (begun, sent) = join(begin, join_all(send)).await;
        self.in_transaction = true;
        Error::first([begun].into_iter().chain(sent))?;
        self.update_orphans().await?;
        for cascade in std::mem::take(&mut self.cascades) {
            Box::pin(self.run_cascade(cascade, 0)).await?;
        }
        Ok(())
    }
}
