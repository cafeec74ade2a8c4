//! Changes of rows as INSERT, UPDATE and DELETE.

use std::collections::HashMap;
use std::fmt::Write;

use plimsoll_mysql::binlog::RowsEvent;
use plimsoll_mysql::changes::{Column, Row, RowChange, Table, Value};
use plimsoll_mysql::sql;

use super::Inexpressible;
use super::columns::Special;
use super::literal::{digits, literal, shown_as_hex};

/// Flags of a rows event that must be set as session variables.
pub const CHECKS: u16 = RowsEvent::NO_FOREIGN_KEY_CHECKS | RowsEvent::RELAXED_UNIQUE_CHECKS;

const ENUM: u8 = 247;

/// A strict server refuses an ENUM's empty error value, which a non-strict source may have stored.
const LENIENT: [&str; 2] = [
    "SET @plimsoll_sql_mode=@@sql_mode,sql_mode='ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO';\n",
    "SET sql_mode=@plimsoll_sql_mode;\n",
];

type Columns = HashMap<String, Special>;

/// The statement that enables the same checks as a rows event with these flags had.
pub fn checks(flags: u16) -> String {
    let on = |flag: u16| u8::from(flags & flag == 0);
    format!(
        "SET foreign_key_checks={},unique_checks={};\n",
        on(RowsEvent::NO_FOREIGN_KEY_CHECKS),
        on(RowsEvent::RELAXED_UNIQUE_CHECKS)
    )
}

/// Appends the statement that makes the change.
pub fn encode(row: &RowChange, special: &Columns, out: &mut String) -> Result<(), Inexpressible> {
    let table = &row.table;
    let table_name = format!("{}.{}", sql::quoted(&table.database), sql::quoted(&table.name));
    let saying = Saying { table, special };
    let wordless =
        |row: &Row| row.values.iter().any(|(index, value)| saying.wordless(*index, value));
    let lenient = row.after.as_ref().is_some_and(wordless);
    out.push_str(if lenient { LENIENT[0] } else { "" });
    // Writing to a String cannot fail.
    let _ = match (&row.before, &row.after) {
        (None, Some(after)) => {
            let values = saying.assigned(after)?;
            let columns: Vec<&str> = values.iter().map(|(column, _)| &**column).collect();
            let values: Vec<&str> = values.iter().map(|(_, value)| &**value).collect();
            let (columns, values) = (columns.join(","), values.join(","));
            writeln!(out, "INSERT INTO {table_name} ({columns}) VALUES ({values});")
        }
        (Some(before), Some(after)) => {
            let set = saying.set(before, after)?.join(",");
            let found = saying.found_by(before)?;
            writeln!(out, "UPDATE {table_name} SET {set} WHERE {found} LIMIT 1;")
        }
        (Some(before), None) => {
            writeln!(out, "DELETE FROM {table_name} WHERE {} LIMIT 1;", saying.found_by(before)?)
        }
        (None, None) => Ok(()),
    };
    out.push_str(if lenient { LENIENT[1] } else { "" });
    Ok(())
}

struct Saying<'a> {
    table: &'a Table,
    special: &'a Columns,
}

impl Saying<'_> {
    fn column(&self, index: usize) -> Result<&Column, Inexpressible> {
        let column = self.table.columns.get(index);
        column.ok_or_else(|| Inexpressible(format!("{}: column {index}", self.table.display())))
    }

    fn special(&self, column: &Column) -> Option<Special> {
        self.special.get(&column.name).copied()
    }

    fn is_generated(&self, column: &Column) -> bool {
        self.special(column) == Some(Special::Generated)
    }

    fn wordless(&self, index: usize, value: &Value) -> bool {
        let column = self.table.columns.get(index);
        *value == Value::Integer(0) && column.is_some_and(|column| column.kind.code == ENUM)
    }

    fn literal(&self, column: &Column, value: &Value) -> Result<String, Inexpressible> {
        literal(column, self.special(column), value).ok_or_else(|| {
            let what = match value {
                Value::Differences(_) => {
                    "a partial update of a JSON document that is not in the log"
                }
                _ => "a value of a type that has no SQL literal",
            };
            Inexpressible(format!("{}, column {}: {what}", self.table.display(), column.name))
        })
    }

    /// The columns that can be assigned, with their values.
    fn assigned(&self, row: &Row) -> Result<Vec<(String, String)>, Inexpressible> {
        let mut all = Vec::with_capacity(row.values.len());
        for (index, value) in &row.values {
            let column = self.column(*index)?;
            if !self.is_generated(column) {
                all.push((name(column), self.literal(column, value)?));
            }
        }
        Ok(all)
    }

    /// Assigns the changed columns, and unchanged time columns too: the server might set those to the current time.
    fn set(&self, before: &Row, after: &Row) -> Result<Vec<String>, Inexpressible> {
        fn value(row: &Row, wanted: usize) -> Option<&Value> {
            row.values.iter().find(|(index, _)| *index == wanted).map(|(_, value)| value)
        }
        let mut all = Vec::new();
        for (index, column) in self.table.columns.iter().enumerate() {
            if self.is_generated(column) {
                continue;
            }
            match value(after, index) {
                Some(now) if !value(before, index).is_some_and(|then| same(then, now)) => {
                    all.push(format!("{}={}", name(column), self.literal(column, now)?));
                }
                _ if matches!(column.kind.code, 7 | 12 | 17 | 18) => {
                    all.push(format!("{0}={0}", name(column)));
                }
                _ => {}
            }
        }
        if all.is_empty() {
            // Only generated columns changed. Emit an UPDATE anyway, since the feed has this change.
            let own = self.table.columns.iter().find(|column| !self.is_generated(column));
            all.extend(own.map(|column| format!("{0}={0}", name(column))));
        }
        Ok(all)
    }

    /// The condition that finds the row: by primary key, or else by all logged columns.
    fn found_by(&self, row: &Row) -> Result<String, Inexpressible> {
        let has = |wanted: &usize| row.values.iter().any(|(index, _)| index == wanted);
        let key = Some(&self.table.key).filter(|key| !key.is_empty() && key.iter().all(has));
        let mut all = Vec::new();
        for (index, value) in &row.values {
            let column = self.column(*index)?;
            match key {
                Some(key) if !key.contains(index) => {}
                Some(_) => all.push(format!("{}={}", name(column), self.literal(column, value)?)),
                None if self.is_generated(column) => {}
                None => all.push(self.exactly(column, value)?),
            }
        }
        if all.is_empty() {
            let what = "a row without any column that identifies it";
            return Err(Inexpressible(format!("{}: {what}", self.table.display())));
        }
        Ok(all.join(" AND "))
    }

    fn exactly(&self, column: &Column, value: &Value) -> Result<String, Inexpressible> {
        let name = name(column);
        if *value == Value::Null {
            return Ok(format!("{name} IS NULL"));
        }
        let literal = self.literal(column, value)?;
        // A collation may treat strings that differ in case as equal.
        let hex = match value {
            Value::Text(text) if is_text(column) => Some(digits(text.as_bytes())),
            value => shown_as_hex(value),
        };
        Ok(match (value, hex) {
            (Value::Geometry { .. } | Value::Vector(_), Some(hex)) => {
                format!("HEX({name})='{hex}'")
            }
            (_, Some(hex)) => format!("{name}={literal} AND HEX({name})='{hex}'"),
            (_, None) => format!("{name}={literal}"),
        })
    }
}

fn name(column: &Column) -> String {
    sql::quoted(&column.name)
}

/// Also where they are the same number, as 0 and -0 are.
fn same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Float(one), Value::Float(other)) => one.to_bits() == other.to_bits(),
        (Value::Double(one), Value::Double(other)) => one.to_bits() == other.to_bits(),
        _ => one == other,
    }
}

fn is_text(column: &Column) -> bool {
    matches!(column.kind.code, 15 | 140 | 141 | 249..=254)
}
