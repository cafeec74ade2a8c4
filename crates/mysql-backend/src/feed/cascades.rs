//! Finds the selected tables that foreign key cascades change without row events, and warns once about each.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_mysql::changes::CascadeSigns;
use plimsoll_node::explain::Code;

use super::definitions::{Answer, Definitions, Question, Scope};
use super::{Tables, Warning};
use crate::apply::sql::effect::{Ddl, Effect, TableName};

/// A filter with more databases is checked with one query for all. MariaDB opens each table that a query covers.
const DATABASES_MAX: usize = 8;

/// One feed's findings.
pub(super) struct Cascades {
    tables: Tables,
    /// The target of a SQL feed cascades by itself, if it gets the parent's changes.
    sql: bool,
    /// A server has listed the foreign keys of all selected tables.
    listed: bool,
    /// The consumer has been warned that listing them failed.
    warned_unlisted: bool,
    /// Tables to check, and whether the log has shown a sign of a cascading foreign key.
    suspects: BTreeMap<TableName, bool>,
    reported: BTreeSet<TableName>,
}

impl Cascades {
    pub fn new(tables: Tables, sql: bool) -> Cascades {
        let (suspects, reported) = Default::default();
        Cascades { tables, sql, listed: false, warned_unlisted: false, suspects, reported }
    }

    pub fn note_ddl(&mut self, ddl: &Ddl) {
        if matches!(ddl.effect, Effect::Drop) || ddl.moves_rows() {
            for table in &ddl.tables {
                self.suspects.remove(table);
                self.reported.remove(table);
            }
        }
        if ddl.adds_cascade || ddl.moves_rows() {
            ddl.tables.iter().for_each(|table| self.suspect(table, ddl.adds_cascade));
        }
    }

    /// For MariaDB.
    pub fn note_locked(&mut self, signs: &CascadeSigns) {
        signs.locked.iter().for_each(|table| self.suspect(table, true));
    }

    fn suspect(&mut self, table: &TableName, has_sign: bool) {
        if self.tables.wants_name(&table.0, &table.1) && !self.reported.contains(table) {
            *self.suspects.entry(table.clone()).or_default() |= has_sign;
        }
    }

    /// The new warnings. Call only while the source is known not to log cascades.
    pub fn check(&mut self, definitions: &Definitions) -> Vec<Warning> {
        let suspects = std::mem::take(&mut self.suspects);
        if self.sql && self.tables.0.is_empty() || self.listed && suspects.is_empty() {
            return Vec::new();
        }
        let (mut certain, mut possible, mut warnings) =
            (BTreeSet::new(), BTreeSet::new(), Vec::new());
        if !self.listed {
            let ask = |scope| definitions.ask(&Question::Cascades(scope));
            let answers: Option<Vec<_>> = self.scopes().into_iter().map(ask).collect();
            self.listed = answers.is_some();
            certain.extend(answers.iter().flatten().flat_map(|answer| self.children(answer)));
            if !self.listed
                && definitions.is_unreachable()
                && !std::mem::replace(&mut self.warned_unlisted, true)
            {
                let text = "no server answered, so the feed cannot list the tables whose foreign key \
                            cascades it misses";
                warnings.push(Warning::new(Code::FEED_UNLOGGED, text.to_owned(), []));
            }
        }
        for (table, has_sign) in suspects {
            let answer = definitions.ask(&Question::Cascades(Scope::table(&table.0, &table.1)));
            certain.extend(answer.iter().flat_map(|answer| self.children(answer)));
            // The foreign key may have been dropped since.
            if has_sign
                && !certain.contains(&table)
                && !answer.is_some_and(|answer| definitions.held(&answer, &table, None))
            {
                possible.insert(table);
            }
        }
        warnings.extend(
            self.report(certain, "misses the rows that foreign key cascades delete or update"),
        );
        warnings.extend(
            self.report(possible, "may miss rows that foreign key cascades deleted or updated"),
        );
        warnings
    }

    fn scopes(&self) -> Vec<Scope> {
        let named: Option<BTreeSet<_>> =
            self.tables.0.iter().map(|it| it.database.literal()).collect();
        match named.filter(|named| (1..=DATABASES_MAX).contains(&named.len())) {
            Some(named) => {
                named.into_iter().map(|it| Scope { database: Some(it), table: None }).collect()
            }
            None => vec![Scope::default()],
        }
    }

    fn children(&self, answer: &Answer) -> Vec<TableName> {
        let is_missed = |[database, table, _, parent_database, parent]: &&[String; 5]| {
            self.tables.wants_name(database, table)
                && !(self.sql && self.tables.wants_name(parent_database, parent))
        };
        let keys = answer.rows.iter().filter_map(|row| row.first_chunk()).filter(is_missed);
        keys.map(|[database, table, ..]| (database.clone(), table.clone())).collect()
    }

    fn report(&mut self, mut tables: BTreeSet<TableName>, what: &str) -> Option<Warning> {
        tables.retain(|table| self.reported.insert(table.clone()));
        let names: Vec<_> =
            tables.iter().map(|(database, table)| format!("{database}.{table}")).collect();
        let fix = match self.sql {
            true => "Select the parent tables too",
            false => {
                "Apply the cascades in the consumer, or change these rows explicitly before their parents"
            }
        };
        let message = format!(
            "the feed {what} in {}, because the source does not write them to its binlog. {fix}",
            names.join(", ")
        );
        (!tables.is_empty()).then(|| Warning::new(Code::FEED_UNLOGGED, message, tables))
    }
}
