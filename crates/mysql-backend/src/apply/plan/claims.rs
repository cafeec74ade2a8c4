//! The keys and tables that a change needs to lock out conflicting changes in other sessions. Pure.
//!
//! Values are compared as bytes. A conflict that only a collation or a prefix index sees is therefore missed, and ends in a
//! lock wait or a duplicate key, never in other rows. Only a cascade could change rows unnoticed, so it claims whole tables.

use std::hash::{DefaultHasher, Hash, Hasher};

/// The hash of a table, or of a key's value. A collision only makes two changes wait for each other.
pub type Claim = u64;
/// Stands for a value with a NULL, which no unique or foreign key checks.
const NULL: Claim = 0;

pub fn claim(of: impl Hash) -> Claim {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish().max(NULL + 1)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Primary,
    /// Any other unique index.
    Unique,
    /// The parent's side of a foreign key.
    Referenced,
    /// The child's side.
    Referencing,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The same for both sides of a foreign key.
    pub name: Claim,
    pub role: Role,
    pub columns: Vec<usize>,
}

impl Key {
    /// Appends the claim on the row's value of this key, for [`Claims::of_row`].
    pub fn append<'a>(&self, to: &mut Vec<u8>, value: impl Fn(usize) -> Option<&'a [u8]>) {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.name);
        let whole =
            self.columns.iter().all(|&at| value(at).map(|it| it.hash(&mut hasher)).is_some());
        let claim = if whole { hasher.finish().max(NULL + 1) } else { NULL };
        to.extend_from_slice(&claim.to_le_bytes());
    }
}

/// A table, and those that foreign keys connect it with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Relations {
    pub table: Claim,
    pub parents: Vec<Claim>,
    /// Its children, their children, and so on.
    pub descendants: Vec<Claim>,
}

/// The claims of one change.
#[derive(Debug, Default)]
pub struct Claims {
    pub exclusive: Vec<Claim>,
    pub shared: Vec<Claim>,
    /// Its table, if it adds a value to a secondary unique index, or removes one.
    pub unique_table: Option<Claim>,
    /// The values that it adds there.
    pub unique_values: Vec<Claim>,
}

impl Claims {
    pub fn clear(&mut self) {
        self.exclusive.clear();
        self.shared.clear();
        self.unique_values.clear();
        self.unique_table = None;
    }

    /// Adds those of a change whose rows are not known.
    pub fn of_table(&mut self, relations: &Relations) {
        self.exclusive.push(relations.table);
        self.exclusive.extend(relations.parents.iter().chain(&relations.descendants));
    }

    /// Adds those of a row's change. The images are what [`Key::append`] gave for each of `keys`. `keeps_keys`: it is an
    /// update that changes no column of a unique or foreign key's index.
    pub fn of_row(
        &mut self,
        (relations, keys): (&Relations, &[Key]),
        [before, after]: [Option<&[u8]>; 2],
        keeps_keys: bool,
    ) {
        self.shared.push(relations.table);
        for (at, key) in keys.iter().enumerate() {
            let value = |image: Option<&[u8]>| {
                let bytes = image?.get(at * size_of::<Claim>()..)?.first_chunk()?;
                Some(Claim::from_le_bytes(*bytes)).filter(|claim| *claim != NULL)
            };
            let (old, new) = (value(before), value(after));
            let both = old.into_iter().chain(new.filter(|_| new != old));
            match key.role {
                Role::Primary => self.exclusive.extend(both),
                Role::Referenced => {
                    self.exclusive.extend(both);
                    if old.is_some() && old != new {
                        self.exclusive.extend(&relations.descendants);
                    }
                }
                Role::Unique | Role::Referencing if keeps_keys => {}
                Role::Unique => {
                    self.exclusive.extend(both);
                    self.unique_table = Some(relations.table);
                    self.unique_values.extend(new.filter(|_| new != old));
                }
                // The server locks the parent's row.
                Role::Referencing => self.shared.extend(new),
            }
        }
    }
}
