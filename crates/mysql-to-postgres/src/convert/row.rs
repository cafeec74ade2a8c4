//! Converted rows. A row is a sequence of cells, each a big-endian length (-1 for NULL) and that many bytes, which is
//! also how PostgreSQL receives the elements of an array.

use plimsoll_mysql::changes::Value;

use super::replace::{Replacements, replacement};
use super::{Unfit, convert};
use crate::advice;
use crate::layout::{Layout, Selection};
use crate::schema::Table;

/// PostgreSQL's limit for a value, and for a message.
const VALUE_MAX: usize = (1 << 30) - 1024;
/// Of each key value in a message.
const SHOWN_CHARS: usize = 80;

/// Appends a cell.
pub fn push_cell(out: &mut Vec<u8>, cell: Option<&[u8]>) {
    let len = cell.map_or(-1, |bytes| i32::try_from(bytes.len()).unwrap_or(i32::MAX));
    out.extend_from_slice(&len.to_be_bytes());
    out.extend_from_slice(cell.unwrap_or_default());
}

/// The cells of a row.
#[derive(Debug, Clone)]
pub struct Cells<'a>(pub &'a [u8]);

impl<'a> Iterator for Cells<'a> {
    type Item = Option<&'a [u8]>;

    fn next(&mut self) -> Option<Option<&'a [u8]>> {
        let (len, rest) = self.0.split_first_chunk()?;
        let len = usize::try_from(i32::from_be_bytes(*len)).ok();
        let (cell, rest) = rest.split_at_checked(len.unwrap_or(0))?;
        self.0 = rest;
        Some(len.map(|_| cell))
    }
}

/// Converts the rows of one table.
#[derive(Debug, Clone, Copy)]
pub struct Converter<'a> {
    pub table: &'a Table,
    pub layout: &'a Layout,
    pub selection: &'a Selection,
}

impl Selection {
    /// What a hashed column has for a value that is not NULL.
    pub(crate) fn hash(&self, value: &Value) -> Result<String, Unfit> {
        match self.masks.key().and_then(|key| key.hash(value)) {
            Some(Value::Text(hash)) => Ok(hash.to_string()),
            _ => {
                Err(Unfit { why: "the hash of a value that is not known".to_owned(), better: None })
            }
        }
    }
}

impl Converter<'_> {
    /// Appends a value as a cell of the column `at`.
    pub fn cell(&self, at: usize, value: &Value, out: &mut Vec<u8>) -> Result<(), Unfit> {
        let start = out.len();
        push_cell(out, None);
        if matches!(value, Value::Null) {
            return Ok(());
        }
        if self.layout.columns[at].masked.is_some() {
            out.truncate(start);
            push_cell(out, Some(self.selection.hash(value)?.as_bytes()));
            return Ok(());
        }
        convert(value, &self.table.columns[at].kind, self.layout.columns[at].kind, out)?;
        let len = Some(out.len() - start - 4)
            .filter(|len| *len <= VALUE_MAX)
            .and_then(|len| i32::try_from(len).ok());
        let len = len.ok_or_else(|| Unfit { why: "a value of 1 GiB".to_owned(), better: None })?;
        out[start..start + 4].copy_from_slice(&len.to_be_bytes());
        Ok(())
    }

    /// Appends these columns of a row, whose values are in the table's order.
    ///
    /// # Errors
    /// A value does not fit, and is not replaced. The text has the table, key and column, and the settings that help.
    pub fn row(
        &self,
        values: &[&Value],
        columns: &[usize],
        out: &mut Vec<u8>,
        mut replacements: Option<&mut Replacements>,
    ) -> Result<(), String> {
        for &at in columns {
            let start = out.len();
            let Err(unfit) = self.cell(at, values[at], out) else { continue };
            out.truncate(start);
            let is_replaceable = self.replaced(at, values[at], out);
            match replacements.as_deref_mut().filter(|_| is_replaceable) {
                Some(all) => all.note(
                    (&self.table.name, &self.table.columns[at].name),
                    self.key(values),
                    unfit.why,
                ),
                None => return Err(self.explain(values, at, &unfit, is_replaceable)),
            }
        }
        Ok(())
    }

    /// Appends what can stand for a value that does not fit, if there is such a value. Two keys must not become one.
    pub fn replaced(&self, at: usize, value: &Value, out: &mut Vec<u8>) -> bool {
        let other = replacement(value, &self.table.columns[at].kind, self.layout.columns[at].kind);
        other.is_some_and(|other| {
            !self.layout.key.contains(&at) && self.cell(at, &other, out).is_ok()
        })
    }

    /// A row for messages, such as `id=7`.
    pub fn key(&self, values: &[&Value]) -> String {
        let Converter { table, layout, .. } = self;
        let first: Vec<usize> = layout.stored().take(3).collect();
        let shown = if layout.key.is_empty() { &first } else { &layout.key };
        let part = |at: &usize| {
            let value = match layout.columns[*at].masked {
                Some(_) => self.selection.hash(values[*at]).unwrap_or_default(),
                None => serde_json::to_string(values[*at]).unwrap_or_default(),
            };
            format!(
                "{}={}",
                table.columns[*at].name,
                value.chars().take(SHOWN_CHARS).collect::<String>()
            )
        };
        shown.iter().map(part).collect::<Vec<_>>().join(", ")
    }

    /// Says where a value is that does not fit, and what to do.
    fn explain(&self, values: &[&Value], at: usize, unfit: &Unfit, is_replaceable: bool) -> String {
        let Converter { table, layout, .. } = self;
        let (column, kind, key) =
            (&table.columns[at].name, layout.columns[at].kind, self.key(values));
        let replace =
            if is_replaceable { format!("{}, or ", advice::replace()) } else { String::new() };
        let fix = match unfit.better {
            Some(better) => advice::store_as(&format!("{}.{column}", table.name), better),
            None => advice::exclude(Some(&table.name)),
        };
        format!(
            "table {}, row ({key}), column {column}: PostgreSQL's {kind} cannot hold {}. Correct the row at the source, or {replace}{fix}",
            table.name, unfit.why
        )
    }
}
