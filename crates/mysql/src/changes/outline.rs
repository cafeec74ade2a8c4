//! What must be known about a transaction before its first change is delivered: which rows it rolled
//! back, and whether it has DML in statement format.
//!
//! A server normally removes rolled-back events from its binlog cache. After a change to a
//! non-transactional or temporary table it keeps them, and logs `ROLLBACK TO` or `ROLLBACK`. Row events of
//! non-transactional tables are logged as transactions of their own, so a rollback undoes every row event
//! in its range.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use wal::TransactionClass;

use super::statement::{excerpt, is_dml, query_body};
use super::{Dialect, EXPANDED_MAX, Error, savepoint, statement_text};
use crate::binlog::{
    Event, EventKind, QueryEvent, QueryRole, events, expand_compressed, expand_payload,
};

/// Logged `ROLLBACK TO` statements in one transaction. Each may keep a name and a range in memory (I14).
const ROLLBACKS_MAX: usize = 1 << 20;

/// The result of reading a transaction ahead.
#[derive(Debug, Default)]
pub(super) struct Outline {
    /// Rolled-back row events, numbered from 0. Sorted and disjoint.
    undone: Vec<Range<u64>>,
    /// The start of the first DML statement.
    pub first_dml: Option<String>,
    /// Whether it has a `ROLLBACK` or `ROLLBACK TO`.
    pub rolls_back: bool,
}

impl Outline {
    /// `open` gives the transaction's chunks from the start. It is called a second time only if there is a
    /// `ROLLBACK TO`, so that savepoints which are never used cost no memory.
    pub fn read<I>(dialect: Dialect, open: impl Fn() -> Result<I, Error>) -> Result<Outline, Error>
    where
        I: Iterator<Item = Result<Bytes, Error>>,
    {
        let mut outline = Outline::default();
        let (mut targets, mut rollbacks, mut whole) = (HashMap::new(), 0, false);
        statements(open()?, dialect, |_, event, query| {
            match query.role() {
                QueryRole::Rollback => whole = true,
                QueryRole::RollbackTo if rollbacks == ROLLBACKS_MAX => {
                    let what = format!("a transaction with over {ROLLBACKS_MAX} ROLLBACK TO");
                    return Err(Error::Untellable { what });
                }
                QueryRole::RollbackTo => {
                    rollbacks += 1;
                    targets.insert(savepoint::key(query.text), None);
                }
                QueryRole::Other | QueryRole::CreateTable if outline.first_dml.is_none() => {
                    let text =
                        statement_text::decode(event, query, TransactionClass::Rows, dialect);
                    outline.first_dml = is_dml(&text, event).then(|| excerpt(&text));
                }
                _ => {}
            }
            Ok(())
        })?;
        outline.rolls_back = whole || rollbacks > 0;
        if whole {
            outline.undone.push(0..u64::MAX);
        } else if rollbacks > 0 {
            statements(open()?, dialect, |rows, _, query| {
                outline.track(&mut targets, rows, query)
            })?;
        }
        Ok(outline)
    }

    /// Follows one statement, which comes after `rows` row events. `targets` has the savepoints that are
    /// rolled back to, with the place where each was last set.
    fn track(
        &mut self,
        targets: &mut HashMap<String, Option<u64>>,
        rows: u64,
        query: &QueryEvent<'_>,
    ) -> Result<(), Error> {
        match query.role() {
            QueryRole::Savepoint => {
                targets.entry(savepoint::key(query.text)).and_modify(|place| *place = Some(rows));
            }
            QueryRole::RollbackTo => {
                let Some(&Some(start)) = targets.get(&savepoint::key(query.text)) else {
                    let text = excerpt(&String::from_utf8_lossy(query.text));
                    return Err(Error::Untellable {
                        what: format!("{text} without its SAVEPOINT"),
                    });
                };
                let mut undone = start..rows;
                while let Some(inner) = self.undone.pop_if(|last| last.end >= undone.start) {
                    undone.start = undone.start.min(inner.start);
                }
                self.undone.push(undone);
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether the row event with this number was rolled back.
    pub fn is_undone(&self, number: u64) -> bool {
        let at = self.undone.partition_point(|range| range.end <= number);
        self.undone.get(at).is_some_and(|range| range.contains(&number))
    }
}

/// Calls `visit` for each statement, with the number of row events before it.
fn statements(
    chunks: impl Iterator<Item = Result<Bytes, Error>>,
    dialect: Dialect,
    mut visit: impl FnMut(u64, &Event, &QueryEvent<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let (checksum, mut rows) = (dialect.checksum, 0);
    let mut take = |event: Event| {
        if event.header.kind.is_rows() {
            rows += 1;
            return Ok(());
        }
        let event = expand_compressed(&event, checksum, EXPANDED_MAX)?;
        match query_body(&event, checksum)? {
            Some(body) => visit(rows, &event, &QueryEvent::decode(&body)?),
            None => Ok(()),
        }
    };
    for chunk in chunks {
        for event in events(&chunk?) {
            let event = event?;
            if event.header.kind == EventKind::TRANSACTION_PAYLOAD {
                let inner = expand_payload(&event, checksum, EXPANDED_MAX)?;
                events(&inner).try_for_each(|event| take(event?))?;
            } else {
                take(event)?;
            }
        }
    }
    Ok(())
}
