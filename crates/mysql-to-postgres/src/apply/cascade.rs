//! Carries out the foreign-key cascades that the source has not logged.
//!
//! Children are found by their bytes. That is right for a key on text only while each child has a parent with exactly its
//! value, which is checked once and then for each written row. Otherwise the child table is copied again.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use plimsoll_mysql::changes::Value;
use tokio_postgres::types::{FromSql, ToSql, Type};

use super::arrays::{Arrays, Unnest, carrier};
use super::foreign_keys::Link;
use super::replica::Replica;
use crate::Error;
use crate::convert::{Cells, Converter, push_cell};
use crate::layout::{Layout, names::quoted};
use crate::schema::{Action, Table};

/// Rows that one statement returns for the next level (I14).
const RETURNED_MAX: usize = 10_000;
/// Rows that one statement changes otherwise.
const CHANGED_MAX: usize = 1_000_000;

/// What happens to the children of some parent rows.
#[derive(Debug)]
pub(super) struct Cascade {
    pub link: Arc<Link>,
    /// The parents' old values, as cells of the child's columns.
    pub old: HashSet<Vec<u8>>,
    /// The children's new cells. `None` deletes them.
    pub new: Option<Vec<u8>>,
}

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

/// Adds the effect of one parent row on `link`: of its deletion, or of an update to `new`.
fn note(all: &mut Vec<Cascade>, link: &Arc<Link>, old: Vec<u8>, new: Option<Vec<u8>>) {
    if Cells(&old).any(|cell| cell.is_none()) || new.as_ref() == Some(&old) {
        return;
    }
    let new = match link.action(new.is_some()) {
        Action::Restrict => return,
        Action::Cascade => new,
        Action::SetNull => Some((-1i32).to_be_bytes().repeat(link.columns.len())),
    };
    // One link's effects are adjacent for deletes, and differ for updates.
    let recent = all.iter_mut().rev().take(64).find(|one| one.link.id == link.id && one.new == new);
    match recent {
        Some(one) => drop(one.old.insert(old)),
        None => all.push(Cascade { link: Arc::clone(link), old: HashSet::from([old]), new }),
    }
}

/// Whether a generated column reads one of these.
fn has_generated_from(table: &Table, columns: &[usize]) -> bool {
    let mut inputs = table
        .columns
        .iter()
        .filter(|column| column.generated.is_some())
        .flat_map(|column| &column.inputs);
    inputs.any(|input| table.position(input).is_some_and(|at| columns.contains(&at)))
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

/// Changes up to `limit` children, and returns their columns `returned`: for an update the old values, then the new.
fn statement(cascade: &Cascade, layout: &Layout, returned: &[usize], limit: usize) -> String {
    let (table, columns) = (layout.quoted(), &cascade.link.columns);
    let unnest = Unnest { layout, columns };
    let read = |alias: &str, at: &usize| {
        format!(
            "{alias}.{}::{}",
            quoted(&layout.columns[*at].name),
            carrier(layout.columns[*at].kind)
        )
    };
    let kept: String = returned.iter().map(|at| format!(",{} AS c{at}", read("x", at))).collect();
    let found = format!(
        "(SELECT x.* FROM {} LIMIT {limit}) o",
        unnest.lookup(columns, &format!("x.ctid AS id{kept}"))
    );
    let mut outputs: Vec<String> = returned.iter().map(|at| format!("o.c{at}")).collect();
    let change = if cascade.new.is_some() {
        outputs.extend(returned.iter().map(|at| read("t", at)));
        let set = (columns.len() + 1..).zip(columns).map(|(number, at)| {
            let column = &layout.columns[*at];
            format!(
                "{}=(${number}::{}[])[1]::{}",
                quoted(&column.name),
                carrier(column.kind),
                column.kind
            )
        });
        format!("UPDATE {table} t SET {} FROM {found}", set.collect::<Vec<_>>().join(","))
    } else {
        format!("DELETE FROM {table} t USING {found}")
    };
    let returning = if outputs.is_empty() {
        String::new()
    } else {
        format!(" RETURNING {}", outputs.join(","))
    };
    format!("{change} WHERE t.ctid=o.id{returning}")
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
                    let (mut out, converter) = (Vec::new(), Converter { table, layout });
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

    pub(super) fn cannot_cascade(&mut self, link: &Link, why: &str) {
        self.withdraw(
            &link.child,
            &format!("foreign key {} cascades from {}, and {why}", link.name, link.parent),
        );
    }

    /// Runs a cascade and all that follow from it. No rows may be pending.
    pub(super) async fn run_cascade(&mut self, cascade: Cascade) -> Result<(), Error> {
        let Cascade { link, old, new } = &cascade;
        let Some((table, layout)) = self.catalog.current(&link.child) else {
            self.cannot_cascade(link, "its rows cannot be found");
            return Ok(());
        };
        let onward = self.links.from(&link.child).to_vec();
        let returned: BTreeSet<usize> =
            onward.iter().flat_map(|next| &next.parent_columns).copied().collect();
        let returned: Vec<usize> = returned.into_iter().collect();
        let limit = if returned.is_empty() { CHANGED_MAX } else { RETURNED_MAX };
        let sql = statement(&cascade, layout, &returned, limit);
        let recomputes =
            table.versioned || new.is_some() && has_generated_from(table, &link.columns);
        let (old, new_values) = (Arrays::of(old), Arrays::of(new));
        let parameters: Vec<&(dyn ToSql + Sync)> =
            [old.parameters(), new_values.parameters()].concat();
        let failed = |error: Error| error.during(format_args!("cascade to {}", link.child));
        let prepared = self.prepared.get(&self.session, &sql).await.map_err(failed)?;
        loop {
            let (changed, rows) = if returned.is_empty() {
                let changed = self
                    .session
                    .execute(&prepared, &parameters)
                    .await
                    .map_err(|error| failed(error.into()))?;
                (usize::try_from(changed).unwrap_or(usize::MAX), Vec::new())
            } else {
                let rows = self
                    .session
                    .query(&prepared, &parameters)
                    .await
                    .map_err(|error| failed(error.into()))?;
                (rows.len(), rows)
            };
            if changed > 0 && recomputes {
                self.cannot_cascade(link, "its generated columns or its history may have changed");
                return Ok(());
            }
            for next in self.next_level(&onward, &returned, &rows)? {
                Box::pin(self.run_cascade(next)).await?;
            }
            if changed < limit {
                return Ok(());
            }
        }
    }

    /// The cascades that follow from `rows`, which [`statement`] has returned.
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

    /// Whether each child has a parent with the same bytes: of all rows, or of those with these keys.
    pub(super) async fn has_exact_parents(
        &self,
        link: &Link,
        keys: Option<&Arrays>,
    ) -> Result<bool, Error> {
        let Some((parent, child)) = self.layouts_of(link) else { return Ok(false) };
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
        let sql = format!(
            "SELECT NOT EXISTS (SELECT FROM {rows} WHERE num_nulls({})=0 AND NOT EXISTS (SELECT FROM {} p WHERE {} OFFSET 0))",
            values.join(","),
            parent.quoted(),
            link.parent_columns.iter().zip(&values).map(equal).collect::<Vec<_>>().join(" AND "),
        );
        let prepared = self.prepared.get(&self.session, &sql).await?;
        Ok(self
            .session
            .query_one(&prepared, &keys.map(Arrays::parameters).unwrap_or_default())
            .await?
            .try_get(0)?)
    }

    /// Before a parent row changes: withdraws the children that its bytes might not find.
    pub(super) async fn check_collated(&mut self, links: &[Arc<Link>]) -> Result<(), Error> {
        self.flush().await?;
        for link in links {
            if self.exact.contains_key(&link.id) || self.catalog.current(&link.child).is_none() {
                continue;
            }
            if self.has_exact_parents(link, None).await? {
                self.exact.insert(link.id, (Arc::clone(link), Arrays::default()));
            } else {
                self.cannot_cascade(link, "some rows have no parent with exactly their text");
            }
        }
        Ok(())
    }
}
