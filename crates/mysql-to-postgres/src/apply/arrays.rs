//! Passes many rows to one statement, as an array for each column.

use bytes::{BufMut, Bytes, BytesMut};
use tokio_postgres::types::{self, IsNull, ToSql, to_sql_checked};

use crate::convert::{Cells, push_cell};
use crate::layout::{Layout, Type, names};

/// A cell of this size is neither copied nor sent as a parameter.
pub(super) const LARGE_BYTES: usize = 4 << 20;

/// A cell that its array has as NULL.
#[derive(Debug)]
pub(super) struct Large {
    /// From 1, as is the next.
    pub parameter: usize,
    pub position: u64,
    pub bytes: Bytes,
}

/// The elements of a `text[]` or `bytea[]`.
#[derive(Debug, Default, Clone)]
pub(super) struct Array {
    len: i32,
    cells: Vec<u8>,
}

impl ToSql for Array {
    fn to_sql(
        &self,
        array: &types::Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        let element =
            if *array == types::Type::BYTEA_ARRAY { types::Type::BYTEA } else { types::Type::TEXT };
        // One dimension, which may have NULLs and starts at 1.
        for word in [1, 1, element.oid().cast_signed(), self.len, 1] {
            out.put_i32(word);
        }
        out.put_slice(&self.cells);
        Ok(IsNull::No)
    }

    fn accepts(array: &types::Type) -> bool {
        [types::Type::TEXT_ARRAY, types::Type::BYTEA_ARRAY].contains(array)
    }

    to_sql_checked!();
}

/// Rows, by column.
#[derive(Debug, Default)]
pub(super) struct Arrays {
    columns: Vec<Array>,
    pub large: Vec<Large>,
}

impl Arrays {
    /// All rows have the same number of cells.
    pub fn push<'a>(&mut self, cells: impl Iterator<Item = Option<&'a [u8]>>) {
        for (at, cell) in cells.enumerate() {
            if at == self.columns.len() {
                self.columns.push(Array::default());
            }
            push_cell(&mut self.columns[at].cells, cell);
            self.columns[at].len += 1;
        }
    }

    /// The same, but large cells stay out of the parameters.
    pub fn push_row(&mut self, row: Vec<u8>) {
        if row.len() < LARGE_BYTES {
            return self.push(Cells(&row));
        }
        let (row, position) = (Bytes::from(row), self.rows() + 1);
        self.push(Cells(&row).map(|cell| cell.filter(|bytes| bytes.len() < LARGE_BYTES)));
        for (parameter, cell) in (1..).zip(Cells(&row)) {
            if let Some(bytes) = cell.filter(|bytes| bytes.len() >= LARGE_BYTES) {
                self.large.push(Large { parameter, position, bytes: row.slice_ref(bytes) });
            }
        }
    }

    pub fn of<'a>(rows: impl IntoIterator<Item = &'a Vec<u8>>) -> Arrays {
        let mut arrays = Arrays::default();
        rows.into_iter().for_each(|row| arrays.push(Cells(row)));
        arrays
    }

    pub fn rows(&self) -> u64 {
        self.columns.first().map_or(0, |array| array.len.unsigned_abs().into())
    }

    pub fn parameters(&self) -> Vec<&(dyn ToSql + Sync)> {
        self.columns.iter().map(|array| array as _).collect()
    }
}

/// The SQL for parameters that hold some columns of a table. The arrays become the relation `u`.
pub(super) struct Unnest<'a> {
    pub layout: &'a Layout,
    pub columns: &'a [usize],
}

/// The type in which a column's cells travel.
pub(super) fn carrier(kind: Type) -> &'static str {
    if kind == Type::Bytea { "bytea" } else { "text" }
}

impl Unnest<'_> {
    /// For FROM. `extra` more text arrays follow those of the columns, as `u.e0`, `u.e1`, ...
    pub fn relation(&self, extra: usize) -> String {
        let own = self
            .columns
            .iter()
            .map(|at| (carrier(self.layout.columns[*at].kind), format!("c{at}")));
        let all = own.chain((0..extra).map(|at| ("text", format!("e{at}"))));
        let (calls, names): (Vec<String>, Vec<String>) = (1..)
            .zip(all)
            .map(|(number, (kind, name))| (format!("unnest(${number}::{kind}[])"), name))
            .unzip();
        format!("ROWS FROM ({}) AS u({})", calls.join(","), names.join(","))
    }

    /// The value of the table's column `at`, in its type.
    pub fn value(&self, at: usize) -> String {
        format!("u.c{at}::{}", self.layout.columns[at].kind)
    }

    /// Joins `part(name, value)` of these columns.
    pub fn each(
        &self,
        columns: &[usize],
        separator: &str,
        part: impl Fn(String, String) -> String,
    ) -> String {
        let parts = columns
            .iter()
            .map(|at| part(names::quoted(&self.layout.columns[*at].name), self.value(*at)));
        parts.collect::<Vec<_>>().join(separator)
    }

    /// For FROM: `u`, and as `x` the rows that equal it in `columns`. Whatever the statistics say, the plan can only be
    /// one lookup for each row of `u`.
    pub fn lookup(&self, columns: &[usize], select: &str) -> String {
        let equal = self.each(columns, " AND ", |name, value| format!("x.{name}={value}"));
        format!(
            "{}, LATERAL (SELECT {select} FROM {} x WHERE {equal} OFFSET 0) x",
            self.relation(0),
            self.layout.quoted()
        )
    }
}
