//! Carries out the foreign-key cascades that the source has not logged.
//!
//! Children are found by their bytes. For a key on text, that misses a child that has no parent with exactly its value.
//! Such values are collected once and then for each written row. If one may belong to a changed parent, the child
//! table is copied again.

use std::collections::BTreeSet;
use std::sync::Arc;

use plimsoll_mysql::changes::Value;
use tokio_postgres::types::{FromSql, ToSql, Type};

use super::arrays::{Arrays, Unnest, carrier};
use super::effects::{Cascade, Orphans, note};
use super::foreign_keys::{Link, may_be_equal};
use super::replica::Replica;
use crate::Error;
use crate::convert::{Converter, push_cell};
use crate::layout::{Layout, names::quoted};
use crate::schema::{Action, Lost};

/// Rows that one statement returns for the next level (I14).
const RETURNED_MAX: usize = 10_000;
/// The values without a parent that are kept for one foreign key (I14).
const ORPHANS_MAX: usize = 1000;

/// The bytes of a `text` or `bytea`.
struct Raw<'a>(&'a [u8]);

impl<'a> FromSql<'a> for Raw<'a> {
    fn from_sql(
        _: &Type,
        bytes: &'a [u8],
    ) -> Result<Raw<'a>, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Raw(bytes))
    }

    fn accepts(kind: &Type) -> bool {
        [Type::TEXT, Type::BYTEA].contains(kind)
    }
}

fn cells(
    row: &tokio_postgres::Row,
    positions: impl Iterator<Item = usize>,
) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    for at in positions {
        push_cell(&mut out, row.try_get::<_, Option<Raw<'_>>>(at)?.map(|raw| raw.0));
    }
    Ok(out)
}

/// The SQL for one cascade. Its parameters are the old values, and then the new ones.
struct Sql<'a> {
    cascade: &'a Cascade,
    layout: &'a Layout,
}

impl Sql<'_> {
    fn new_value(&self, at: usize) -> Option<String> {
        let (columns, kind) = (&self.cascade.link.columns, self.layout.columns[at].kind);
        let number = columns.len() + 1 + columns.iter().position(|one| *one == at)?;
        Some(format!("(${number}::{}[])[1]::{kind}", carrier(kind)))
    }

    /// Selects the children's columns `returned`: for an update the old values, and then the new ones.
    fn select(&self, returned: &[usize]) -> String {
        let Sql { cascade, layout } = *self;
        let old = |at: usize| format!("x.{}", quoted(&layout.columns[at].name));
        let cast =
            |value: String, at: usize| format!("{value}::{}", carrier(layout.columns[at].kind));
        let mut values: Vec<String> = returned.iter().map(|at| cast(old(*at), *at)).collect();
        let mut unused = String::new();
        if cascade.new.is_some() {
            values.extend(
                returned
                    .iter()
                    .map(|at| cast(self.new_value(*at).unwrap_or_else(|| old(*at)), *at)),
            );
            // Each parameter needs a type.
            let all: Vec<String> =
                cascade.link.columns.iter().filter_map(|at| self.new_value(*at)).collect();
            unused = format!(" WHERE num_nulls({})>=0", all.join(","));
        }
        let columns = &cascade.link.columns;
        let read = layout.list(returned.iter().copied());
        format!(
            "SELECT {} FROM {}{unused}",
            values.join(","),
            Unnest { layout, columns }.lookup(columns, &read)
        )
    }

    fn change(&self) -> String {
        let Sql { cascade, layout } = *self;
        let (table, columns) = (layout.quoted(), &cascade.link.columns);
        let found = Unnest { layout, columns }.lookup(columns, "x.ctid");
        if cascade.new.is_none() {
            return format!("DELETE FROM {table} t USING {found} WHERE t.ctid=x.ctid");
        }
        let set = columns.iter().filter_map(|at| {
            Some(format!("{}={}", quoted(&layout.columns[*at].name), self.new_value(*at)?))
        });
        format!(
            "UPDATE {table} t SET {} FROM {found} WHERE t.ctid=x.ctid",
            set.collect::<Vec<_>>().join(",")
        )
    }
}

impl Replica {
    /// Adds the effects of a logged change to `self.cascades`. `after` is `None` for a delete.
    pub(super) fn note_cascades(
        &mut self,
        links: &[Arc<Link>],
        before: &[&Value],
        after: Option<&[&Value]>,
    ) {
        for link in links {
            let action = link.action(after.is_some());
            let is_same =
                |after: &[&Value]| link.parent_columns.iter().all(|at| before[*at] == after[*at]);
            if action == Action::Restrict || after.is_some_and(is_same) {
                continue;
            }
            let converted = self.catalog.current(&link.child).and_then(|(table, layout)| {
                let convert = |values: &[&Value]| {
                    let (mut out, converter) =
                        (Vec::new(), Converter { table, layout, selection: &self.selection });
                    let mut pairs = link.columns.iter().zip(&link.parent_columns);
                    pairs
                        .try_for_each(|(own, at)| converter.cell(*own, values[*at], &mut out))
                        .ok()
                        .map(|()| out)
                };
                Some((
                    convert(before)?,
                    after.map_or(Some(None), |after| convert(after).map(Some))?,
                ))
            });
            match converted {
                Some((old, new)) => note(&mut self.cascades, link, old, new),
                None => self.cannot_cascade(link, "its rows cannot be found"),
            }
        }
    }

    /// Withdraws the child, and whatever it cascades to.
    pub(super) fn cannot_cascade(&mut self, link: &Link, why: &str) {
        let why = format!("foreign key {} cascades from {}, and {why}", link.name, link.parent);
        let further = self.links.reachable(&link.child);
        for child in [&link.child].into_iter().chain(further.iter().map(|next| &next.child)) {
            if self.withdraw(child, Lost::unknown(&why))
                && let Some(staging) = &mut self.staging
            {
                staging.missed_cascades.insert(child.clone());
            }
        }
    }

    /// A table that is being loaded in ranges may lack some of the children.
    fn cascade_to_partial(&mut self, Cascade { link, new, .. }: &Cascade) {
        let child = self.catalog.current(&link.child).filter(|(_, layout)| self.is_partial(layout));
        let Some((_, layout)) = child else { return };
        if new.is_some() && link.columns.iter().any(|at| layout.key.contains(at)) {
            self.rewind_partial();
        }
        for onward in self.links.from(&link.child).to_vec() {
            self.cannot_cascade(&onward, "not all rows of that table are copied yet");
        }
    }

    /// Runs a cascade and all that follow from it. No rows may be pending.
    pub(super) async fn run_cascade(
        &mut self,
        cascade: Cascade,
        depth: usize,
    ) -> Result<(), Error> {
        let Cascade { link, old, new } = &cascade;
        self.cascade_to_partial(&cascade);
        let Some((table, layout)) = self.catalog.current(&link.child) else {
            self.cannot_cascade(link, "its rows cannot be found");
            return Ok(());
        };
        let mut orphans = self.orphans.get(&link.id).into_iter().flat_map(|known| &known.values);
        if orphans.any(|orphan| old.iter().any(|parent| may_be_equal(orphan, parent))) {
            self.cannot_cascade(link, "some rows have no parent with exactly their text");
            return Ok(());
        }
        let onward = self.links.from(&link.child).to_vec();
        let returned: BTreeSet<usize> =
            onward.iter().flat_map(|next| &next.parent_columns).copied().collect();
        let returned: Vec<usize> = returned.into_iter().collect();
        let (sql, old, new) = (Sql { cascade: &cascade, layout }, Arrays::of(old), Arrays::of(new));
        let parameters: Vec<&(dyn ToSql + Sync)> = [old.parameters(), new.parameters()].concat();
        let failed =
            |error: Error| error.during(format_args!("cascade to {}", link.child)).at(&link.child);
        if let Some(why) = cascade.doubt(table) {
            let (any, parameters) = match link.is_opaque {
                true => (format!("SELECT FROM {}", layout.quoted()), &[][..]),
                false => (sql.select(&link.columns), &parameters[..]),
            };
            if !self.query(&format!("{any} LIMIT 1"), parameters).await.map_err(failed)?.is_empty()
            {
                self.cannot_cascade(link, why);
            }
            return Ok(());
        }
        let (select, change, cursor) =
            (sql.select(&returned), sql.change(), format!("cascade_{depth}"));
        let mut rows = Vec::new();
        let run = async {
            if !returned.is_empty() {
                rows = self.query(&format!("{select} LIMIT {RETURNED_MAX}"), &parameters).await?;
                match rows.len() {
                    0 => return Ok(()),
                    // The cursor keeps seeing the rows as they are now.
                    RETURNED_MAX => drop(
                        self.session
                            .execute(&format!("DECLARE {cursor} CURSOR FOR {select}"), &parameters)
                            .await?,
                    ),
                    _ => {}
                }
            }
            self.query(&change, &parameters).await.map(drop)
        };
        run.await.map_err(failed)?;
        let has_cursor = rows.len() == RETURNED_MAX;
        loop {
            if has_cursor {
                rows =
                    self.session.query(&format!("FETCH {RETURNED_MAX} FROM {cursor}"), &[]).await?;
            }
            for next in self.next_level(&onward, &returned, &rows)? {
                Box::pin(self.run_cascade(next, depth + 1)).await?;
            }
            if !has_cursor {
                return Ok(());
            } else if rows.len() < RETURNED_MAX {
                return Ok(self.session.batch_execute(&format!("CLOSE {cursor}")).await?);
            }
        }
    }

    async fn query(
        &self,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<tokio_postgres::Row>, Error> {
        Ok(self.session.query(&self.prepared.get(&self.session, sql).await?, parameters).await?)
    }

    /// The cascades that follow from `rows`, which [`Sql::select`] has returned.
    fn next_level(
        &mut self,
        links: &[Arc<Link>],
        returned: &[usize],
        rows: &[tokio_postgres::Row],
    ) -> Result<Vec<Cascade>, Error> {
        let mut all = Vec::new();
        for link in links {
            let positions = |offset: usize| {
                link.parent_columns
                    .iter()
                    .filter_map(move |at| Some(offset + returned.binary_search(at).ok()?))
            };
            let mut own = Vec::new();
            for row in rows {
                let new = (row.len() > returned.len())
                    .then(|| cells(row, positions(returned.len())))
                    .transpose()?;
                note(&mut own, link, cells(row, positions(0))?, new);
            }
            match self.layouts_of(link) {
                Some(_) => all.append(&mut own),
                None if own.is_empty() => {}
                None => self.cannot_cascade(link, "its rows cannot be found"),
            }
        }
        Ok(all)
    }

    /// Those of parent and child, if both are current and the key's columns have the same types in both.
    fn layouts_of(&self, link: &Link) -> Option<(&Layout, &Layout)> {
        let (parent, child) =
            (self.catalog.current(&link.parent)?.1, self.catalog.current(&link.child)?.1);
        let mut pairs = link.parent_columns.iter().zip(&link.columns);
        pairs
            .all(|(one, other)| parent.columns[*one].kind == child.columns[*other].kind)
            .then_some((parent, child))
    }

    /// The children's values that no parent has: of all rows, or of these. `None` if they cannot be listed.
    async fn find_orphans(
        &self,
        link: &Link,
        keys: Option<&Arrays>,
    ) -> Result<Option<BTreeSet<Vec<u8>>>, Error> {
        let Some((parent, child)) = self.layouts_of(link) else { return Ok(None) };
        let unnest = Unnest { layout: child, columns: &link.columns };
        let (rows, values): (String, Vec<String>) = match keys {
            Some(_) => {
                (unnest.relation(0), link.columns.iter().map(|at| unnest.value(*at)).collect())
            }
            None => {
                let value = |at: &usize| format!("u.{}", quoted(&child.columns[*at].name));
                (format!("{} u", child.quoted()), link.columns.iter().map(value).collect())
            }
        };
        let equal = |(at, value): (&usize, &String)| {
            format!("p.{}={value}", quoted(&parent.columns[*at].name))
        };
        let cast = |(value, at): (&String, &usize)| {
            format!("{value}::{}", carrier(child.columns[*at].kind))
        };
        let sql = format!(
            "SELECT DISTINCT {} FROM {rows} WHERE num_nulls({})=0 AND NOT EXISTS (SELECT FROM {} p WHERE {} OFFSET 0) LIMIT {ORPHANS_MAX}",
            values.iter().zip(&link.columns).map(cast).collect::<Vec<_>>().join(","),
            values.join(","),
            parent.quoted(),
            link.parent_columns.iter().zip(&values).map(equal).collect::<Vec<_>>().join(" AND "),
        );
        let found = self.query(&sql, &keys.map(Arrays::parameters).unwrap_or_default()).await?;
        let found =
            found.iter().map(|row| cells(row, 0..row.len())).collect::<Result<BTreeSet<_>, _>>()?;
        Ok(Some(found).filter(|found| found.len() < ORPHANS_MAX))
    }

    /// After a flush: looks at the values that it has written.
    pub(super) async fn update_orphans(&mut self) -> Result<(), Error> {
        for (id, mut known) in std::mem::take(&mut self.orphans) {
            let written = std::mem::take(&mut known.written);
            if written.rows() > 0 {
                let Some(mut found) = self.find_orphans(&known.link, Some(&written)).await? else {
                    continue;
                };
                known.values.append(&mut found);
            }
            if known.values.len() < ORPHANS_MAX {
                self.orphans.insert(id, known);
            }
        }
        Ok(())
    }

    /// Before a parent row changes: finds the children that its bytes might not find.
    pub(super) async fn check_collated(&mut self, links: &[Arc<Link>]) -> Result<(), Error> {
        self.flush().await?;
        for link in links {
            if self.orphans.contains_key(&link.id) || self.catalog.current(&link.child).is_none() {
                continue;
            }
            match self.find_orphans(link, None).await? {
                Some(values) => drop(self.orphans.insert(
                    link.id,
                    Orphans { link: Arc::clone(link), values, written: Arrays::default() },
                )),
                None => self
                    .cannot_cascade(link, "some rows may have no parent with exactly their text"),
            }
        }
        Ok(())
    }
}
