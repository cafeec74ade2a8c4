//! What must be known about a transaction before its first change is delivered: which rows it rolled
//! back, and whether it has DML in statement format.
//!
//! A server normally removes rolled-back events from its binlog cache. After a change to a
//! non-transactional or temporary table it keeps them, and logs `ROLLBACK TO` or `ROLLBACK`. Row events of
//! non-transactional tables are logged as transactions of their own, so a rollback undoes every row event
//! in its range.
//!
//! A trigger or stored function has savepoints of its own, which end with it. They are logged exactly like the
//! client's, so a name that was set twice may have been replaced, or only hidden for a while.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use bytes::Bytes;
use wal::TransactionClass;

use super::statement::{excerpt, is_dml, query_body};
use super::{Dialect, EXPANDED_MAX, Error, savepoint, statement_text};
use crate::binlog::{
    Event, EventKind, QueryEvent, QueryRole, RowsEvent, events, expand_compressed, expand_payload,
};
use crate::provider;

/// Logged `ROLLBACK TO` statements in one transaction. Each may keep a name and a range in memory (I14).
const ROLLBACKS_MAX: usize = 1 << 20;

/// The result of reading a transaction ahead.
#[derive(Debug, Default)]
pub(super) struct Outline {
    /// Rolled-back row events, numbered from 0. Sorted and disjoint.
    undone: Vec<Range<u64>>,
    /// It has DML in statement format.
    pub has_dml: bool,
    /// Whether it has a `ROLLBACK` or `ROLLBACK TO`.
    pub rolls_back: bool,
    /// Keys of the savepoints that were set more than once before a `ROLLBACK TO` that may be the client's. The
    /// last one is taken, which is wrong if a trigger or stored function set it.
    pub reused_savepoints: BTreeSet<String>,
}

/// A statement's position in its transaction.
#[derive(Clone, Copy, Default)]
struct StatementPosition {
    /// Row events before it.
    rows: u64,
    /// It directly follows rows of an unfinished statement, so it runs in a trigger or stored function.
    nested: bool,
}

/// A savepoint that is rolled back to.
struct Savepoint {
    /// Row events before the place where it was last set.
    rows: u64,
    /// It was set at another place too.
    reused: bool,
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
                    return Err(Error::Unrepresentable { what });
                }
                QueryRole::RollbackTo => {
                    rollbacks += 1;
                    targets.insert(savepoint::key(query.text), None);
                }
                QueryRole::Other if provider::is_statement(query.text, query.database) => {}
                QueryRole::Other | QueryRole::CreateTable if !outline.has_dml => {
                    let text =
                        statement_text::decode(event, query, TransactionClass::Rows, dialect);
                    outline.has_dml = is_dml(&text, event);
                }
                _ => {}
            }
            Ok(())
        })?;
        outline.rolls_back = whole || rollbacks > 0;
        if whole {
            outline.undone.push(0..u64::MAX);
        } else if rollbacks > 0 {
            statements(open()?, dialect, |position, _, query| {
                outline.track(&mut targets, position, query)
            })?;
        }
        Ok(outline)
    }

    /// Follows one statement. `targets` has the savepoints that are rolled back to.
    fn track(
        &mut self,
        targets: &mut HashMap<String, Option<Savepoint>>,
        StatementPosition { rows, nested }: StatementPosition,
        query: &QueryEvent<'_>,
    ) -> Result<(), Error> {
        match query.role() {
            QueryRole::Savepoint => {
                if let Some(target) = targets.get_mut(&savepoint::key(query.text)) {
                    let reused = target.as_ref().is_some_and(|old| old.reused || old.rows != rows);
                    *target = Some(Savepoint { rows, reused });
                }
            }
            QueryRole::RollbackTo => {
                let key = savepoint::key(query.text);
                let Some(Some(target)) = targets.get(&key) else {
                    let text = excerpt(&String::from_utf8_lossy(query.text));
                    return Err(Error::Unrepresentable {
                        what: format!("{text} without its SAVEPOINT"),
                    });
                };
                if target.reused && !nested {
                    self.reused_savepoints.insert(key);
                }
                let mut undone = target.rows..rows;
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

/// Calls `visit` for each statement.
fn statements(
    chunks: impl Iterator<Item = Result<Bytes, Error>>,
    dialect: Dialect,
    mut visit: impl FnMut(StatementPosition, &Event, &QueryEvent<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let (checksum, mut position) = (dialect.checksum, StatementPosition::default());
    let mut take = |event: Event| {
        if event.header.kind.is_rows() {
            // The flags follow the table id, and are never compressed.
            let ends = |&flags: &u8| u16::from(flags) & RowsEvent::STATEMENT_END != 0;
            let nested = !event.body(checksum)?.get(6).is_none_or(ends);
            position = StatementPosition { rows: position.rows + 1, nested };
            return Ok(());
        }
        let event = expand_compressed(&event, checksum, EXPANDED_MAX)?;
        match query_body(&event, checksum)? {
            Some(body) => {
                let here =
                    StatementPosition { nested: std::mem::take(&mut position.nested), ..position };
                visit(here, &event, &QueryEvent::decode(&body)?)
            }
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
