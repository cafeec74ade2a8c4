//! A former source's tail as statements that repeat it at the current source. Pure.
//!
//! The source has taken writes since. So UPDATE and DELETE find their row by all its old values, not by
//! its key: a row that has changed meanwhile is a conflict, and is never overwritten.

use std::sync::Arc;

use plimsoll_mysql::changes::{Change, Changes, Dialect, numbered};
use plimsoll_mysql_backend::feed::sql::SqlEncoder;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::{Transaction, TransactionClass};

use super::tail_export::{self, Special};
use crate::engine::mysql::capture::reader::Rest;

/// SQL that must change exactly one row.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ReplayStep")]
pub struct Step {
    /// The GTID or position of its transaction.
    pub transaction: String,
    pub database: String,
    pub table: String,
    pub sql: String,
}

/// The steps in order.
///
/// # Errors
/// Why the tail has to be repeated by hand.
pub(crate) fn steps(rest: &Rest, special: Special) -> anyhow::Result<Vec<Step>> {
    if let Some(obstacle) = &rest.obstacle {
        return Err(obstacle.clone().into());
    }
    let (dialect, mut encoder) = (Dialect::of(&rest.format)?, tail_export::encoder(special));
    let mut steps = Vec::new();
    for transaction in &rest.transactions {
        add(transaction, dialect, &mut encoder, &mut steps)?;
    }
    Ok(steps)
}

fn add(
    transaction: &Transaction,
    dialect: Dialect,
    encoder: &mut SqlEncoder,
    steps: &mut Vec<Step>,
) -> anyhow::Result<()> {
    let name = transaction.gtid.as_ref().map_or(transaction.start.to_string(), ToString::to_string);
    anyhow::ensure!(transaction.class == TransactionClass::Rows, "{name} is DDL or XA");
    for change in numbered(Changes::of(transaction, dialect)?.verbatim()) {
        let mut change = change?;
        let row = match &mut change.change {
            Change::Row(row) => row,
            Change::Statement { text, .. } if text.starts_with("SAVEPOINT") => continue,
            Change::Statement { .. } => anyhow::bail!("{name} was logged as statements"),
        };
        let columns = row.table.columns.len();
        let whole = row.before.as_ref().is_none_or(|before| before.values.len() == columns);
        anyhow::ensure!(whole, "{name} was logged without binlog_row_image=FULL");
        Arc::make_mut(&mut row.table).key.clear();
        let (database, table) = (row.table.database.clone(), row.table.name.clone());
        let sql = String::from_utf8(encoder.encode(&change, dialect)?.sql)?;
        steps.push(Step { transaction: name.clone(), database, table, sql });
    }
    Ok(())
}
