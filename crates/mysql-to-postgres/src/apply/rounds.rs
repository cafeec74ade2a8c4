//! Takes a round of the copy from one step to the next, between the applier's transactions.

use std::collections::BTreeSet;

use plimsoll_mysql_backend::feed::Columns;
use tokio::time::Instant;

use super::copy::load::{Job, Origin};
use super::copy::snapshot::{Donor, Snapshot};
use super::copy::{Round, choice, spawn};
use super::moves;
use super::replica::Replica;
use super::service::{Applier, Main};
use super::status::Progress;
use crate::Error;
use crate::schema::{Schema, Table};

/// Refuses a snapshot in which DDL that the applier has not seen may have renamed a masked column.
fn check_masks(
    replica: &Replica,
    fresh: &Schema,
    first: &mut Option<Columns>,
) -> Result<(), String> {
    let (known, selection) = (&replica.catalog.schema, &replica.selection);
    if selection.masks.is_empty() {
        return Ok(());
    }
    let columns = |schema: &Schema| -> Columns {
        let names = |table: &Table| table.columns.iter().map(|it| it.name.clone()).collect();
        let tables = schema.tables.values().filter(|table| selection.wants(&table.name));
        tables.map(|table| (table.name.clone(), names(table))).collect()
    };
    let before = match known.tables.is_empty() {
        true => first.get_or_insert_with(|| columns(fresh)).clone(),
        false => columns(known),
    };
    selection.masks.check_unlogged(&before, &columns(fresh))
}

impl Applier {
    /// Takes the next step of a round, if it can. `main` has no open transaction.
    pub(super) async fn advance_copy(&mut self, main: &mut Main) -> Result<(), Error> {
        if matches!(&self.copier.round, Round::Busy(task) if task.is_finished()) {
            self.copier.step_ends().await;
        }
        let applied = main.replica.position.map(|at| at.lsn);
        match std::mem::replace(&mut self.copier.round, Round::None) {
            Round::None if self.copier.is_due(&main.replica, &main.summary) => {
                self.copier.due_at = self.copier.due_at.or(*self.inputs.visible.borrow());
                if applied.is_some() && applied < self.copier.due_at {
                    return Ok(());
                }
                self.copier.due_at = None;
                (self.copier.started, self.copier.needed) = (Instant::now(), applied);
                let donor = Donor::new(&self.inputs, &main.replica.selection);
                self.copier.round =
                    spawn(
                        async move { Ok(Round::Opened(Box::new(Box::pin(donor.open()).await?))) },
                    );
            }
            Round::Opened(snapshot)
                if applied.is_none_or(|applied| applied >= snapshot.settled()) =>
            {
                self.start_loading(main, *snapshot).await?
            }
            Round::Loaded(staged) => Box::pin(self.finish_round(main, staged)).await?,
            Round::Failed(error) => {
                self.copier.end_round(Some(error), false);
                self.commit(main).await?;
            }
            waiting => self.copier.round = waiting,
        }
        Ok(())
    }

    async fn start_loading(&mut self, main: &mut Main, snapshot: Snapshot) -> Result<(), Error> {
        let (copier, replica) = (&mut self.copier, &main.replica);
        copier.forget_setbacks(&main.summary);
        if let Err(why) = check_masks(replica, &snapshot.schema, &mut copier.first_columns) {
            copier.end_round(Some(Error::Refused(why)), false);
            return Ok(());
        }
        let choice =
            choice::choose(replica, &snapshot, &mut copier.setbacks, &copier.need_parents).await?;
        // Here, since the applier would have to wait for a schema that the other session creates.
        for schema in choice.tables.iter().map(|one| &one.layout.schema).collect::<BTreeSet<_>>() {
            if let Err(error) = moves::create_schema(&replica.session, schema).await {
                copier.end_round(Some(error), false);
                return Ok(());
            }
        }
        let progress = Progress::new(
            &self.status,
            snapshot.donor.as_str(),
            (choice.sizes(), choice.deferred),
            copier.done.take(),
        );
        let job = Job {
            config: self.inputs.config.clone(),
            around: replica.surroundings(),
            counter: replica.catalog.counter.clone(),
            origin: Origin {
                donor: Donor::new(&self.inputs, &replica.selection),
                max_rate: self.inputs.max_rate,
                applied: copier.applied.subscribe(),
            },
            choice,
        };
        copier.round = spawn(async {
            Ok(Round::Loaded(Box::new(Box::pin(job.run(snapshot, progress)).await?)))
        });
        Ok(())
    }
}
