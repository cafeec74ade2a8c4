//! Rows events: a borrowing walk over their cells. Nothing is allocated per row.

use super::reader::Reader;
use super::table_map::{ColumnType, JSON, TYPED_ARRAY, TableMap};
use super::{Error, EventKind};

/// Which state of a row a cell belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Image {
    /// Before the change: deleted and updated rows.
    Before,
    /// After the change: inserted and updated rows.
    After,
}

/// One value of one row, as bytes of the binlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cell<'a> {
    /// Number of the row in the event, from 0.
    pub row: usize,
    /// Before or after.
    pub image: Image,
    /// Index of the column in the table map.
    pub column: usize,
    pub kind: ColumnType,
    /// The bytes, without the length prefix of some types. `None` for NULL.
    pub value: Option<&'a [u8]>,
    /// The bytes are a partial update of the previous JSON document.
    pub partial: bool,
}

/// A rows event of any version, not compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowsEvent<'a> {
    pub kind: EventKind,
    /// The table map that it refers to.
    pub table_id: u64,
    /// Flags; bit 0: last of its statement.
    pub flags: u16,
    /// Extra data of version 2.
    pub extra: &'a [u8],
    /// Number of columns.
    pub columns: usize,
    /// Columns in the (first) image, one bit each.
    pub present: &'a [u8],
    /// Columns in the after image of an update.
    pub present_after: &'a [u8],
    /// The rows, one after another.
    pub(super) rows: &'a [u8],
}

/// A row value may be replaced by JSON differences.
const PARTIAL_JSON: u64 = 1;

impl<'a> RowsEvent<'a> {
    /// Flag: last rows event of its statement.
    pub(crate) const STATEMENT_END: u16 = 1;
    /// Flag: written with `foreign_key_checks=0`.
    pub const NO_FOREIGN_KEY_CHECKS: u16 = 2;
    /// Flag: written with `unique_checks=0`.
    pub const RELAXED_UNIQUE_CHECKS: u16 = 4;
    /// Flag of MySQL 9: foreign key cascades are logged as rows events of their own.
    pub const CASCADES_ARE_ROWS: u16 = 0x10;

    /// Decodes the event's body. A compressed event must be expanded first.
    ///
    /// # Errors
    /// [`Error::Truncated`]; [`Error::Malformed`], also for a type that is not a rows event.
    pub fn decode(kind: EventKind, body: &'a [u8]) -> Result<RowsEvent<'a>, Error> {
        let mut reader = Reader::new(body, "rows event");
        if !matches!(kind.0, 23..=25 | 30..=32 | 39) {
            return Err(reader.malformed());
        }
        let table_id = reader.uint(6)?;
        let flags = reader.u16()?;
        let mut extra = &body[..0];
        if kind.0 >= EventKind::WRITE_ROWS.0 {
            let len = usize::from(reader.u16()?);
            extra = reader.take(len.checked_sub(2).ok_or(reader.malformed())?)?;
        }
        let columns = reader.lenenc()?;
        let present = reader.take_u64(columns.div_ceil(8))?;
        let present_after = match kind.is_update_rows() {
            true => reader.take_u64(columns.div_ceil(8))?,
            false => present,
        };
        // It fits: the bitmap of that many bits was there.
        let columns = usize::try_from(columns).map_err(|_| reader.malformed())?;
        let rows = reader.rest();
        Ok(RowsEvent { kind, table_id, flags, extra, columns, present, present_after, rows })
    }

    /// `true` for the last rows event of a statement.
    pub fn ends_statement(&self) -> bool {
        self.flags & Self::STATEMENT_END != 0
    }

    /// Whether each image has the full value of every column: `binlog_row_image=FULL`, and no partial JSON updates.
    pub fn is_whole(&self, table: &TableMap) -> bool {
        let all = |present| {
            let mut columns = table.columns.iter().enumerate();
            columns.all(|(index, column)| column.code == TYPED_ARRAY || bit(present, index))
        };
        self.kind != EventKind::PARTIAL_UPDATE_ROWS && all(self.present) && all(self.present_after)
    }

    /// Calls `visit` for every cell, row by row, before image first. Returns the number of rows.
    ///
    /// # Errors
    /// [`Error::NoTableMap`] if `table` has another id; [`Error::Truncated`], [`Error::Malformed`],
    /// [`Error::UnknownColumnType`]. Cells visited before the error are valid.
    pub fn walk<F>(&self, table: &TableMap, mut visit: F) -> Result<usize, Error>
    where
        F: FnMut(Cell<'a>),
    {
        let (mut row, mut offset) = (0, 0);
        while let Some(next) = self.row(table, row, offset, &mut visit)? {
            (row, offset) = (row + 1, next);
        }
        Ok(row)
    }

    /// As [`RowsEvent::walk`] for the row with the number `row`, which begins `offset` bytes into the rows. Returns
    /// the next row's offset, or `None` if no row begins here.
    pub fn row<F>(
        &self,
        table: &TableMap,
        row: usize,
        offset: usize,
        visit: &mut F,
    ) -> Result<Option<usize>, Error>
    where
        F: FnMut(Cell<'a>),
    {
        Ok(self.images(table, row, offset, visit)?.map(|(_, next)| next))
    }

    /// As [`RowsEvent::row`], and returns the bytes of the row's images. Only an update has a second one.
    pub fn row_images(
        &self,
        table: &TableMap,
        offset: usize,
        mut visit: impl FnMut(Cell<'a>),
    ) -> Result<Option<[&'a [u8]; 2]>, Error> {
        let ends = self.images(table, 0, offset, &mut visit)?;
        Ok(ends.map(|(first, next)| [&self.rows[offset..first], &self.rows[first..next]]))
    }

    /// As [`RowsEvent::row`]; gives where the row's first image ends, too.
    fn images<F>(
        &self,
        table: &TableMap,
        row: usize,
        offset: usize,
        visit: &mut F,
    ) -> Result<Option<(usize, usize)>, Error>
    where
        F: FnMut(Cell<'a>),
    {
        if table.table_id != self.table_id {
            return Err(Error::NoTableMap(self.table_id));
        }
        let mut reader = Reader::new(self.rows, "row");
        reader.take(offset)?;
        if self.columns != table.columns.len() {
            return Err(reader.malformed());
        }
        if reader.is_empty() {
            return Ok(None);
        }
        let first = match self.kind.is_update_rows() || self.kind.is_delete_rows() {
            true => Image::Before,
            false => Image::After,
        };
        self.image(&mut reader, table, (row, first, self.present), visit)?;
        let end_of_first = self.rows.len() - reader.rest().len();
        if self.kind.is_update_rows() {
            self.image(&mut reader, table, (row, Image::After, self.present_after), visit)?;
        }
        let next = self.rows.len() - reader.rest().len();
        // An empty row would cause an endless loop.
        if next == offset {
            return Err(reader.malformed());
        }
        Ok(Some((end_of_first, next)))
    }

    fn image<F: FnMut(Cell<'a>)>(
        &self,
        reader: &mut Reader<'a>,
        table: &TableMap,
        (row, image, present): (usize, Image, &[u8]),
        visit: &mut F,
    ) -> Result<(), Error> {
        let mut partial_bits: &[u8] = &[];
        if self.kind == EventKind::PARTIAL_UPDATE_ROWS
            && image == Image::After
            && reader.lenenc()? & PARTIAL_JSON != 0
        {
            partial_bits = reader.take(table.json_columns().div_ceil(8))?;
        }
        let count = (0..self.columns).filter(|&column| bit(present, column)).count();
        let nulls = reader.take(count.div_ceil(8))?;
        let (mut shown, mut json) = (0, 0);
        for (column, &kind) in table.columns.iter().enumerate() {
            let mut partial = false;
            if kind.code == JSON {
                partial = bit(partial_bits, json);
                json += 1;
            }
            if !bit(present, column) {
                continue;
            }
            let value = if bit(nulls, shown) { None } else { Some(value(reader, kind)?) };
            shown += 1;
            visit(Cell { row, image, column, kind, value, partial });
        }
        Ok(())
    }
}

fn bit(bits: &[u8], index: usize) -> bool {
    bits.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

/// The bytes of one value.
fn value<'a>(reader: &mut Reader<'a>, kind: ColumnType) -> Result<&'a [u8], Error> {
    if let Some(len) = kind.old_temporal_len() {
        return reader.take(len);
    }
    let fraction = usize::from(kind.meta).div_ceil(2);
    let len = match kind.code {
        1 | 13 => 1,
        2 => 2,
        9..=11 | 14 => 3,
        3 | 4 | 7 => 4,
        5 | 8 | 12 => 8,
        17 if kind.meta <= 6 => 4 + fraction,
        18 if kind.meta <= 6 => 5 + fraction,
        19 if kind.meta <= 6 => 3 + fraction,
        246 => decimal_len(kind.meta).ok_or(reader.malformed())?,
        16 => usize::from(kind.meta >> 8) + usize::from(kind.meta & 0xff != 0),
        247 | 248 => usize::from(kind.meta),
        15 | 141 | 254 => return prefixed(reader, if kind.meta > 255 { 2 } else { 1 }),
        140 | 242 | 245 | 249..=252 | 255 if (1..=4).contains(&kind.meta) => {
            return prefixed(reader, usize::from(kind.meta));
        }
        17..=19 | 140 | 242 | 245 | 249..=252 | 255 => return Err(reader.malformed()),
        unknown => return Err(Error::UnknownColumnType(unknown)),
    };
    reader.take(len)
}

fn prefixed<'a>(reader: &mut Reader<'a>, width: usize) -> Result<&'a [u8], Error> {
    let len = reader.uint(width)?;
    reader.take_u64(len)
}

/// Bytes of a DECIMAL with precision in the low and scale in the high byte.
pub fn decimal_len(meta: u16) -> Option<usize> {
    const BYTES: [usize; 9] = [0, 1, 1, 2, 2, 3, 3, 4, 4];
    let (precision, scale) = (usize::from(meta & 0xff), usize::from(meta >> 8));
    let whole = precision.checked_sub(scale)?;
    Some(whole / 9 * 4 + BYTES[whole % 9] + scale / 9 * 4 + BYTES[scale % 9])
}
