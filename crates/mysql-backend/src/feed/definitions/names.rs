//! Names the columns of a table map that lacks them (I31).

use std::collections::HashMap;
use std::sync::Arc;

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::changes::Table;
use plimsoll_mysql::changes::defined::Defined;
use plimsoll_mysql::changes::statement::is_dml;
use wal::Body;

use super::tracked::Tracked;
use super::{Definitions, Question, Scope, has_new_server};
use crate::apply::sql::effect::TableName;
use crate::schema::{self, Context, RowDefinition, StoredLabel, is_system_database};

/// What is known at the position.
#[derive(Default)]
pub(super) struct Names {
    /// From the first table map without names on.
    tracked: Option<Tracked>,
    /// Since the last DDL.
    tables: HashMap<TableName, RowDefinition>,
}

/// Where a definition is looked for, in this order.
#[derive(Clone, Copy)]
enum Origin {
    Tracked,
    EarlierRecord,
    Server,
    LaterRecord,
    /// From before a failover.
    Inherited,
}

impl Definitions {
    /// Call with each statement, before the next change is read.
    pub(in crate::feed) fn track(&self, database: &str, text: &str, event: &Event) {
        if !self.names_columns || is_dml(text, event) {
            return;
        }
        let state = &mut *self.state();
        state.names.tables.clear();
        if let Some((tracked, lsn)) = state.names.tracked.as_mut().zip(state.position) {
            tracked.follow(lsn, (database, text), event);
        }
    }

    /// Call with each record that is no transaction.
    pub(in crate::feed) fn see(&self, body: &Body) {
        if self.names_columns && (has_new_server(body) || schema::is_record(body)) {
            let state = &mut *self.state();
            (state.names, state.failed_at) = (Names::default(), None);
            state.answers.clear();
        }
    }

    pub(super) fn name_columns(&self, logged: &Table) -> Result<Option<Arc<Defined>>, String> {
        if !self.names_columns || is_system_database(&logged.database) {
            return Ok(None);
        }
        let name = (logged.database.clone(), logged.name.clone());
        if let Some(Ok(defined)) = self.state().names.tables.get(&name).map(|it| it.fit(logged)) {
            return Ok(Some(defined));
        }
        let mut why = "its definition at this position is not known".to_owned();
        // The one that fits with the fewest unknown labels.
        let mut found: Option<(usize, RowDefinition, Arc<Defined>)> = None;
        for origin in [
            Origin::Tracked,
            Origin::EarlierRecord,
            Origin::Server,
            Origin::LaterRecord,
            Origin::Inherited,
        ] {
            if found.is_some() && matches!(origin, Origin::EarlierRecord) {
                continue;
            }
            let Some(definition) = self.definition(origin, &name) else { continue };
            match definition.fit(logged) {
                Ok(defined) => {
                    let unknown = definition.unknown_labels();
                    if found.as_ref().is_none_or(|(fewest, ..)| unknown < *fewest) {
                        found = Some((unknown, definition, defined));
                    }
                    if unknown == 0 {
                        break;
                    }
                }
                Err(misfit) => why = misfit,
            }
        }
        if let Some((_, definition, defined)) = found {
            self.state().names.tables.insert(name, definition);
            return Ok(Some(defined));
        }
        let mut state = self.state();
        state.missed = state.failed_at.is_some();
        Err(format!(
            "a row of {} without column names ({why}; take a new snapshot, and set \
             binlog_row_metadata=FULL if the source has that)",
            logged.display()
        ))
    }

    fn definition(&self, origin: Origin, table: &TableName) -> Option<RowDefinition> {
        let (log, position) = (self.log.as_ref()?, self.state().position?);
        match origin {
            Origin::Tracked => {
                self.state().names.tracked.as_ref().filter(|it| !it.is_inherited)?.table(table)
            }
            Origin::EarlierRecord => {
                let tracked = Tracked::before(log, position, table, &self.monitor()).ok()??;
                self.state().names.tracked = Some(tracked);
                self.definition(Origin::Tracked, table)
            }
            Origin::Inherited => self.state().names.tracked.as_ref()?.table(table),
            Origin::Server => {
                let answer = self.ask(&Question::Definition(Scope::table(&table.0, &table.1)))?;
                let ([flavor, sql], more) = answer.rows.first()?.split_first_chunk()?;
                let context = Context { mariadb: flavor == "MariaDB", ..Context::default() };
                let name = context.table_name(&table.0, &table.1);
                let mut read = schema::read_definition(&context, name, sql.as_bytes()).ok()?;
                // An older build sends none.
                let labels: Option<Vec<StoredLabel>> =
                    more.first().and_then(|json| serde_json::from_str(json).ok());
                schema::restore_labels(&mut read, &labels.unwrap_or_default());
                RowDefinition::of(&read, context.mariadb)
                    .filter(|_| self.held(&answer, table, None))
            }
            Origin::LaterRecord => Tracked::after(log, position, table, &self.monitor()).ok()?,
        }
    }
}
