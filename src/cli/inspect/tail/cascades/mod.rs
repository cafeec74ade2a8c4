//! The cascade index: a sink before another, which turns `cascade` lines into the changes of single rows (I34).
//!
//! The `tracker` keeps the `index` current from the feed's `rows` and `foreign_keys` lines, and `reading` fetches tables
//! that it lacks. `follow` finds a cascade's rows, and the `outlet` numbers their lines. This file decides when the
//! index is committed, and which positions may then be stored.

mod follow;
mod index;
mod line;
mod outlet;
mod reading;
mod refusal;
mod rows;
mod setup;
mod store;
mod table;
mod tracker;

use std::io;
use std::time::{Duration, Instant};

use plimsoll_mysql_backend::feed::foreign_keys::Keys;
use plimsoll_mysql_backend::schema::TableName;
use plimsoll_node::token::Fields;

use self::outlet::Outlet;
use self::setup::Setup;
pub(super) use self::setup::is_strict;
use self::tracker::Tracker;
use super::agents::Agent;
use super::head::{Head, is_checkpoint};
use super::sink::{Backlog, Sink};
use super::{Args, follower};
use crate::explain::{Code, Coded};
use crate::terminal::output::note;

/// The least time between two commits.
const COMMIT_EVERY: Duration = Duration::from_millis(100);
/// Of a snapshot's lines that wait for a commit.
const WAITING_BYTES: usize = 8 << 20;

/// As [`follower::run`], with an index if the run can have one.
pub(super) fn run(
    agents: Vec<Agent>,
    mut args: Args,
    sink: impl Sink + 'static,
) -> anyhow::Result<()> {
    let Some(setup) = Setup::of(&agents, &args)? else {
        return follower::run(agents, args, sink, String::new());
    };
    args.content.describe_cascades = true;
    let tracker = Tracker::new(setup, Outlet::new(Box::new(sink)));
    let sink =
        Indexed { tracker, commit_at: Instant::now(), covered: None, durable: None, failure: None };
    follower::run(agents, args, sink, String::new())
}

/// The last row's table: its JSON, its name in the index, and its own spelling.
#[derive(Default)]
struct Names(Vec<u8>, TableName, TableName);

impl Names {
    fn read(&mut self, json: &[u8], keys: &Keys) -> io::Result<(&TableName, &TableName)> {
        if self.0 != json {
            let spelled: TableName = serde_json::from_slice(json)?;
            *self = Names(json.to_vec(), Names::fold(&spelled, keys), spelled);
        }
        Ok((&self.1, &self.2))
    }

    fn fold(TableName { database, name }: &TableName, keys: &Keys) -> TableName {
        let fold =
            |name: &String| if keys.folds_names { name.to_lowercase() } else { name.clone() };
        TableName { database: fold(database), name: fold(name) }
    }
}

struct Indexed {
    tracker: Tracker,
    commit_at: Instant,
    /// A position that is delivered, and the number of the commit with which the file reaches it.
    covered: Option<(String, u64)>,
    /// A position that is delivered, and that the file reaches.
    durable: Option<String>,
    /// Why a line was not taken. No later one is.
    failure: Option<io::Error>,
}

impl Indexed {
    fn commit(&mut self) -> io::Result<()> {
        let Tracker { index, outlet, keys, .. } = &mut self.tracker;
        index.iter_mut().try_for_each(|index| index.commit(keys.in_snapshot))?;
        outlet.release()
    }

    /// Sets the time of the next commit, and checks the space for it.
    fn committed(&mut self) -> io::Result<()> {
        self.commit_at = Instant::now() + COMMIT_EVERY;
        let Tracker { index, setup, keys, is_off, .. } = &mut self.tracker;
        if !index.as_ref().map_or(Ok(false), index::Index::is_short_of_space)? {
            return Ok(());
        }
        if setup.is_strict {
            return Err(refusal::no_space(&setup.path(&keys.cluster)?));
        }
        note(format!(
            "plimsoll tail: warning: the disk has no room for the cascade index, so cascades are `cascade` lines from \
             here on ({})",
            Code::DISK_FULL
        ));
        *is_off = true;
        index.take().map_or(Ok(()), index::Index::delete)
    }

    fn go_on(&mut self) -> io::Result<()> {
        let Tracker { index, outlet, keys, .. } = &mut self.tracker;
        let is_due = Instant::now() >= self.commit_at;
        if outlet.waiting.len() >= if is_due { 1 } else { WAITING_BYTES } {
            self.commit()?;
            self.committed()?;
        } else if let Some(index) = index.as_mut().filter(|index| is_due && index.has_changes())
            // No other commit runs.
            && index.durable_commit()? + 1 == index.covering_commit()
        {
            index.begin_commit(keys.in_snapshot)?;
            self.committed()?;
        }
        self.tracker.outlet.flush()?;
        let Tracker { index, outlet, .. } = &mut self.tracker;
        let durable = index.as_mut().map_or(Ok(u64::MAX), index::Index::durable_commit)?;
        let covering = index.as_ref().map_or(0, index::Index::covering_commit);
        while let Some((token, commit)) =
            self.covered.take().or_else(|| Some((outlet.delivered.take()?, covering)))
        {
            if commit > durable {
                self.covered = Some((token, commit));
                break;
            }
            self.durable = Some(token);
        }
        Ok(())
    }

    /// Delivers all that the sink has, and keeps its position. The sink has only earlier lines than one that has failed
    /// here, so its own failure comes first.
    fn settle(&mut self) {
        if let Err(error) = self.commit() {
            self.failure.get_or_insert(error);
            return;
        }
        let outlet = &mut self.tracker.outlet;
        let finished = outlet.flush().and_then(|()| outlet.sink.finish());
        let covered = self.covered.take().map(|(token, _)| token);
        self.durable = outlet.delivered.take().or(covered).or(self.durable.take());
        match finished {
            Ok(token) => self.durable = token.or(self.durable.take()),
            Err(error) => self.failure = Some(error),
        }
    }
}

impl Sink for Indexed {
    fn takes_parts(&self) -> bool {
        self.tracker.is_idle() && self.tracker.outlet.sink.takes_parts()
    }

    /// A position waits for the next commit.
    fn confirms_later(&self) -> bool {
        true
    }

    fn backlog(&self) -> Backlog {
        match self.tracker.outlet.sink.backlog() {
            Backlog::None if self.failure.is_some() || !self.tracker.outlet.is_idle() => {
                Backlog::Unconfirmed
            }
            backlog => backlog,
        }
    }

    fn opened(&mut self) -> io::Result<()> {
        self.tracker.outlet.sink.opened()
    }

    fn write(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        if self.failure.is_none() {
            self.failure = self.tracker.take(head, line).err();
        }
        Ok(())
    }

    /// A failure is returned only after the last position before it, so that its remedy skips nothing.
    fn flush(&mut self) -> io::Result<Option<String>> {
        if self.failure.is_none() {
            self.failure = self.go_on().err();
        }
        if self.failure.is_some() {
            self.settle();
        }
        match self.durable.take() {
            Some(token) => Ok(Some(token)),
            None => self.failure.take().map_or(Ok(None), Err),
        }
    }

    fn finish(&mut self) -> io::Result<Option<String>> {
        self.settle();
        self.failure.take().map_or_else(|| Ok(self.durable.take()), Err)
    }

    fn stored(&mut self, token: &str) {
        let fields = Fields::parse(token).ok().filter(|_| !is_checkpoint(token));
        if let Some((index, fields)) = self.tracker.index.as_mut().zip(fields) {
            index.stored(fields.timestamp.bits());
        }
    }

    fn trails(&self) -> bool {
        self.tracker.outlet.sink.trails()
    }

    fn interrupted(&mut self, why: &str) -> Result<(), Coded> {
        self.tracker.outlet.sink.interrupted(why)
    }
}
