//! Which row changes are combined, and in which order the rest run. Pure.
//!
//! Inserts, deletes and updates of a key keep their order, so each constraint and cascade sees what it saw at the
//! source. No constraint can see any other update, which may therefore move.

use std::collections::HashMap;

/// A full row image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row<'a> {
    pub bytes: &'a [u8],
    /// The values of [`super::Keys::primary`], roughly in index order.
    pub primary: &'a [u8],
    /// The values of [`super::Keys::constrained`].
    pub constrained: &'a [u8],
    /// The values of [`super::Keys::claimed`], if the statement is divided into stages.
    pub claimed: &'a [u8],
}

/// The change of one row or, without images, an event that stays as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change<'a> {
    /// Numbers within the statement.
    pub table: usize,
    pub event: usize,
    /// Its order among the changes of other tables may matter.
    pub related: bool,
    /// [`super::Keys::compacts`]. Otherwise it keeps its place, and its images serve only for claims.
    pub compacts: bool,
    pub before: Option<Row<'a>>,
    pub after: Option<Row<'a>>,
}

/// `None` if a row's images do not follow each other, so that something else must have changed it.
pub fn plan(mut changes: Vec<Change<'_>>) -> Option<Vec<Change<'_>>> {
    // Rows of one table can then share an event.
    changes.sort_by_key(|change| (!change.related).then_some(change.table));
    changes.dedup_by(|insert, delete| {
        let replaces = !insert.related
            && insert.compacts
            && insert.table == delete.table
            && (delete.after, insert.before) == (None, None)
            && same_keys(delete.before, insert.after);
        if replaces {
            delete.after = insert.after;
        }
        replaces
    });
    let mut kept: Vec<Change<'_>> = Vec::with_capacity(changes.len());
    let mut latest: HashMap<(usize, &[u8]), usize> = HashMap::with_capacity(changes.len());
    for change in changes {
        if !change.compacts {
            kept.push(change);
            continue;
        }
        if let Some(before) = change.before
            && let Some(&at) = latest.get(&(change.table, before.primary))
        {
            if kept[at].after != Some(before) {
                return None;
            }
            if same_keys(change.before, change.after) {
                kept[at].after = change.after;
                continue;
            }
        }
        for row in change.before.into_iter().chain(change.after) {
            latest.insert((change.table, row.primary), kept.len());
        }
        kept.push(change);
    }
    // Such an update is its row's first change, so the row exists from the start.
    let (mut updates, ordered): (Vec<_>, Vec<_>) = kept
        .into_iter()
        .partition(|change| change.compacts && same_keys(change.before, change.after));
    updates.sort_unstable_by_key(|change| (change.table, change.before.map(|row| row.primary)));
    updates.extend(ordered);
    Some(updates)
}

pub fn same_keys(before: Option<Row<'_>>, after: Option<Row<'_>>) -> bool {
    before.zip(after).is_some_and(|(before, after)| {
        (before.primary, before.constrained) == (after.primary, after.constrained)
    })
}
