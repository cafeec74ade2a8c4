//! Checks the procedures that a statement calls, and those that they call.

use std::collections::BTreeSet;

use plimsoll_mysql::server::Flavor;
use plimsoll_mysql::sql::quoted;

use super::{Checker, Edits, LOOKUPS_MAX, Refusal, skip_to_verb};
use crate::statement::Facts;
use crate::statement::tokens::Scanner;

/// 64 characters of three bytes.
const NAME_MAX: usize = 192;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Procedure {
    database: String,
    name: String,
}

/// The procedures that one calls, or why it must not run.
pub type Checked = Result<BTreeSet<Procedure>, Refusal>;

impl Procedure {
    /// `tokens` is after CALL. Leaves out the `sys` schema, which switches `sql_log_bin` off for its temporary tables.
    pub(super) fn read(tokens: &mut Scanner<'_>, default: Option<&[u8]>) -> Option<Procedure> {
        let (database, name) = tokens.qualified_identifier()?;
        let names = [database.as_deref().or(default)?, &name];
        let [database, name] = names.map(|name| String::from_utf8_lossy(name).into_owned());
        (database != "sys" && database.len().max(name.len()) <= NAME_MAX)
            .then_some(Procedure { database, name })
    }

    /// The statement that returns its definition.
    pub fn query(&self) -> String {
        format!("SHOW CREATE PROCEDURE {}.{}", quoted(&self.database), quoted(&self.name))
    }

    /// Checks the row of [`Procedure::query`]. `None` if the account may not see the body.
    pub fn check(&self, row: &[Option<Vec<u8>>], flavor: Flavor) -> Option<Checked> {
        let [_, Some(sql_mode), Some(definition), ..] = row else { return None };
        let mut facts = Facts::new(flavor);
        facts.note_variable("sql_mode", &String::from_utf8_lossy(sql_mode));
        let mut tokens = facts.scanner(definition);
        tokens.statement().find(|token| token.is("PROCEDURE"))?;
        tokens.take();
        skip_to_verb(&mut tokens);
        let mut checker = Checker::new(&facts, Some(self.database.as_bytes()), Edits::Impossible);
        checker.in_program = true;
        Some(match checker.statements(tokens) {
            Ok(()) => Ok(checker.findings.calls),
            Err(Refusal { what, why }) => Err(Refusal {
                what: format!("{what} in procedure {}.{}", self.database, self.name),
                why,
            }),
        })
    }
}

/// Yields each procedure that a statement can reach, once.
pub struct CallTree {
    pending: BTreeSet<Procedure>,
    visited: BTreeSet<Procedure>,
    unreadable: bool,
}

impl CallTree {
    pub fn new(calls: BTreeSet<Procedure>) -> CallTree {
        CallTree { pending: calls, visited: BTreeSet::new(), unreadable: false }
    }

    pub fn next_unchecked(&mut self) -> Option<Procedure> {
        if self.visited.len() == LOOKUPS_MAX {
            return None;
        }
        let procedure = self.pending.pop_first()?;
        self.visited.insert(procedure.clone());
        Some(procedure)
    }

    /// Takes the result of [`Procedure::check`]. After an error the statement must not run.
    pub fn add(&mut self, checked: Option<Checked>) -> Result<(), Refusal> {
        self.unreadable |= checked.is_none();
        let calls = checked.transpose()?.unwrap_or_default();
        self.pending.extend(calls.difference(&self.visited).cloned());
        Ok(())
    }

    /// Whether every body was checked.
    pub fn is_complete(&self) -> bool {
        !self.unreadable && self.pending.is_empty()
    }
}
