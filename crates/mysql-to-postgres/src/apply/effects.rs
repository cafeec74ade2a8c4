//! What changes of parent rows do to their children, until `cascade` carries it out. Pure.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::arrays::Arrays;
use super::foreign_keys::Link;
use crate::convert::Cells;
use crate::schema::{Action, Table};

/// What is known of a foreign key on text.
#[derive(Debug)]
pub(super) struct Orphans {
    pub link: Arc<Link>,
    /// The children's values that no parent has exactly, as cells.
    pub values: BTreeSet<Vec<u8>>,
    /// The values that were written since.
    pub written: Arrays,
}

/// What happens to the children of some parent rows.
#[derive(Debug)]
pub(super) struct Cascade {
    pub link: Arc<Link>,
    /// The parents' old values, as cells of the child's columns.
    pub old: HashSet<Vec<u8>>,
    /// The children's new cells. `None` deletes them.
    pub new: Option<Vec<u8>>,
}

impl Cascade {
    fn writes_values(&self) -> bool {
        self.new.as_ref().is_some_and(|new| Cells(new).any(|cell| cell.is_some()))
    }

    /// Why its children, if there are any, must be copied again.
    pub fn doubt(&self, child: &Table) -> Option<&'static str> {
        let Cascade { link, new, .. } = self;
        if link.is_opaque {
            Some("its rows cannot be found by the parent's values")
        } else if link.is_doubtful || link.pads && self.writes_values() {
            Some("its columns do not match the parent's")
        } else if child.versioned || new.is_some() && has_generated_from(child, &link.columns) {
            Some("its generated columns or its history may have changed")
        } else {
            None
        }
    }
}

/// Adds the effect of one parent row on `link`: of its deletion, or of an update to `new`.
pub(super) fn note(all: &mut Vec<Cascade>, link: &Arc<Link>, old: Vec<u8>, new: Option<Vec<u8>>) {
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
