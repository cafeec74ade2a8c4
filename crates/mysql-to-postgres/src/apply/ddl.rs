//! Applies the source's statements, and changes of the member's configuration, to the tables.

use plimsoll_mysql::binlog::{Checksum, Event, QueryEvent, QueryRole};
use plimsoll_mysql::changes::statement::query_body;
use plimsoll_mysql_backend::feed;
use wal::Lsn;

use super::moves::{self, Move};
use super::replica::Replica;
use super::reshape::{Reshape, Steps};
use crate::Error;
use crate::layout::{Layout, names};
use crate::schema::{self, Change, Statement, Table, TableName};

impl Replica {
    pub(super) async fn statement(
        &mut self,
        lsn: Lsn,
        database: &str,
        text: &str,
        event: &Event,
    ) -> Result<(), Error> {
        let unreadable = |source| feed::Error::Changes { lsn, source };
        // A checksum only lengthens the event's own text, which is not used.
        let body = query_body(event, Checksum::None).map_err(unreadable)?.unwrap_or_default();
        let query = QueryEvent::decode(&body).map_err(|error| unreadable(error.into()))?;
        let session = query.session().map_err(|error| unreadable(error.into()))?;
        let role = QueryEvent { text: text.as_bytes(), ..query }.role();
        if matches!(role, QueryRole::Savepoint | QueryRole::RollbackTo | QueryRole::Rollback) {
            return Ok(());
        }
        self.flush().await?;
        let statement = Statement {
            text,
            database,
            session,
            seconds: event.header.timestamp,
            error: query.error_code,
        };
        let context = self.catalog.schema.context.clone();
        let outcome = schema::follow(&mut self.catalog.schema, &statement);
        if let Some(why) = outcome.incomplete {
            self.read_definitions_again(why);
        }
        if outcome.changes.is_empty() && context == self.catalog.schema.context {
            return Ok(());
        }
        self.begin().await?;
        let moves = self.plan_moves(&outcome.changes)?;
        Box::pin(moves::run(&self.session, &moves)).await?;
        for dropped in context
            .databases
            .keys()
            .filter(|name| !self.catalog.schema.context.databases.contains_key(*name))
        {
            moves::drop_schema(&self.session, &names::schema(dropped)).await?;
        }
        self.catalog_changed();
        Ok(())
    }

    /// Also brings the catalog's layouts up to date.
    fn plan_moves(&mut self, changes: &[Change]) -> Result<Vec<Move>, Error> {
        let mut take = |change: &Change| self.catalog.layouts.remove(&change.before.as_ref()?.name);
        let layouts: Vec<Option<Layout>> = changes.iter().map(&mut take).collect();
        let freed: Vec<String> = layouts.iter().flatten().map(Layout::quoted).collect();
        let mut moves = Vec::new();
        for (change, old) in changes.iter().zip(layouts) {
            for table in change.before.iter().chain(&change.after) {
                self.catalog.touch(Some(&table.name));
            }
            let Some(after) =
                change.after.as_ref().filter(|after| self.selection.replicates(after))
            else {
                moves.extend(old.map(Move::drop));
                continue;
            };
            let was_stale = change.before.as_ref().is_some_and(|before| before.stale.is_some());
            let planned = match &after.stale {
                Some(why) => Err(why.clone()),
                None => self.keep_rows(change, after, old.as_ref()),
            };
            let planned = planned.unwrap_or_else(|why| {
                self.catalog.mark_stale(&after.name, &why);
                if !was_stale {
                    self.report_stale(&after.name, &why);
                }
                self.stale_moves(after, old, &freed)
            });
            let layout = planned.iter().find_map(|one| one.to.clone());
            self.catalog.layouts.extend(layout.map(|layout| (after.name.clone(), layout)));
            moves.extend(planned);
        }
        Ok(moves)
    }

    /// # Errors
    /// Why the table must be copied.
    fn keep_rows(
        &mut self,
        change: &Change,
        after: &Table,
        old: Option<&Layout>,
    ) -> Result<Vec<Move>, String> {
        let (mut new, counter) = (Layout::of(after, &self.selection)?, &mut self.catalog.counter);
        let (before, old) = match (&change.before, old) {
            (Some(before), Some(old)) => (before, old),
            (Some(before), None) if !change.emptied => {
                return Err(format!("its rows come from {}", before.name));
            }
            _ => return Ok(vec![Move::create(new, counter)]),
        };
        let mut steps = match (Reshape { before, old, after, origins: &change.origins })
            .steps(&mut new, counter)
        {
            Err(_) if change.emptied => {
                return Ok(vec![
                    Move::drop(old.clone()),
                    Move::create(Layout::of(after, &self.selection)?, counter),
                ]);
            }
            steps => steps?,
        };
        if change.emptied {
            steps.sql.insert(0, format!("TRUNCATE {}", new.quoted()));
        }
        Ok(vec![Move { from: Some(old.clone()), to: Some(new), steps }])
    }

    /// A stale table keeps its old rows under its new name. One without any is created only to carry the views and
    /// privileges of a table whose name it takes.
    fn stale_moves(&mut self, after: &Table, old: Option<Layout>, freed: &[String]) -> Vec<Move> {
        let Some(old) = old else {
            let layout = Layout::of(after, &self.selection)
                .ok()
                .filter(|layout| freed.contains(&layout.quoted()));
            return layout
                .map(|layout| Move::create(layout, &mut self.catalog.counter))
                .into_iter()
                .collect();
        };
        let (schema, name) = (names::schema(&after.name.database), names::table(&after.name.name));
        vec![Move {
            to: Some(Layout { schema, name, ..old.clone() }),
            from: Some(old),
            steps: Steps::default(),
        }]
    }

    /// Drops the tables that are excluded now, and withdraws those that are new or have other types.
    pub(super) async fn reconfigure(&mut self) -> Result<(), Error> {
        let (mut excluded, mut outdated) = (Vec::new(), Vec::<(TableName, &str)>::new());
        for (name, table) in &self.catalog.schema.tables {
            let fits = |layout: &Layout| {
                Layout::of(table, &self.selection).is_ok_and(|new| layout.has_same_rows(&new))
            };
            match (self.selection.replicates(table), self.catalog.layouts.get(name)) {
                (false, Some(_)) => excluded.push(name.clone()),
                (true, None) => outdated.push((name.clone(), "it is newly included")),
                (true, Some(layout)) if !fits(layout) => {
                    outdated.push((name.clone(), "[agent.postgres.types] has changed"))
                }
                _ => {}
            }
        }
        for (name, why) in outdated {
            if self.catalog.mark_stale(&name, why) {
                self.report_stale(&name, why);
            }
        }
        for name in excluded {
            self.begin().await?;
            let dropped: Vec<Move> =
                self.catalog.layouts.remove(&name).map(Move::drop).into_iter().collect();
            Box::pin(moves::run(&self.session, &dropped)).await?;
            self.catalog.touch(Some(&name));
        }
        self.catalog_changed();
        Ok(())
    }
}
