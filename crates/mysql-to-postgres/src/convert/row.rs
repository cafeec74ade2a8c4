//! Converted rows. A row is a sequence of cells, each a big-endian length (-1 for NULL) and that many bytes, which is
//! also how PostgreSQL receives the elements of an array.

use plimsoll_mysql::changes::Value;

use super::{Unfit, convert};
use crate::Error;
use crate::layout::Layout;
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
}

impl Converter<'_> {
    /// Appends a value as a cell of the column `at`.
    pub fn cell(&self, at: usize, value: &Value, out: &mut Vec<u8>) -> Result<(), Unfit> {
        let start = out.len();
        push_cell(out, None);
        if matches!(value, Value::Null) {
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
    /// [`Error::Value`], with the table, key and column, and the setting that resolves it.
    pub fn row(
        &self,
        values: &[&Value],
        columns: &[usize],
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        columns.iter().try_for_each(|&at| {
            self.cell(at, values[at], out)
                .map_err(|unfit| Error::Value(self.explain(values, at, &unfit)))
        })
    }

    /// Says where a value is that does not fit, and what to do.
    pub fn explain(&self, values: &[&Value], at: usize, unfit: &Unfit) -> String {
        let Converter { table, layout } = self;
        let (column, kind) = (&table.columns[at].name, layout.columns[at].kind);
        let first: Vec<usize> = (0..values.len().min(3)).collect();
        let shown = if layout.key.is_empty() { &first } else { &layout.key };
        let part = |at: &usize| {
            let value = serde_json::to_string(values[*at]).unwrap_or_default();
            format!(
                "{}={}",
                table.columns[*at].name,
                value.chars().take(SHOWN_CHARS).collect::<String>()
            )
        };
        let key = shown.iter().map(part).collect::<Vec<_>>().join(", ");
        let setting = serde_json::Value::from(format!("{}.{column}", table.name));
        let fix = match unfit.better {
            Some(better) => format!("add {setting} = \"{better}\" under [agent.postgres.types]"),
            None => "add the table to agent.postgres.exclude".to_owned(),
        };
        format!(
            "table {}, row ({key}), column {column}: PostgreSQL's {kind} cannot hold {}; {fix} and restart the agent",
            table.name, unfit.why
        )
    }
}
