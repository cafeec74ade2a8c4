//! The statements that give a table a new definition and keep its rows. Pure.

use plimsoll_mysql::changes::Value;

use crate::convert::convert;
use crate::layout::names::{literal, quoted};
use crate::layout::{Column, Counter, Layout, Selection, Type};
use crate::schema::{DateFunction, Kind, Origin, Removed, Span, Table};

/// A table before and after a statement.
pub(super) struct Reshape<'a> {
    pub before: &'a Table,
    pub old: &'a Layout,
    pub after: &'a Table,
    pub origins: &'a [Origin],
    pub selection: &'a Selection,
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
    pub fn steps(&self, new: &mut Layout, counter: &Counter) -> Result<Steps, String> {
        self.check_columns(new)?;
        let (mut steps, table) = (Steps::default(), format!("ALTER TABLE {}", new.quoted()));
        let (dropped, created) = self.indexes(new, counter);
        let kept_key = new.primary_key().map(|key| &key.name);
        if self.old.primary_key().is_some_and(|key| Some(&key.name) != kept_key) {
            steps.sql.push(new.identify_by_whole_row());
        }
        steps.sql.extend(dropped);
        let kept: Vec<(usize, usize)> =
            new.stored().filter_map(|at| Some((self.source(at)?, at))).collect();
        for dropped in self.old.stored().filter(|at| kept.iter().all(|(old, _)| old != at)) {
            steps.sql.push(format!("{table} DROP COLUMN {}", self.old.list([dropped])));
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
        for at in new.stored() {
            let (origin, column) = (&self.origins[at], &new.columns[at]);
            let alter = format!("ALTER COLUMN {}", quoted(&column.name));
            match origin {
                Origin::Column(old) | Origin::Cut { column: old, .. } => {
                    self.check_kept(*old, at, column.kind)?;
                    afterwards.extend(cut(new, at, origin)?);
                    let old = &self.old.columns[*old];
                    if old.kind != column.kind {
                        clauses.push(format!("{alter} TYPE {}", new.declaration(column.kind)));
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
                    clauses.push(format!("ADD COLUMN {}", new.definition(column)))
                }
                Origin::Filled(value) => {
                    clauses.push(format!(
                        "ADD COLUMN {} DEFAULT {}",
                        new.definition(column),
                        self.fill(at, value, column)?
                    ));
                    afterwards.push(format!("{table} {alter} DROP DEFAULT"));
                }
            }
        }
        steps.sql.extend((!clauses.is_empty()).then(|| format!("{table} {}", clauses.join(","))));
        steps.sql.extend(afterwards.into_iter().chain(created));
        Ok(steps)
    }

    fn check_columns(&self, new: &Layout) -> Result<(), String> {
        let is_masked_alike = |(at, column): (usize, &Column)| {
            self.source(at).is_none_or(|old| self.old.columns[old].masked == column.masked)
        };
        let fits = self.origins.len() == new.columns.len()
            && self.before.columns.len() == self.old.columns.len()
            && new.columns.iter().enumerate().all(is_masked_alike);
        if fits { Ok(()) } else { Err("its columns have changed".to_owned()) }
    }

    /// The old column that has the values of a new one.
    fn source(&self, at: usize) -> Option<usize> {
        match self.origins[at] {
            Origin::Column(old) | Origin::Cut { column: old, .. } => Some(old),
            Origin::Filled(_) => None,
        }
    }

    /// Names the indexes of `new`, and returns the statements that drop and create those that have changed.
    fn indexes(&self, new: &mut Layout, counter: &Counter) -> (Vec<String>, Vec<String>) {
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
            (Kind::Datetime(_), Kind::Datetime(_)) | (Kind::Time(_), Kind::Time(_))
                if to != Type::Text =>
            {
                true
            }
            _ => before == after,
        };
        let casts = is_usual || from == Type::Date;
        match if casts { from.casts_exactly_to(to) } else { from == to && has_same_form } {
            true => Ok(()),
            false => {
                Err(format!("its column {} has changed its type", self.after.columns[at].name))
            }
        }
    }

    fn fill(&self, at: usize, value: &Value, stored: &Column) -> Result<String, String> {
        let (column, to, mut bytes) = (&self.after.columns[at], stored.kind, Vec::new());
        if stored.masked.is_some() {
            return self
                .selection
                .hash(value)
                .map(|hash| literal(&hash))
                .map_err(|unfit| unfit.why);
        }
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

/// The statement that shortens the values of the column `at`, if they may have been cut.
fn cut(layout: &Layout, at: usize, origin: &Origin) -> Result<Option<String>, String> {
    let &Origin::Cut { length, trimmed, .. } = origin else { return Ok(None) };
    let name = quoted(&layout.columns[at].name);
    if layout.columns[at].kind != Type::Text || layout.columns[at].masked.is_some() {
        return Err(format!("its column {name} is shorter, and is not stored as text"));
    }
    let value = if trimmed {
        format!("rtrim(left({name},{length}),' ')")
    } else {
        format!("left({name},{length})")
    };
    Ok(Some(format!("UPDATE {} SET {name}={value} WHERE {name}<>{value}", layout.quoted())))
}

/// The statement that deletes the rows of some partitions.
///
/// # Errors
/// PostgreSQL does not have the values that decide on the partition. With `replaces`, a date may stand for another.
pub(super) fn remove(
    table: &Table,
    layout: &Layout,
    removed: &Removed,
    replaces: bool,
) -> Result<String, String> {
    let Removed { function, column, spans } = removed;
    let (name, stored) = (quoted(&layout.columns[*column].name), layout.columns[*column].kind);
    let may_be_replaced = replaces
        && matches!(table.columns[*column].kind, Kind::Date | Kind::Datetime(_))
        && !layout.key.contains(column);
    if matches!(stored, Type::Text | Type::Boolean) || may_be_replaced {
        return Err(format!(
            "partitions were removed, and its column {name} has another type or other values"
        ));
    }
    // The zero date has no day, and is otherwise 0.
    let unless_zero = |value: String, zero| {
        format!("CASE WHEN isfinite({name}) THEN {value} WHEN {name} IS NOT NULL THEN {zero} END")
    };
    let key = match function {
        None => name.clone(),
        Some(DateFunction::ToDays) => {
            unless_zero(format!("{name}::date-DATE '0001-01-01'+366"), "NULL")
        }
        Some(DateFunction::Year) => unless_zero(format!("extract(year FROM {name})"), "0"),
        Some(DateFunction::Month) => unless_zero(format!("extract(month FROM {name})"), "0"),
        Some(DateFunction::UnixTimestamp) => {
            unless_zero(format!("floor(extract(epoch FROM {name}))"), "0")
        }
    };
    // A bound can be outside the range of the column's type.
    let constant =
        |text: &String| if text.parse::<i128>().is_ok() { text.clone() } else { literal(text) };
    let condition = |span: &Span| match span {
        Span::Value(None) => format!("{key} IS NULL"),
        Span::Value(Some(value)) => format!("{key} = {}", constant(value)),
        Span::Range { from, below } => {
            let below = below
                .as_ref()
                .map_or("true".to_owned(), |below| format!("{key} < {}", constant(below)));
            match from {
                Some(from) => format!("{key} >= {} AND {below}", constant(from)),
                None => format!("{key} IS NULL OR {below}"),
            }
        }
    };
    Ok(format!(
        "DELETE FROM {} WHERE {}",
        layout.quoted(),
        spans.iter().map(condition).collect::<Vec<_>>().join(" OR ")
    ))
}
