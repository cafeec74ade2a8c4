//! Follows a table's partitions, to know which rows DROP PARTITION and TRUNCATE PARTITION delete.

use super::charset::same;
use super::{DateFunction, Kind, Partition, PartitionKey, Partitioning, Table, Values, temporal};

/// A clause of ALTER TABLE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Maintenance {
    /// `PARTITION BY`, or with `None` `REMOVE PARTITIONING`.
    Replace(Option<Partitioning>),
    Add(Vec<Partition>),
    Reorganize {
        old: Vec<String>,
        new: Vec<Partition>,
    },
    Drop(Vec<String>),
    /// `None`: all.
    Truncate(Option<Vec<String>>),
    /// Rows may change, and the partitions do not.
    Exchange {
        validates: bool,
    },
    /// Rows change, and it is not known which partitions there are, or which rows they have.
    Unknown,
}

/// The rows that a statement has deleted with their partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    pub function: Option<DateFunction>,
    /// Its position in the table.
    pub column: usize,
    pub spans: Vec<Span>,
}

/// Integers, or dates and times in ISO form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Span {
    /// NULL counts as the lowest value.
    Range {
        from: Option<String>,
        below: Option<String>,
    },
    Value(Option<String>),
}

/// What maintenance has done to the rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Kept,
    Emptied,
    Removed(Removed),
    /// Some were deleted, or with `adds` replaced.
    Unknown {
        adds: bool,
    },
}

impl Partitioning {
    /// Whether the server's own definition would tell more.
    pub fn is_imprecise(&self) -> bool {
        self.parts.iter().any(|part| part.values == Values::Unknown)
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.parts.iter().position(|part| same(&part.name, name))
    }

    fn removed(&self, table: &Table, names: &[String]) -> Option<Removed> {
        let PartitionKey { function, column } =
            self.key.as_ref().filter(|_| !self.is_unvalidated)?;
        let column = table.position(column)?;
        let kind = &table.columns[column].kind;
        let is_date = matches!(kind, Kind::Date | Kind::Datetime(_));
        let suits = match function {
            None => is_date || matches!(kind, Kind::Integer { .. } | Kind::Year),
            Some(DateFunction::UnixTimestamp) => matches!(kind, Kind::Timestamp(_)),
            Some(_) => is_date,
        };
        let constant = |text: &String| match is_date && function.is_none() {
            true => temporal::literal(kind, text).filter(|date| !date.starts_with("0000")),
            false => text.parse::<i128>().ok().map(|number| number.to_string()),
        };
        let bound = |at: usize| match &self.parts[at].values {
            Values::LessThan(text) => constant(text).map(Some),
            Values::Maxvalue => Some(None),
            _ => None,
        };
        let mut spans = Vec::new();
        // MariaDB leaves rows in a DEFAULT partition when a list with their value is added.
        let has_default = self.parts.iter().any(|part| part.values == Values::Unknown);
        for name in names.iter().filter(|_| suits) {
            let at = self.position(name)?;
            if let Values::In(values) = &self.parts[at].values {
                if has_default {
                    return None;
                }
                for value in values {
                    spans.push(Span::Value(
                        value.as_ref().map_or(Some(None), |text| constant(text).map(Some))?,
                    ));
                }
            } else {
                let from = at.checked_sub(1).map_or(Some(None), bound)?;
                spans.push(Span::Range { from, below: bound(at)? });
            }
        }
        suits.then_some(Removed { function: *function, column, spans })
    }

    /// The server deletes the rows that fit no partition, and any table may have rows in a wrong one, from an
    /// `EXCHANGE PARTITION … WITHOUT VALIDATION`. So rows are known to stay only if every value fits.
    fn reorganize(&mut self, old: &[String], new: &[Partition]) -> Effect {
        let positions: Option<Vec<usize>> = old.iter().map(|name| self.position(name)).collect();
        match positions.and_then(|all| all.into_iter().min()) {
            Some(first) => {
                self.parts.retain(|part| !old.iter().any(|name| same(name, &part.name)));
                self.parts.splice(first..first, new.iter().cloned());
            }
            None => (self.key, self.parts) = (None, Vec::new()),
        }
        let last = self.parts.last().or(new.last());
        let keeps_rows = last.is_some_and(|last| last.values == Values::Maxvalue);
        if keeps_rows { Effect::Kept } else { Effect::Unknown { adds: false } }
    }
}

/// Changes the partitions of `table`.
pub(super) fn maintain(table: &mut Table, clause: &Maintenance) -> Effect {
    let mut own = table.partitions.take().unwrap_or_default();
    let removed = |own: &Partitioning, names| {
        own.removed(table, names).map_or(Effect::Unknown { adds: false }, Effect::Removed)
    };
    let effect = match clause {
        Maintenance::Replace(new) => {
            table.partitions.clone_from(new);
            return Effect::Kept;
        }
        Maintenance::Add(new) => {
            let is_new =
                |part: &&Partition| own.key.is_some() && own.position(&part.name).is_none();
            let new: Vec<Partition> = new.iter().filter(is_new).cloned().collect();
            own.parts.extend(new);
            Effect::Kept
        }
        Maintenance::Reorganize { old, new } => own.reorganize(old, new),
        Maintenance::Drop(names) => {
            let effect = removed(&own, names);
            own.parts.retain(|part| !names.iter().any(|name| same(name, &part.name)));
            effect
        }
        Maintenance::Truncate(Some(names)) => removed(&own, names),
        Maintenance::Truncate(None) => Effect::Emptied,
        Maintenance::Exchange { validates } => {
            own.is_unvalidated |= !validates;
            Effect::Unknown { adds: true }
        }
        Maintenance::Unknown => {
            own = Partitioning { is_unvalidated: true, ..Partitioning::default() };
            Effect::Unknown { adds: true }
        }
    };
    table.partitions = Some(own);
    effect
}
