//! Corrects the virtual columns that the binlog has with another value than SELECT shows.
//!
//! MariaDB logs those that read the AUTO_INCREMENT column as they were before the row got its number. Both flavors log
//! those that depend on the time zone in the writer's, and a copy reads them in the server's default one. A result
//! counts only if the same formula explains the logged value too.

use crate::snapshot::Offsets;
use plimsoll_mysql::changes::Value;

use super::{Column, Formula, Generated, Kind, Table};

/// In seconds. Sessions' offsets from UTC are multiples of it.
const QUARTER_HOUR: i32 = 900;
const QUARTERS_MAX: i32 = 14 * 4;

/// Such columns of one table, as positions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Misleading {
    counter: Option<usize>,
    /// They depend on the AUTO_INCREMENT column.
    numbered: Vec<usize>,
    /// They depend on the time zone.
    local: Vec<usize>,
}

/// The virtual columns that `is_affected` accepts, or that read such a column or one of `roots`.
fn dependents(table: &Table, roots: &[usize], is_affected: impl Fn(&Column) -> bool) -> Vec<usize> {
    let mut found = Vec::new();
    // A generated column can read only earlier generated ones.
    for (at, column) in table.columns.iter().enumerate() {
        let mut inputs = column.inputs.iter().filter_map(|name| table.position(name));
        if column.generated == Some(Generated::Virtual)
            && (is_affected(column) || inputs.any(|at| roots.contains(&at) || found.contains(&at)))
        {
            found.push(at);
        }
    }
    found
}

/// Whether it converts between an instant and a local time.
fn converts(table: &Table, formula: &Formula) -> bool {
    let is_instant = |name: &str| {
        table.position(name).is_some_and(|at| matches!(table.columns[at].kind, Kind::Timestamp(_)))
    };
    match formula {
        Formula::Column(name) => is_instant(name),
        Formula::Call(name, arguments) => match (name.as_str(), &arguments[..]) {
            ("unix_timestamp", [Formula::Column(name)]) => !is_instant(name),
            ("unix_timestamp" | "from_unixtime", _) => true,
            _ => arguments.iter().any(|one| converts(table, one)),
        },
        Formula::Integer(_) | Formula::Text(_) => false,
    }
}

/// Whether a generated column's value depends on the session's time zone.
pub fn depends_on_zone(table: &Table, column: &Column) -> bool {
    let is_instant = matches!(column.kind, Kind::Timestamp(_));
    match &column.formula {
        Some(formula) => is_instant || converts(table, formula),
        None => {
            let mut inputs = column.inputs.iter().cloned().map(Formula::Column);
            is_instant || column.uses_time_zone || inputs.any(|input| converts(table, &input))
        }
    }
}

/// An ordinary value, to try a formula with.
fn sample(column: &Column) -> Value {
    let time = |digits: u8| match digits {
        0 => "2020-01-02T03:04:05".to_owned(),
        _ => format!("2020-01-02T03:04:05.{}", "1".repeat(digits.into())),
    };
    match column.kind {
        Kind::Integer { .. } | Kind::Year => Value::Integer(1),
        Kind::Date => Value::text("2020-01-02"),
        Kind::Datetime(digits) => Value::text(time(digits)),
        Kind::Timestamp(digits) => Value::text(time(digits) + "Z"),
        _ => Value::text("a"),
    }
}

impl Misleading {
    pub fn of(table: &Table) -> Option<Misleading> {
        let counter = table.columns.iter().position(|column| column.auto_increment);
        let numbered = dependents(table, counter.as_slice(), |_| false);
        let is_local = |column: &Column| !column.volatile && depends_on_zone(table, column);
        let local = dependents(table, &[], is_local);
        (!numbered.is_empty() || !local.is_empty()).then_some(Misleading {
            counter,
            numbered,
            local,
        })
    }

    pub fn needs_zone(&self) -> bool {
        !self.local.is_empty()
    }

    /// What happens to each column whose expression is not computed here.
    pub fn unsupported(&self, table: &Table) -> Vec<String> {
        let row: Vec<Value> = table.columns.iter().map(sample).collect();
        let effect = |(at, column): (usize, &Column)| {
            let value =
                column.formula.as_ref().and_then(|it| it.value(table, column, &row, &|_| Some(0)));
            let effect = match () {
                () if value.is_some() => return None,
                () if self.local.contains(&at) => {
                    "depends on the time zone, so each insert or update causes a copy"
                }
                () if self.numbered.contains(&at) => {
                    "reads the AUTO_INCREMENT column, so each insert causes a copy"
                }
                () => return None,
            };
            Some(format!("{}.{} {effect}", table.name, column.name))
        };
        table.columns.iter().enumerate().filter_map(effect).collect()
    }

    /// The row as SELECT shows it in the server's default time zone. With `is_lenient`, a column that cannot be
    /// computed keeps the writer's.
    ///
    /// # Errors
    /// The name of a column whose value is not known.
    pub fn correct<'a>(
        &self,
        table: &'a Table,
        (before, logged): (Option<&[&Value]>, &[&Value]),
        zone: Option<&Offsets>,
        is_lenient: bool,
    ) -> Result<Vec<Value>, &'a str> {
        let mut row: Vec<Value> = logged.iter().copied().cloned().collect();
        // A REPLACE can be logged as an update.
        let new = self.counter.filter(|at| before.is_none_or(|before| before[*at] != logged[*at]));
        for (at, column) in table.columns.iter().enumerate() {
            let (is_local, is_unnumbered) =
                (self.local.contains(&at), new.is_some() && self.numbered.contains(&at));
            if !is_local && !is_unnumbered {
                continue;
            }
            let value = |row: &[Value], zone: &dyn Fn(i64) -> Option<i32>| {
                column.formula.as_ref()?.value(table, column, row, zone)
            };
            let right = match value(&row, &|second| zone?.at(second)) {
                Some(right) if right == *logged[at] => continue,
                Some(right) => right,
                None if is_lenient && !is_unnumbered => continue,
                None => return Err(&column.name),
            };
            let mut written: Vec<Value> = logged.iter().copied().cloned().collect();
            let is_explained = |written: &[Value]| {
                let quarters =
                    (0..=if is_local { QUARTERS_MAX } else { 0 }).flat_map(|it| [it, -it]);
                let mut values =
                    quarters.map(|quarters| value(written, &|_| Some(quarters * QUARTER_HOUR)));
                values.any(|value| value.as_ref() == Some(logged[at]))
            };
            if !is_explained(&written) {
                let counter = new.filter(|_| is_unnumbered).ok_or(column.name.as_str())?;
                written[counter] = Value::Integer(0);
                is_explained(&written).then_some(()).ok_or(column.name.as_str())?;
            }
            row[at] = right;
        }
        Ok(row)
    }
}
