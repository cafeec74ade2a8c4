//! Applies the source's statements, and changes of the member's configuration, to the tables.

use plimsoll_mysql::binlog::{Checksum, Event, QueryEvent, QueryRole};
use plimsoll_mysql::changes::statement::query_body;
use plimsoll_mysql_backend::feed;
use plimsoll_node::explain::Code;
use wal::Lsn;

use super::moves::{self, Move};
use super::replica::Replica;
use super::reshape::{self, Reshape, Steps};
use crate::Error;
use crate::layout::{Layout, names};
use crate::schema::{self, Change, Lost, Origin, Statement, Table, TableName};

/// Whether the rows have the same keys as before, and the source sorts them alike.
fn keeps_order(change: &Change, old: &Layout, new: &Layout) -> bool {
    let Some((before, after)) = change.before.as_ref().zip(change.after.as_ref()) else {
        return false;
    };
    let is_kept = |(from, to): (&usize, &usize)| {
        matches!(change.origins.get(*to), Some(Origin::Column(at)) if at == from)
            && before.columns.get(*from) == after.columns.get(*to)
    };
    old.key.len() == new.key.len() && old.key.iter().zip(&new.key).all(is_kept)
}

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
        let context = &self.catalog.schema.context;
        let selected =
            |name: &(String, String)| self.selection.wants(&context.table_name(&name.0, &name.1));
        self.selection
            .masks
            .check_statement((database, text, event), selected)
            .map_err(Error::Refused)?;
        let statement = Statement {
            text,
            database,
            session,
            seconds: event.header.timestamp,
            error: query.error_code,
        };
        self.follow(lsn, &statement).await
    }

    async fn follow(&mut self, lsn: Lsn, statement: &Statement<'_>) -> Result<(), Error> {
        let context = self.catalog.schema.context.clone();
        if !Box::pin(self.clarify(lsn, statement)).await {
            return Ok(());
        }
        let outcome = schema::follow(&mut self.catalog.schema, statement);
        if let Some(why) = outcome.incomplete {
            self.read_definitions_again(why);
        }
        if outcome.changes.is_empty() && context == self.catalog.schema.context {
            return Ok(());
        }
        self.catalog.imprecise |= outcome.imprecise;
        self.has_ddl = true;
        self.begin().await?;
        self.session.batch_execute("SAVEPOINT ddl").await?;
        let mut take = |change: &Change| self.catalog.layouts.remove(&change.before.as_ref()?.name);
        let layouts: Vec<Option<Layout>> = outcome.changes.iter().map(&mut take).collect();
        let moves = self.plan_moves(&outcome.changes, layouts.clone()).await?;
        if let Err(error) = Box::pin(moves::run(&self.session, &moves)).await {
            self.go_on_without(&outcome.changes, layouts, &moves, error)?;
            self.session.batch_execute("ROLLBACK TO ddl").await?;
        }
        self.session.batch_execute("RELEASE ddl").await?;
        let databases = &self.catalog.schema.context.databases;
        // A copy may be creating a table there.
        for dropped in context
            .databases
            .keys()
            .filter(|name| !databases.contains_key(*name) && !self.is_copying)
        {
            moves::drop_schema(&self.session, &names::schema(&self.selection.prefix, dropped))
                .await?;
        }
        let tables = outcome.changes.iter().flat_map(|it| it.before.iter().chain(&it.after));
        let names = tables.map(|table| table.name.clone()).collect();
        self.tables_changed(&names);
        Ok(())
    }

    /// Leaves the tables as they were in PostgreSQL, so that the others can go on. New names and drops are postponed,
    /// and a table that needed more is withdrawn. `layouts` are those before the changes.
    fn go_on_without(
        &mut self,
        changes: &[Change],
        layouts: Vec<Option<Layout>>,
        moves: &[Move],
        error: Error,
    ) -> Result<(), Error> {
        let only_names = moves.iter().all(|one| one.steps.sql.is_empty())
            && [Code::POSTGRES_BLOCKED, Code::POSTGRES_REFUSED].contains(&error.code());
        let mut losses = Vec::new();
        for name in changes.iter().filter_map(|change| Some(&change.after.as_ref()?.name)) {
            match self.loss(name, &error) {
                _ if only_names => {}
                Some(lost) => losses.push((name, lost)),
                None => return Err(error),
            }
        }
        for (change, old) in changes.iter().zip(layouts) {
            let name = change.after.as_ref().map(|after| &after.name);
            let planned = name.and_then(|name| self.catalog.layouts.remove_entry(name));
            match (old, planned) {
                (Some(old), Some((name, new))) if only_names => {
                    let kept = Layout { schema: old.schema, name: old.name, ..new };
                    self.catalog.layouts.insert(name, kept);
                }
                (Some(old), Some((name, _))) => drop(self.catalog.layouts.insert(name, old)),
                (old, _) => self.catalog.dropped.extend(old),
            }
        }
        for (name, lost) in losses {
            self.withdraw(name, lost);
        }
        self.obstacle = Some(error.coded());
        Ok(())
    }

    /// Also puts the new layouts into the catalog.
    async fn plan_moves(
        &mut self,
        changes: &[Change],
        layouts: Vec<Option<Layout>>,
    ) -> Result<Vec<Move>, Error> {
        let freed: Vec<String> = layouts.iter().flatten().map(Layout::quoted).collect();
        let mut moves = Vec::new();
        for (change, old) in changes.iter().zip(layouts) {
            for table in change.before.iter().chain(&change.after) {
                self.catalog.touch(Some(&table.name));
            }
            let is_kept = |after: &&Table| {
                self.selection.replicates(after) && (old.is_some() || self.staging.is_none())
            };
            let Some(after) = change.after.as_ref().filter(is_kept) else {
                moves.extend(old.map(Move::drop));
                continue;
            };
            let was_stale =
                change.before.as_ref().is_some_and(|before| before.why_stale().is_some());
            let mut planned = match after.why_stale() {
                Some(why) => Err(why.to_owned()),
                None if was_stale => self.start_empty(after, old.as_ref()),
                None => self.keep_rows(change, after, old.as_ref()),
            };
            // There are no values that the source could have converted.
            let may_be_empty =
                planned.is_err() && !was_stale && after.stale.is_none() && !change.adds_rows;
            if let Some(old) = old.as_ref().filter(|_| may_be_empty)
                && (change.emptied || self.is_empty(old).await?)
            {
                self.catalog.set_lost(&after.name, None);
                planned = self.start_empty(after, Some(old));
            }
            let planned = planned.unwrap_or_else(|why| {
                self.catalog.lose(&after.name, &Lost::unknown(&why));
                if !was_stale {
                    self.report_stale(&after.name, &Lost::unknown(why));
                }
                self.stale_moves(after, old.clone(), &freed)
            });
            let layout = planned.iter().find_map(|one| one.to.clone());
            if old
                .zip(layout.as_ref())
                .is_some_and(|(old, new)| self.is_partial(new) && !keeps_order(change, &old, new))
            {
                self.rewind_partial();
            }
            self.catalog.layouts.extend(layout.map(|layout| (after.name.clone(), layout)));
            moves.extend(planned);
        }
        Ok(moves)
    }

    async fn is_empty(&self, table: &Layout) -> Result<bool, Error> {
        Ok(self
            .session
            .query_typed(&format!("SELECT FROM {} LIMIT 1", table.quoted()), &[])
            .await?
            .is_empty())
    }

    /// The tables of a copy keep their temporary names.
    fn place(&self, layout: Layout, old: Option<&Layout>) -> Layout {
        match old.filter(|_| self.staging.is_some()) {
            Some(old) => Layout { schema: old.schema.clone(), name: old.name.clone(), ..layout },
            None => layout,
        }
    }

    fn start_empty(&self, after: &Table, old: Option<&Layout>) -> Result<Vec<Move>, String> {
        let new = self.place(Layout::of(after, &self.selection)?, old);
        Ok(old
            .cloned()
            .map(Move::drop)
            .into_iter()
            .chain([Move::create(new, &self.catalog.counter)])
            .collect())
    }

    /// # Errors
    /// Why the table must be copied.
    fn keep_rows(
        &self,
        change: &Change,
        after: &Table,
        old: Option<&Layout>,
    ) -> Result<Vec<Move>, String> {
        let (before, old) = match (&change.before, old) {
            (Some(before), Some(old)) => (before, old),
            (Some(before), None) if !change.emptied => {
                return Err(format!("its rows come from {}", before.name));
            }
            _ => return self.start_empty(after, None),
        };
        let mut new = self.place(Layout::of(after, &self.selection)?, Some(old));
        let mut steps =
            Reshape { before, old, after, origins: &change.origins, selection: &self.selection }
                .steps(&mut new, &self.catalog.counter)?;
        if change.emptied {
            steps.sql.insert(0, format!("TRUNCATE {}", new.quoted()));
        }
        if let Some(removed) = &change.removed {
            steps.sql.push(reshape::remove(after, &new, removed, self.selection.replaces)?);
        }
        Ok(vec![Move { from: Some(old.clone()), to: Some(new), steps }])
    }

    /// A stale table keeps its old rows under its new name. One without any is created only to carry the views and
    /// privileges of a table whose name it takes.
    fn stale_moves(&self, after: &Table, old: Option<Layout>, freed: &[String]) -> Vec<Move> {
        let Some(old) = old else {
            let layout = Layout::of(after, &self.selection)
                .ok()
                .filter(|layout| freed.contains(&layout.quoted()));
            return layout
                .map(|layout| Move::create(layout, &self.catalog.counter))
                .into_iter()
                .collect();
        };
        vec![Move {
            to: Some(
                self.place(old.clone().named(&self.selection.prefix, &after.name), Some(&old)),
            ),
            from: Some(old),
            steps: Steps::default(),
        }]
    }

    /// Drops the tables that are excluded now by their names, and withdraws those that are new or have other types.
    pub(super) fn reconfigure(&mut self) {
        let (mut excluded, mut outdated) = (Vec::new(), Vec::<(TableName, &str)>::new());
        for (name, table) in &self.catalog.schema.tables {
            let fits = |layout: &Layout| {
                Layout::of(table, &self.selection).is_ok_and(|new| layout.has_same_rows(&new))
            };
            match (self.selection.replicates(table), self.catalog.layouts.get(name)) {
                (false, Some(_)) => excluded.push(name.clone()),
                (true, None) => outdated.push((name.clone(), "it is newly included")),
                (true, Some(layout)) if !fits(layout) => outdated
                    .push((name.clone(), "its types or columns have changed in the configuration")),
                _ => {}
            }
        }
        for (name, why) in outdated {
            self.withdraw(&name, Lost::unknown(why));
        }
        for name in excluded {
            self.catalog.dropped.extend(self.catalog.layouts.remove(&name));
            self.catalog.touch(Some(&name));
        }
        self.catalog_changed();
    }
}
