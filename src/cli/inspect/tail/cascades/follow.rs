//! Turns one `cascade` line into the changes of its rows, through all levels, in the order of InnoDB.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use plimsoll_mysql::changes::line::field;
use plimsoll_mysql_backend::feed::foreign_keys::{Child, ForeignKey, Keys};
use plimsoll_mysql_backend::schema::{Action, TableName};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::super::head::Head;
use super::index::{Index, Scan};
use super::line::{self, Image};
use super::outlet::Outlet;
use super::refusal::{self, Why};
use super::rows;
use super::setup::Setup;
use super::table::{CERTAIN, Link, NULL, Table};

/// The table, its link, and how the entries of the rows begin.
type Found = (Arc<Table>, Link, Vec<u8>);

/// InnoDB refuses a statement that cascades through more than 15.
const LEVELS_MAX: usize = 64;

#[derive(Deserialize)]
pub(super) struct Line<'a> {
    table: TableName,
    #[serde(borrow)]
    before: Image<'a>,
    #[serde(borrow)]
    after: Option<Image<'a>>,
}

/// What happens to the rows of `child` that refer to `old`.
#[derive(Clone, Copy)]
pub(super) struct Cascade<'a> {
    child: &'a Child,
    key: &'a ForeignKey,
    old: &'a [&'a [u8]],
    /// `None` deletes them.
    new: Option<&'a [&'a [u8]]>,
    level: usize,
}

pub(super) struct Follow<'a> {
    pub index: Option<&'a mut Index>,
    pub outlet: &'a mut Outlet,
    pub keys: &'a Keys,
    pub setup: &'a mut Setup,
    /// The feed's line.
    pub cause: (&'a Head<'a>, &'a [u8]),
}

/// The foreign keys that refer to a table.
fn referring<'a>(keys: &'a Keys, parent: &TableName) -> Vec<(&'a Child, &'a ForeignKey)> {
    let all = keys.children.iter().flat_map(|it| it.foreign_keys.iter().map(move |key| (it, key)));
    all.filter(|(_, key)| key.parent == *parent).collect()
}

/// These tables, and all that their cascades reach.
pub(super) fn reach<'a>(keys: &'a Keys, mut open: Vec<&'a TableName>) -> BTreeSet<&'a TableName> {
    let mut all = BTreeSet::new();
    while let Some(table) = open.pop() {
        if all.insert(table) {
            open.extend(referring(keys, table).into_iter().map(|(child, _)| &child.table));
        }
    }
    all
}

impl Follow<'_> {
    /// Returns `false` if its foreign key is not known.
    pub fn line(&mut self, line: &Line<'_>) -> io::Result<bool> {
        let names = || line.before.iter().map(|(name, _)| name.to_lowercase());
        let is_it = |key: &&ForeignKey| key.columns.iter().map(|it| it.to_lowercase()).eq(names());
        let child = self.keys.children.iter().find(|child| child.table == line.table);
        let Some((child, key)) =
            child.and_then(|it| Some((it, it.foreign_keys.iter().find(is_it)?)))
        else {
            let at = (self.cause.0.lsn.unwrap_or_default(), self.keys);
            let why = Why::Unfit("that key is not known at this position".to_owned());
            return match self.setup.is_strict {
                true => {
                    Err(refusal::at(at, &line.table, &reach(self.keys, vec![&line.table]), &why))
                }
                false => Ok(false),
            };
        };
        let old: Vec<_> = line.before.iter().map(|(_, value)| value).collect();
        let new = line.after.as_ref().map(|it| Vec::from_iter(it.iter().map(|(_, value)| value)));
        self.cascade(Cascade { child, key, old: &old, new: new.as_deref(), level: 0 })
            .map(|()| true)
    }

    fn find(&self, cascade: Cascade<'_>) -> io::Result<Result<Found, Why>> {
        let (Cascade { child, key, old, level, .. }, lsn) = (cascade, self.cause.0.lsn);
        if let Some(why) = &child.unfit {
            return Ok(Err(Why::Unfit(why.clone())));
        }
        let found = self.index.as_deref().and_then(|index| {
            let table = index.tables.get(&child.table).filter(|table| Some(table.since) < lsn)?;
            Some((index, table, table.link(key).filter(|_| level < LEVELS_MAX)?))
        });
        let Some((index, table, link)) = found else { return Ok(Err(Why::Missing)) };
        let equal = table.equal(&link, old.iter().copied());
        let doubtful =
            if equal.is_some() { table.incomparable(&link) } else { table.entries(&link) };
        let is_text = link.iter().any(|(_, it)| it.ignores_case || it.pads);
        if is_text && index.next(&doubtful, &doubtful)?.is_some() {
            return Ok(Err(Why::Unfit(format!(
                "only the server can compare the values of its foreign key ({}), since some are not plain ASCII",
                key.columns.join(", ")
            ))));
        }
        Ok(Ok((Arc::clone(table), link, equal.unwrap_or(doubtful))))
    }

    fn cascade(&mut self, cascade: Cascade<'_>) -> io::Result<()> {
        let (table, link, prefix) = match self.find(cascade)? {
            Ok(found) => found,
            Err(why) => return self.give_up(cascade, &why),
        };
        let (further, mut entries) = (referring(self.keys, &table.name), Scan::new(&prefix));
        while let Some(index) = self.index.as_deref_mut()
            && let Some(entry) = entries.next(index)?
        {
            // Its own descendants have led back to it, and were given up.
            if !index.tables.contains_key(&table.name) {
                return self.give_up(cascade, &Why::Missing);
            }
            let key = [&table.rows()[..], &entry[prefix.len()..]].concat();
            let row = index.get(&key)?;
            let before = table.values(row.as_deref());
            let stored = link.iter().zip(cascade.new.unwrap_or_default());
            let stored: Vec<_> =
                stored.map(|((slot, it), value)| (*slot, it.stored(value))).collect();
            let after = cascade.new.map(|_| {
                let mut after = before.clone();
                stored.iter().for_each(|(slot, value)| after[usize::from(*slot)] = &**value);
                after
            });
            if table.entry(&link, &key, &before).as_ref() != Some(&entry)
                || after.as_ref() == Some(&before)
            {
                continue;
            }
            let flag = row.as_ref().and_then(|row| row.first().copied()).unwrap_or(CERTAIN);
            match after.as_ref().and_then(|after| table.row_key(after).zip(table.row(flag, after)))
            {
                Some(new) => rows::replace(index, &table, (key, row.as_deref()), new)?,
                None => index.change(&table, key, row.as_deref(), None),
            }
            index.make_room()?;
            let (images, has_all) =
                ([Some(&before[..]), after.as_deref()], self.setup.has_all_columns);
            self.outlet.add(
                self.cause,
                if after.is_some() { "update" } else { "delete" },
                |out| {
                    field("cascade", &true, out)?;
                    line::row((&*table, cascade.child), images, has_all, out)
                },
            )?;
            for next in &further {
                self.go_on(&table, (&before[..], after.as_deref()), *next, cascade.level + 1)?;
            }
        }
        Ok(())
    }

    /// Follows one foreign key from a row of `table` that has changed.
    fn go_on(
        &mut self,
        table: &Table,
        (before, after): (&[&[u8]], Option<&[&[u8]]>),
        (child, key): (&Child, &ForeignKey),
        level: usize,
    ) -> io::Result<()> {
        // Without them the child is unfit, and the feed has warned.
        let Some(slots) = table.slots(&key.parent_columns) else { return Ok(()) };
        let old = Vec::from_iter(slots.iter().map(|slot| before[usize::from(*slot)]));
        let new =
            after.map(|after| Vec::from_iter(slots.iter().map(|slot| after[usize::from(*slot)])));
        let new = match if after.is_some() { key.on_update } else { key.on_delete } {
            _ if old.contains(&NULL) || new.as_ref() == Some(&old) => return Ok(()),
            Action::Restrict => return Ok(()),
            Action::Cascade => new,
            Action::SetNull => Some(vec![NULL; old.len()]),
        };
        self.cascade(Cascade { child, key, old: &old, new: new.as_deref(), level })
    }

    /// Stops, or else leaves the rest to the reader, with a `cascade` line.
    fn give_up(
        &mut self,
        Cascade { child, key, old, new, .. }: Cascade<'_>,
        why: &Why,
    ) -> io::Result<()> {
        let (lsn, mut first) = (self.cause.0.lsn.unwrap_or_default(), vec![&child.table]);
        if self.setup.is_strict {
            // The next cascade may reach another table whose rows are missing.
            let has = |name: &&TableName| {
                self.index
                    .as_ref()
                    .and_then(|it| it.tables.get(*name))
                    .is_some_and(|it| it.since < lsn)
            };
            let all = self.keys.children.iter().map(|child| &child.table);
            first.extend(all.filter(|name| matches!(why, Why::Missing) && !has(name)));
            return Err(refusal::at((lsn, self.keys), &child.table, &reach(self.keys, first), why));
        }
        let tables = reach(self.keys, first);
        self.setup.warn(&child.table, why);
        if let Some(index) = self.index.as_deref_mut() {
            let mut kept = index.tables.clone();
            kept.retain(|name, _| !tables.contains(name));
            index.set_tables(kept)?;
        }
        let further = tables.iter().flat_map(|table| referring(self.keys, table));
        let action = match new {
            None => "delete",
            Some(new) if new.iter().all(|value| *value == NULL) => "set_null",
            Some(_) => "update",
        };
        let values = (action, raw(old)?, new.map(raw).transpose()?);
        self.outlet.add(self.cause, "cascade", |out| {
            key.write_cascade(values, further.map(|(_, key)| key), out)
        })
    }
}

fn raw<'a>(values: &[&'a [u8]]) -> serde_json::Result<Vec<&'a RawValue>> {
    values.iter().copied().map(serde_json::from_slice).collect()
}
