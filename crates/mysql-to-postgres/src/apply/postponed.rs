//! Drops and renames the tables for which a lock or a user's object was in the way, while the applier goes on.
//!
//! Until then a renamed table follows the log under its old name, and no token is honored for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_node::explain::Code;
use tokio::time::Instant;

use super::moves::{self, Move, TOGETHER};
use super::replica::Replica;
use super::service::{Applier, Main};
use super::waiting;
use crate::Error;
use crate::layout::{Layout, names};
use crate::schema::{Lost, TableName};

/// All tables wait meanwhile, and readers of this one queue up.
const LOCK_WAIT: &str = "SET LOCAL lock_timeout='50ms'";
/// The pause between two attempts is a second, and so many times as long as the last one took.
const IDLE_SHARE: u32 = 10;

/// A move, and for a rename the table's name at the source.
type Postponed = (Option<TableName>, Move);

/// Keeps together the moves that hand a name on: each chain of renames, with the drop that frees its last name.
fn groups(all: Vec<Postponed>) -> Vec<Vec<Postponed>> {
    let from = |(_, one): &Postponed| one.from.as_ref().map(Layout::quoted);
    let to = |(_, one): &Postponed| one.to.as_ref().map(Layout::quoted);
    let takers: BTreeMap<_, _> = all.iter().map(|one| (to(one), from(one))).collect();
    let mut left: BTreeMap<_, _> = all.into_iter().map(|one| (from(&one), one)).collect();
    let mut groups = Vec::new();
    while let Some(first) = left.keys().next().cloned() {
        let (mut group, mut open) = (Vec::new(), vec![first]);
        while let Some(name) = open.pop() {
            let Some(one) = left.remove(&name) else { continue };
            open.extend(takers.get(&name).cloned().into_iter().chain([to(&one)]));
            group.push(one);
        }
        groups.push(group);
    }
    groups
}

impl Replica {
    /// Makes all of these moves, or none.
    async fn try_moves(&mut self, group: Vec<Postponed>) -> Result<(), Error> {
        let (names, moves): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        self.begin().await?;
        self.session.batch_execute(&format!("{LOCK_WAIT}; SAVEPOINT moves")).await?;
        match Box::pin(moves::run(&self.session, &moves)).await {
            Ok(()) => self.session.batch_execute("RELEASE moves").await?,
            Err(error) if error.code() != Code::POSTGRES_UNAVAILABLE => {
                self.obstacle = Some(error.coded());
                self.session.batch_execute("ROLLBACK TO moves; RELEASE moves").await?;
                let is_dependent = matches!(error, Error::Blocked(_));
                return if is_dependent {
                    self.announce_types(&names, &moves).await
                } else {
                    Ok(())
                };
            }
            Err(error) => return Err(error),
        }
        for (name, Move { from, to, .. }) in names.into_iter().zip(moves) {
            self.catalog.dropped.retain(|layout| Some(layout) != from.as_ref());
            self.catalog.touch(name.as_ref());
            self.catalog.layouts.extend(name.zip(to));
            let mut databases = self.catalog.schema.context.databases.keys();
            let is_gone = |old: &Layout| {
                databases.all(|name| names::schema(&self.selection.prefix, name) != old.schema)
            };
            if let Some(old) = from.filter(is_gone).filter(|_| !self.is_copying) {
                moves::drop_schema(&self.session, &old.schema).await?;
            }
        }
        Ok(())
    }

    /// After an online schema change, the old table keeps its name for a view, and may get its successor's types.
    async fn announce_types(
        &mut self,
        names: &[Option<TableName>],
        moves: &[Move],
    ) -> Result<(), Error> {
        for (name, old) in
            names.iter().zip(moves).filter_map(|(name, one)| Some((name, one.from.as_ref()?)))
        {
            let takes_name =
                |one: &&Move| one.to.as_ref().is_some_and(|to| to.quoted() == old.quoted());
            if let Some(successor) = moves.iter().find(takes_name).and_then(|one| one.from.as_ref())
                && waiting::announce(&self.session, old, successor).await?
                && let Some(name) = name
            {
                self.withdraw(name, Lost::unknown("a view keeps it from getting its new name"));
            }
        }
        Ok(())
    }
}

impl Applier {
    /// `main` has no open transaction.
    pub(super) async fn try_postponed_moves(&mut self, main: &mut Main) -> Result<(), Error> {
        let (catalog, started) = (&mut main.replica.catalog, Instant::now());
        if !main.summary.has_postponed_moves || started < self.next_moves {
            return Ok(());
        }
        // If somebody has dropped the old table by hand, a new one may have its name.
        let in_use: BTreeSet<String> = catalog.layouts.values().map(Layout::quoted).collect();
        catalog.dropped.retain(|old| !in_use.contains(&old.quoted()));
        let renames = catalog.misnamed().map(|(name, old)| {
            let new = old.clone().named(&catalog.prefix, name);
            (Some(name.clone()), Move { from: Some(old.clone()), to: Some(new), ..Move::default() })
        });
        let drops = catalog.dropped.iter().map(|old| (None, Move::drop(old.clone())));
        main.replica.obstacle = None;
        for (count, group) in (1..).zip(groups(renames.chain(drops).collect())) {
            main.replica.try_moves(group).await?;
            if count % TOGETHER == 0 {
                self.commit(main).await?;
            }
        }
        main.replica.catalog_changed();
        if main.replica.obstacle.is_some() {
            self.next_moves =
                Instant::now() + Duration::from_secs(1) + started.elapsed() * IDLE_SHARE;
        }
        self.commit(main).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_that_hand_on_a_name_stay_together() {
        let layout = |name: &str| {
            let (schema, name) = ("d".to_owned(), name.to_owned());
            Layout {
                schema,
                name,
                columns: Vec::new(),
                key: Vec::new(),
                indexes: Vec::new(),
                collation: None,
            }
        };
        // A chain that ends in a drop, an exchange, and two moves that have nothing in common.
        let moves = ["b>c", "x>y", "a>b", "m>", "c>", "y>x", "n>o"].map(|text| {
            let (from, to) = text.split_once('>').unwrap();
            (None, Move { to: (!to.is_empty()).then(|| layout(to)), ..Move::drop(layout(from)) })
        });
        let names = |group: Vec<Postponed>| {
            let mut names: Vec<String> =
                group.into_iter().map(|(_, one)| one.from.unwrap().name).collect();
            names.sort();
            names.concat()
        };
        assert_eq!(
            groups(moves.into()).into_iter().map(names).collect::<Vec<_>>(),
            ["abc", "m", "n", "xy"]
        );
    }
}
