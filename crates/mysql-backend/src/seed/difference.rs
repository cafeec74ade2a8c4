//! Compares a kept table with the snapshot in ranges of its key, and deletes the ranges that differ.

use std::time::Duration;

use plimsoll_mysql::server::{Session, text};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Coded;
use tokio::time::Instant;

use super::message::Want;
use super::{Download, Loaders};
use crate::snapshot::{Digest, Error, Table};
use crate::table_sql::key::{self, Range};

/// A range that differs is split into this many parts, which are compared again.
const PIECES: u64 = 32;
const FIRST_ROWS: u64 = 256;
const ROWS_MAX: u64 = 16_384;
/// The ranges are sized to take about so long.
const RANGE_TIME: Duration = Duration::from_millis(100);
const DELETED_AT_ONCE: u64 = 10_000;
/// When the bounds of the differing ranges take so much memory, a table is copied from its next difference on (I14).
const BOUNDS_BYTES_MAX: usize = 16 << 20;
const RANGE_OVERHEAD: usize = 100;

/// Compares the tables of one [`Want::Rows`].
pub struct Comparison<'a> {
    session: &'a mut Session,
    donor: &'a mut Download,
    bounds_bytes: usize,
}

/// The result so far for one table.
struct Difference<'a> {
    number: usize,
    table: &'a Table,
    deleted: Vec<Range>,
    kept_checksum: u128,
}

impl Difference<'_> {
    fn failed(&self, error: impl Into<Error>) -> Coded {
        let error = error.into();
        Coded::new(
            error.code(),
            format!("cannot compare table {}: {}", self.table.quoted(), causes(&error)),
        )
    }

    /// WHERE and ORDER BY.
    fn clauses(&self, range: &Range) -> Result<String, Coded> {
        let condition =
            key::condition(&self.table.key, range).map_err(|error| self.failed(error))?;
        Ok(format!("{condition} ORDER BY {}", key::order(&self.table.key)))
    }
}

impl<'a> Comparison<'a> {
    /// `session` is a prepared [`super::Target`]'s, in which foreign keys do not cascade.
    pub fn new(session: &'a mut Session, donor: &'a mut Download) -> Comparison<'a> {
        Comparison { session, donor, bounds_bytes: 0 }
    }

    /// Returns the ranges to copy. All of them are empty by then, so no old row can conflict on a unique key.
    pub async fn delete_differing(
        &mut self,
        number: usize,
        table: &Table,
        loaders: &mut Loaders,
    ) -> Result<Vec<Range>, Coded> {
        let mut found = Difference { number, table, deleted: Vec::new(), kept_checksum: 0 };
        let (mut left, mut rows) = (Some(Range::default()), FIRST_ROWS);
        while let Some(range) = self.take(&found, &mut left, rows).await? {
            let began = Instant::now();
            let is_equal = self.is_equal(&mut found, &range, rows).await?;
            let is_quick = began.elapsed() < RANGE_TIME;
            if !is_equal && self.bounds_bytes > BOUNDS_BYTES_MAX {
                self.delete(&mut found, Range { through: None, ..range }).await?;
                break;
            }
            let mut pieces = (!is_equal).then_some(range);
            while let Some(piece) = self.take(&found, &mut pieces, rows / PIECES).await? {
                if !self.is_equal(&mut found, &piece, rows / PIECES).await? {
                    self.delete(&mut found, piece).await?;
                }
            }
            rows = (if is_quick { rows * 2 } else { rows / 2 }).clamp(FIRST_ROWS, ROWS_MAX);
        }
        loaders.continues(number, found.kept_checksum);
        Ok(found.deleted)
    }

    /// Cuts the range with this server's next `rows` off what is `left`.
    async fn take(
        &mut self,
        found: &Difference<'_>,
        left: &mut Option<Range>,
        rows: u64,
    ) -> Result<Option<Range>, Coded> {
        let Some(range) = left.take() else { return Ok(None) };
        let (keys, name) = (key::selected(&found.table.key), found.table.quoted());
        let sql = format!(
            "SELECT {keys} FROM {name} FORCE INDEX (PRIMARY){} LIMIT {},1",
            found.clauses(&range)?,
            rows - 1
        );
        let row = self.session.row(sql).await.map_err(|error| found.failed(error))?;
        let bound = Some((0..row.len()).map(|at| text(&row, at)).collect());
        if row.is_empty() || bound == range.through {
            return Ok(Some(range));
        }
        *left = Some(Range { after: bound.clone(), through: range.through });
        Ok(Some(Range { after: range.after, through: bound }))
    }

    /// Both servers read at the same time.
    async fn is_equal(
        &mut self,
        found: &mut Difference<'_>,
        range: &Range,
        rows: u64,
    ) -> Result<bool, Coded> {
        let sql = Digest::query(found.table, range, rows).map_err(|error| found.failed(error))?;
        self.donor.want(&Want::Digest(found.number, range.clone(), rows)).await?;
        let own = Digest::of(&self.session.row(sql).await.map_err(|error| found.failed(error))?);
        let equal = self
            .donor
            .next_digest()
            .await?
            .filter(|theirs| theirs.rows <= rows && Some(theirs) == own.as_ref());
        found.kept_checksum += u128::from(equal.as_ref().map_or(0, |equal| equal.checksum));
        Ok(equal.is_some())
    }

    async fn delete(&mut self, found: &mut Difference<'_>, range: Range) -> Result<(), Coded> {
        let sql = format!(
            "DELETE FROM {}{} LIMIT {DELETED_AT_ONCE}",
            found.table.quoted(),
            found.clauses(&range)?
        );
        while self
            .session
            .execute_unbounded(&sql)
            .await
            .map_err(|error| found.failed(error))?
            .contains(&DELETED_AT_ONCE)
        {}
        match found.deleted.last_mut().filter(|last| last.through == range.after) {
            Some(last) => last.through = range.through,
            None => {
                let bounds = range.after.iter().chain(&range.through).flatten();
                self.bounds_bytes += RANGE_OVERHEAD + bounds.map(String::len).sum::<usize>();
                found.deleted.push(range);
            }
        }
        Ok(())
    }
}
