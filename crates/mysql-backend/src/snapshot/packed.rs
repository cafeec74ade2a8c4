//! The rows of a batch in one buffer.
//!
//! Batches pass between threads, and freeing each value on another thread takes a quarter of a snapshot's time.

use plimsoll_mysql::server::Row;

/// Rows with the same number of values, which is at least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PackedRows {
    bytes: Vec<u8>,
    /// Where each value begins and ends. `None` for NULL.
    values: Vec<Option<(usize, usize)>>,
    count: usize,
}

impl PackedRows {
    pub fn push(&mut self, row: Row) {
        self.count += 1;
        for value in row {
            let start = self.bytes.len();
            self.bytes.extend_from_slice(value.as_deref().unwrap_or_default());
            self.values.push(value.map(|_| (start, self.bytes.len())));
        }
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Of all values together.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Each row's values.
    pub fn iter(
        &self,
    ) -> impl DoubleEndedIterator<Item = impl ExactSizeIterator<Item = Option<&[u8]>>> {
        let width = self.values.len().checked_div(self.count).unwrap_or(0).max(1);
        let value =
            |range: &Option<(usize, usize)>| range.map(|(start, end)| &self.bytes[start..end]);
        self.values.chunks(width).map(move |row| row.iter().map(value))
    }

    pub fn last(&self) -> Option<Row> {
        Some(self.iter().next_back()?.map(|value| value.map(<[u8]>::to_vec)).collect())
    }
}

impl FromIterator<Row> for PackedRows {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> PackedRows {
        let mut packed = PackedRows::default();
        rows.into_iter().for_each(|row| packed.push(row));
        packed
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rows_come_back_as_they_were(
            rows in (1..4_usize).prop_flat_map(|width| vec(vec(any::<Option<Vec<u8>>>(), width), 0..5)),
        ) {
            let packed: PackedRows = rows.iter().cloned().collect();
            let found: Vec<Row> = packed.iter().map(|row| row.map(|it| it.map(<[u8]>::to_vec)).collect()).collect();
            prop_assert_eq!((packed.len(), packed.last()), (rows.len(), rows.last().cloned()));
            prop_assert_eq!(found, rows);
        }
    }
}
