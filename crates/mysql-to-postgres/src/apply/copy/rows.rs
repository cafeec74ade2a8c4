//! Loads the rows of a snapshot: into a new table with COPY, or over the rows that a table has.

use std::pin::Pin;

use bytes::Bytes;
use futures_util::SinkExt;
use plimsoll_mysql::changes::Value;
use plimsoll_mysql::changes::selected::Selected;
use plimsoll_mysql_backend::seed::Rows;
use tokio_postgres::{Client, CopyInSink};

use crate::Error;
use crate::apply::binding::Binding;
use crate::apply::pending::Pending;
use crate::apply::replica::Replica;
use crate::apply::statements::Statements;
use crate::convert::{Cells, Converter, Replacements};
use crate::layout::Type;

/// Small enough for the server to parse one piece while the next is converted.
const PIECE_BYTES: usize = 64 << 10;

/// Reads the rows of one table of a snapshot.
struct Reader<'a> {
    converter: Converter<'a>,
    selected: Selected,
    binding: Binding,
}

impl<'a> Reader<'a> {
    fn new(converter: Converter<'a>, selected: Selected) -> Result<Reader<'a>, Error> {
        let table = converter.table;
        let refused = |why| Error::Refused(format!("table {} cannot be copied: {why}", table.name));
        let binding = Binding::by_name(table, selected.table()).map_err(refused)?;
        Ok(Reader { converter, selected, binding })
    }

    /// Gives `take` the row's values in the table's order.
    fn read<T>(
        &self,
        selected: Vec<Option<Vec<u8>>>,
        take: impl FnOnce(&[&Value]) -> Result<T, String>,
    ) -> Result<T, Error> {
        let unreadable = |what: &str| {
            let table = &self.converter.table.name;
            Error::Value(format!("table {table}: cannot read {what} in a row of the snapshot"))
        };
        let row = self.selected.row(selected).map_err(unreadable)?;
        let values = self.binding.values(&row).ok_or_else(|| unreadable("all columns"))?;
        take(&values).map_err(Error::Value)
    }
}

/// An open COPY.
pub(super) struct Load<'a> {
    reader: Reader<'a>,
    sink: Pin<Box<CopyInSink<Bytes>>>,
}

/// `bytes` may be any part of a cell.
fn escape(bytes: &[u8], kind: Type, line: &mut Vec<u8>) {
    if kind == Type::Bytea {
        return line.extend_from_slice(hex::encode(bytes).as_bytes());
    }
    // Without an early exit, the compiler checks many bytes at once.
    if !bytes.iter().fold(false, |found, byte| found | (*byte == b'\\') | (*byte <= b'\r')) {
        return line.extend_from_slice(bytes);
    }
    for &byte in bytes {
        match byte {
            b'\\' => line.extend_from_slice(b"\\\\"),
            b'\t' => line.extend_from_slice(b"\\t"),
            b'\n' => line.extend_from_slice(b"\\n"),
            b'\r' => line.extend_from_slice(b"\\r"),
            _ => line.push(byte),
        }
    }
}

impl<'a> Load<'a> {
    /// The table was created in the open transaction.
    pub async fn start(
        client: &Client,
        converter: Converter<'a>,
        reader: Selected,
    ) -> Result<Load<'a>, Error> {
        let sql = format!("COPY {} FROM STDIN (FREEZE)", converter.layout.quoted());
        let reader = Reader::new(converter, reader)?;
        Ok(Load { reader, sink: Box::pin(client.copy_in(&sql).await?) })
    }

    pub async fn rows(
        &mut self,
        rows: &Rows,
        mut replacements: Option<&mut Replacements>,
    ) -> Result<(), Error> {
        let converter @ Converter { layout, .. } = &self.reader.converter;
        let all: Vec<usize> = layout.stored().collect();
        let (mut cells, mut piece) = (Vec::new(), Vec::with_capacity(2 * PIECE_BYTES));
        for selected in rows.values() {
            cells.clear();
            self.reader.read(selected, |values| {
                converter.row(values, &all, &mut cells, replacements.as_deref_mut())
            })?;
            for (cell, column) in Cells(&cells).zip(all.iter().map(|at| &layout.columns[*at])) {
                match (cell, column.kind) {
                    (None, _) => piece.extend_from_slice(b"\\N"),
                    (_, Type::Bytea) => piece.extend_from_slice(b"\\\\x"),
                    _ => {}
                }
                for part in cell.unwrap_or_default().chunks(PIECE_BYTES) {
                    if piece.len() >= PIECE_BYTES {
                        let next = Vec::with_capacity(2 * PIECE_BYTES);
                        self.sink.send(std::mem::replace(&mut piece, next).into()).await?;
                    }
                    escape(part, column.kind, &mut piece);
                }
                piece.push(b'\t');
            }
            piece.pop();
            piece.push(b'\n');
        }
        Ok(self.sink.send(piece.into()).await?)
    }

    pub async fn finish(mut self) -> Result<u64, Error> {
        Ok(self.sink.as_mut().finish().await?)
    }
}

/// Each row takes the place of the one with its key, if the table has one.
pub(super) struct Overwrite<'a> {
    reader: Reader<'a>,
    statements: Statements,
}

impl<'a> Overwrite<'a> {
    pub fn new(converter: Converter<'a>, reader: Selected) -> Result<Overwrite<'a>, Error> {
        let statements = Statements::new(converter.table, converter.layout, true);
        Ok(Overwrite { reader: Reader::new(converter, reader)?, statements })
    }

    pub async fn rows(
        &self,
        replica: &Replica,
        rows: &Rows,
        replacements: &mut Replacements,
    ) -> Result<(), Error> {
        let (converter, mut pending) = (&self.reader.converter, Pending::default());
        let mut replacements = replica.selection.replaces.then_some(replacements);
        for selected in rows.values() {
            let (mut key, mut row) = (Vec::new(), Vec::new());
            self.reader.read(selected, |values| {
                converter.row(
                    values,
                    &self.statements.all,
                    &mut row,
                    replacements.as_deref_mut(),
                )?;
                converter.row(values, &converter.layout.key, &mut key, None)
            })?;
            pending.set(key, false, Some(row));
        }
        self.statements.send(&replica.session, &replica.prepared, pending).await
    }
}
