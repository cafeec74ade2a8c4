//! The checksum by which two servers compare a range of a table's primary key. Pure.

use plimsoll_mysql::server::{Row, text};
use serde::{Deserialize, Serialize};

use super::{Error, Table};
use crate::table_sql::column;
use crate::table_sql::key::{self, Range};

/// What a range holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// How many rows were read.
    pub rows: u64,
    /// The sum of 64 bits of each row's SHA-256.
    pub hash: String,
    /// The sum of [`super::Checks::checksum`].
    pub checksum: u64,
}

impl Digest {
    /// For a range that is expected to have at most `rows`. It reads no more than it takes to see a difference.
    pub(crate) fn query(table: &Table, range: &Range, rows: u64) -> Result<String, Error> {
        let encoded = |one: &super::Column| {
            column::encoded(&column::Column {
                name: one.name.clone(),
                data_type: one.data_type.clone(),
                octets: None,
            })
        };
        let values = table.columns.iter().map(encoded).collect::<Vec<_>>().join(",',',");
        Ok(format!(
            "SELECT /*M! SQL_NO_CACHE */ COUNT(*),COUNT(h),SUM(h),IFNULL(SUM(c),0) FROM (SELECT \
             CAST(CONV(LEFT(SHA2(CONCAT({values}),256),16),16,10) AS DECIMAL(20,0)) h,{} c \
             FROM {} FORCE INDEX (PRIMARY){} ORDER BY {} LIMIT {}) hashed",
            table.checks.checksum.as_deref().unwrap_or("0"),
            table.quoted(),
            key::condition(&table.key, range)?,
            key::order(&table.key),
            rows.saturating_add(1)
        ))
    }

    /// `None` if the server could not hash every row.
    pub(crate) fn of(row: &Row) -> Option<Digest> {
        let number = |at| text(row, at).parse().ok();
        let digest = Digest { rows: number(0)?, hash: text(row, 2), checksum: number(3)? };
        (digest.rows == number(1)?).then_some(digest)
    }
}
