//! The statements that give a table a new definition and keep its rows. Pure.

use plimsoll_mysql::changes::Value;

use crate::convert::convert;
use crate::layout::names::{literal, quoted};
use crate::layout::{Layout, Type};
use crate::schema::{Kind, Origin, Table};

/// A table before and after a statement.
pub(super) struct Reshape<'a> {
    pub before: &'a Table,
    pub old: &'a Layout,
    pub after: &'a Table,
    pub origins: &'a [Origin],
}

#[derive(Debug, Default)]
pub(super) struct Steps {
    pub sql: Vec<String>,
    /// A column changes its type, which PostgreSQL refuses while a view uses it.
    pub retypes: bool,
}

impl Reshape<'_> {
    /// The statements name the table as `new` does. Its indexes get their names here.
    ///
    /// # Errors
    /// Why the rows cannot be kept.
    pub fn steps(&self, new: &mut Layout, counter: &mut u64) -> Result<Steps, String> {
        if self.origins.len() != new.columns.len()
            || self.before.columns.len() != self.old.columns.len()
        {
            return Err("its columns have changed".to_owned());
        }
        let (mut steps, table) = (Steps::default(), format!("ALTER TABLE {}", new.quoted()));
        let (dropped, created) = self.indexes(new, counter);
        steps.sql.extend(dropped);
        let kept: Vec<(usize, usize)> =
            (0..new.columns.len()).filter_map(|at| Some((self.source(at)?, at))).collect();
        for (_, dropped) in self
            .old
            .columns
            .iter()
            .enumerate()
            .filter(|(at, _)| kept.iter().all(|(old, _)| old != at))
        {
            steps.sql.push(format!("{table} DROP COLUMN {}", quoted(&dropped.name)));
        }
        // In two rounds, because one statement can exchange names.
        let renamed =
            || kept.iter().filter(|(old, at)| self.old.columns[*old].name != new.columns[*at].name);
        let rename = |from: &str, to: &str| {
            format!("{table} RENAME COLUMN {} TO {}", quoted(from), quoted(to))
        };
        steps.sql.extend(
            renamed()
                .map(|(old, at)| rename(&self.old.columns[*old].name, &format!("plimsoll${at}"))),
        );
        steps.sql.extend(
            renamed().map(|(_, at)| rename(&format!("plimsoll${at}"), &new.columns[*at].name)),
        );
        let (mut clauses, mut afterwards) = (Vec::new(), Vec::new());
        for (at, (origin, column)) in self.origins.iter().zip(&new.columns).enumerate() {
            let alter = format!("ALTER COLUMN {}", quoted(&column.name));
            match origin {
                Origin::Column(old) => {
                    self.check_kept(*old, at, column.kind)?;
                    let old = &self.old.columns[*old];
                    if old.kind != column.kind {
                        clauses.push(format!("{alter} TYPE {}", column.kind.declaration()));
                        steps.retypes = true;
                    }
                    if old.not_null != column.not_null {
                        clauses.push(format!(
                            "{alter} {} NOT NULL",
                            if column.not_null { "SET" } else { "DROP" }
                        ));
                    }
                }
                Origin::Filled(Value::Null) => {
                    clauses.push(format!("ADD COLUMN {}", column.definition()))
                }
                Origin::Filled(value) => {
                    clauses.push(format!(
                        "ADD COLUMN {} DEFAULT {}",
                        column.definition(),
                        self.fill(at, value, column.kind)?
                    ));
                    afterwards.push(format!("{table} {alter} DROP DEFAULT"));
                }
            }
        }
        steps.sql.extend((!clauses.is_empty()).then(|| format!("{table} {}", clauses.join(","))));
        steps.sql.extend(afterwards.into_iter().chain(created));
        Ok(steps)
    }

    /// The old column that has the values of a new one.
    fn source(&self, at: usize) -> Option<usize> {
        match self.origins[at] {
            Origin::Column(old) => Some(old),
            Origin::Filled(_) => None,
        }
    }

    /// Names the indexes of `new`, and returns the statements that drop and create those that have changed.
    fn indexes(&self, new: &mut Layout, counter: &mut u64) -> (Vec<String>, Vec<String>) {
        let (mut unused, mut created) = (self.old.indexes.clone(), Vec::new());
        for at in 0..new.indexes.len() {
            let columns: Option<Vec<usize>> =
                new.indexes[at].columns.iter().map(|at| self.source(*at)).collect();
            let method = new.indexes[at].method;
            match unused
                .iter()
                .position(|old| old.method == method && Some(&old.columns) == columns.as_ref())
            {
                Some(kept) => new.indexes[at].name = unused.remove(kept).name,
                None => {
                    new.number_index(at, counter);
                    created.push(new.create_index(&new.indexes[at]));
                }
            }
        }
        (unused.iter().map(|index| new.drop_index(index)).collect(), created)
    }

    /// Whether the stored values are, or cast to, what the converter makes of the new column.
    fn check_kept(&self, old: usize, at: usize, to: Type) -> Result<(), String> {
        let (before, after) = (&self.before.columns[old].kind, &self.after.columns[at].kind);
        let from = self.old.columns[old].kind;
        let is_usual = from == Type::of(before) && to == Type::of(after);
        let has_same_form = match (before, after) {
            (Kind::Text { charset: one, .. }, Kind::Text { charset: other, .. }) => {
                one == other || to != Type::Bytea
            }
            (Kind::Integer { .. }, Kind::Integer { .. })
            | (Kind::Binary { .. }, Kind::Binary { .. }) => true,
            _ => before == after,
        };
        match if is_usual { from.casts_exactly_to(to) } else { from == to && has_same_form } {
            true => Ok(()),
            false => {
                Err(format!("its column {} has changed its type", self.after.columns[at].name))
            }
        }
    }

    fn fill(&self, at: usize, value: &Value, to: Type) -> Result<String, String> {
        let (column, mut bytes) = (&self.after.columns[at], Vec::new());
        // An override stores text in its own character set, and `value` is Unicode.
        let is_recoded =
            to == Type::Bytea && matches!(value, Value::Text(text) if !text.is_empty());
        if is_recoded || convert(value, &column.kind, to, &mut bytes).is_err() {
            return Err(format!(
                "its new column {} has a default that {to} cannot take",
                column.name
            ));
        }
        Ok(literal(&match to {
            Type::Bytea => format!("\\x{}", hex::encode(bytes)),
            _ => String::from_utf8_lossy(&bytes).into_owned(),
        }))
    }
}
