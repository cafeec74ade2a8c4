//! Adds the generated columns that MariaDB leaves out of updates and deletes, from 11.4.13, 11.8.9 and 12.3.3 on.
//!
//! A server computes them by its current definition, so the log must show no DDL on the table since the row.

use std::time::{Duration, Instant};

use plimsoll_mysql::changes::{Row, RowChange};
use wal::Lsn;

use super::check::{Checker, Known};
use super::expressions::Expressions;
use super::{Question, Scope};
use crate::schema::TableName;

/// A log that lags too far cannot show whether DDL follows. Each attempt waits for it.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Whether an image lacks any column. Only then can generated ones be missing.
pub fn is_partial(row: &RowChange) -> bool {
    row.before.iter().chain(&row.after).any(|image| image.values.len() < row.table.columns.len())
}

impl Checker {
    /// Adds those of the `missing` columns that can be computed to an image in the record `position`. `None` if no
    /// server has answered.
    pub fn complete(&mut self, position: Lsn, image: &mut Row, missing: &[usize]) -> Option<()> {
        let (logged, id) = (&image.table, image.table.id());
        let name = TableName { database: logged.database.clone(), name: logged.name.clone() };
        let is_valid =
            |known: &Known| known.id == id && known.until.is_none_or(|it| Instant::now() < it);
        if !self.expressions.get(&name).is_some_and(is_valid) {
            let answer = self.ask(&Question::Definition(Scope::of(&name)))?;
            self.ahead.move_to(position);
            let holds = answer.through.is_some_and(|it| self.ahead.keeps(&name, None, it));
            let expressions = Expressions::read(&answer, &name).filter(|_| holds);
            let until = answer.through.is_none().then(|| Instant::now() + RETRY_AFTER);
            self.expressions.insert(name.clone(), Known { id, expressions, until });
        }
        let expressions = self.expressions.get(&name).and_then(|it| it.expressions.as_ref());
        let Some(evaluation) = expressions.and_then(|it| it.evaluation(image, missing)) else {
            return Some(());
        };
        // Most updates leave the inputs as they were, so both images have the same question.
        let last = self.evaluated.take().filter(|(question, _)| *question == evaluation.question);
        let answer = last.map(|(_, answer)| answer).or_else(|| self.ask(&evaluation.question))?;
        let is_complete = evaluation.complete(&answer, image).is_some();
        self.evaluated = is_complete.then_some((evaluation.question, answer));
        Some(())
    }
}
