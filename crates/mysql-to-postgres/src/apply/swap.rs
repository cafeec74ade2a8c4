//! Ends a round: the applier takes over its definitions, and its tables take the place of the stale ones.

use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use tokio::time::{Instant, sleep};

use super::copy::load::Staged;
use super::copy::{Round, spawn};
use super::definitions;
use super::dependents::{has_only_others_views, is_only_published};
use super::moves::{self, Move, TOGETHER};
use super::replica::Replica;
use super::service::{Applier, Main};
use super::{published, waiting};
use crate::Error;
use crate::schema::{Cause, Lost, TableName};
use crate::store::{self, findings};

/// All tables wait while a swap waits for a lock, so the pause after it is so many times as long, and a second.
const BLOCKED_SHARE: u32 = 3;
/// If others wait for a copy, blocked tables are given up after as long as they took to load, within these limits.
const BLOCKED: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

impl Applier {
    pub(super) async fn finish_round(
        &mut self,
        main: &mut Main,
        mut staged: Box<Staged>,
    ) -> Result<(), Error> {
        let started = Instant::now();
        if let Err(error) = meet(&main.replica, &mut staged).await {
            self.copier.round = Round::Failed(error);
            return Ok(());
        }
        let swapped = Box::pin(self.swap(main, &mut staged)).await;
        let loaded = &staged.replica.catalog.layouts;
        let is_blocked = swapped
            .as_ref()
            .map_or_else(|error| error.code() == Code::POSTGRES_BLOCKED, |()| !loaded.is_empty());
        let others_wait = || {
            main.summary
                .waiting
                .iter()
                .any(|name| !loaded.contains_key(name) && !self.copier.setbacks.holds(name))
        };
        let has_waited = |since: Instant| {
            since.elapsed() > since.duration_since(self.copier.started).clamp(BLOCKED.0, BLOCKED.1)
        };
        if is_blocked
            && !(has_waited(*staged.blocked_since.get_or_insert(started)) && others_wait())
        {
            let (pause, applied) = (
                Duration::from_secs(1) + started.elapsed() * BLOCKED_SHARE,
                self.copier.applied.subscribe(),
            );
            self.copier.round = spawn(async move {
                sleep(pause).await;
                Box::pin(staged.catch_up(&applied)).await?;
                Ok(Round::Loaded(staged))
            });
        } else {
            let Staged { replica, failure, goes_on, progress, .. } = *staged;
            self.copier
                .need_parents
                .extend(replica.staging.into_iter().flat_map(|staging| staging.missed_cascades));
            self.copier.done = Some(progress.done());
            let dropped = store::drop_staging(&replica.session, true).await;
            // The next session knows of this failure only through the copier.
            let refused = swapped.as_ref().err().filter(|_| !is_blocked);
            let refused = refused.map(|error| Error::Copy(error.coded()));
            self.copier.end_round(refused.or(failure).or(dropped.err()), goes_on);
        }
        swapped?;
        self.commit(main).await
    }

    /// Leaves the tables in `staged` that readers or users' objects block.
    async fn swap(&mut self, main: &mut Main, staged: &mut Staged) -> Result<(), Error> {
        let (replica, copy) = (&mut main.replica, &mut staged.replica);
        let gone = definitions::adopt(
            &mut replica.catalog,
            &copy.catalog,
            &replica.selection,
            replica.position.is_none(),
        );
        replica.set_default_zone(copy.catalog.schema.context.default_zone.clone());
        if replica.position.is_none() {
            replica.last_transaction = copy.last_transaction.take();
        }
        replica.position = copy.position;
        for (name, (took, error)) in &mut staged.attempts {
            let Some(error) = error.take() else { continue };
            if error.code == Code::POSTGRES_VALUE && replica.catalog.current(name).is_none() {
                replica
                    .catalog
                    .set_lost(name, Some(Lost { why: error.text.clone(), cause: Cause::Value }));
            }
            self.copier.setbacks.add(name, error, *took);
        }
        replica.begin().await?;
        replica.catalog.dropped.extend(gone);
        replica.replacements = std::mem::take(&mut copy.replacements);
        // The others were loaded for their cascades, or have been emptied since.
        let is_needed = |name: &TableName| {
            let table =
                replica.catalog.schema.tables.get(name).filter(|table| table.why_stale().is_some());
            table.is_some_and(|table| {
                table.lost.as_ref().is_none_or(|lost| lost.cause != Cause::Differs)
            })
        };
        copy.catalog.layouts.retain(|name, _| is_needed(name));
        let names: Vec<TableName> = copy.catalog.layouts.keys().cloned().collect();
        for (count, name) in (1..).zip(&names) {
            let took = staged.attempts.get(name).map_or(Duration::ZERO, |(took, _)| *took);
            match Box::pin(replace(&mut main.replica, &mut staged.replica, name)).await? {
                Ok(()) => {
                    self.copier.setbacks.copied(name, took);
                    self.status.send_modify(|status| status.tables_copied += 1);
                }
                Err(why) => self.copier.setbacks.add(name, why, took),
            }
            if count % TOGETHER == 0 {
                self.commit(main).await?;
            }
        }
        findings::forget_replaced_tables(&main.replica.session).await?;
        staged.replica.catalog_changed();
        main.replica.catalog_changed();
        self.commit(main).await
    }
}

/// Brings the copy to the applier's record.
async fn meet(main: &Replica, staged: &mut Staged) -> Result<(), Error> {
    let Some(position) = main.position else {
        return Ok(staged.replica.session.check_connection().await?);
    };
    staged.apply_through(position.lsn).await?;
    // A crash of the server would have lost its commits.
    staged.replica.session.check_connection().await?;
    match staged.replica.position {
        Some(own) if own.lsn == position.lsn => {
            staged.replica.position = Some(position);
            Ok(())
        }
        _ => {
            Err(Coded::new(Code::SEED_INTERRUPTED, "the copy is not at the applier's record")
                .into())
        }
    }
}

/// Moves one table from `copy` to `main`. The inner error says what is in the way.
async fn replace(
    main: &mut Replica,
    copy: &mut Replica,
    name: &TableName,
) -> Result<Result<(), Coded>, Error> {
    let (table, loaded) = (&copy.catalog.schema.tables[name], &copy.catalog.layouts[name]);
    let new = loaded.clone().named(&main.selection.prefix, name);
    let (old, place) = (main.catalog.layouts.get(name).cloned(), new.quoted());
    main.begin().await?;
    main.session.batch_execute("SAVEPOINT swap").await?;
    let swap = async {
        if let Some(old) = old.as_ref().filter(|old| old.quoted() == place)
            && is_only_published(&main.session, old).await?
        {
            let reload = published::reload(&main.session, (old, loaded), &new);
            return Box::pin(reload).await.map(|()| new);
        }
        if let Some(old) = old.as_ref().filter(|old| old.is_like(&new))
            && has_only_others_views(&main.session, old).await?
        {
            return moves::refill(&main.session, old, loaded).await.map(|()| old.clone());
        }
        let renamed = Move { from: Some(loaded.clone()), to: Some(new.clone()), ..Move::default() };
        let all: Vec<Move> = old.clone().map(Move::drop).into_iter().chain([renamed]).collect();
        moves::run(&main.session, &all).await.map(|()| new)
    };
    let new = match Box::pin(swap).await {
        Ok(new) => main.session.batch_execute("RELEASE swap").await.map(|()| new)?,
        Err(error) if [Code::POSTGRES_BLOCKED, Code::POSTGRES_REFUSED].contains(&error.code()) => {
            main.session.batch_execute("ROLLBACK TO swap; RELEASE swap").await?;
            if let Some(old) = old.filter(|old| old.quoted() == place) {
                waiting::announce(&main.session, &old, loaded).await?;
            }
            return Ok(Err(error.coded()));
        }
        Err(error) => return Err(error),
    };
    // Even if it is stale again, it has newer rows than the old one.
    main.catalog
        .set_lost(name, table.lost.clone().or_else(|| table.stale.as_ref().map(Lost::unknown)));
    main.catalog.layouts.insert(name.clone(), new);
    copy.catalog.layouts.remove(name);
    Ok(Ok(()))
}
