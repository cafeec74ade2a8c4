//! Finds transactions by table, operation and statement text, for `plimsoll log find`. No value is decoded.

use std::mem::take;

use plimsoll_mysql::changes::statement::is_dml;
use plimsoll_mysql::changes::{Change, Operation, Surveyed, TableCache, credentials};
use plimsoll_mysql::lexer::Lexer;
use plimsoll_mysql::sql::words;
use serde::Serialize;

use super::{Committed, Error, Step, Tables};
use crate::schema::{Ddl, Effect};

/// So much is shown of the statement beside row events, which may have all their values.
const ANNOTATION_CHARS: usize = 1000;

/// A transaction must match all that is given. The table and the operation must be those of one change.
pub struct Search {
    tables: Tables,
    operation: Option<Operation>,
    /// Normalized.
    words: Option<String>,
    decoded: TableCache,
    /// How many transactions had matching rows, and no text to search.
    pub without_text: u64,
}

/// What a matching transaction has done.
#[derive(Debug, Default)]
pub struct Found {
    /// Its first statement with the words, without credentials.
    pub statement: Option<String>,
    /// All its rows, also those that do not match.
    pub rows: Vec<Rows>,
}

#[derive(Debug, Serialize)]
pub struct Rows {
    pub database: String,
    pub table: String,
    pub op: Operation,
    pub count: usize,
}

/// In lower case, without name quotes, and with single spaces: the server rewrites DROP TABLE before it logs it.
fn normalized(text: &str) -> String {
    text.to_lowercase().replace('`', "").split_whitespace().collect::<Vec<_>>().join(" ")
}

impl Search {
    pub fn new(tables: Tables, operation: Option<Operation>, words: Option<&str>) -> Search {
        let (words, decoded) = (words.map(normalized), TableCache::default());
        Search { tables, operation, words, decoded, without_text: 0 }
    }

    /// What the last step of `log` commits, if that matches.
    ///
    /// # Errors
    /// The transaction cannot be read.
    pub fn look(&mut self, log: &mut Committed, step: &Step) -> Result<Option<Found>, Error> {
        let Some(changes) = log.changes(step)? else { return Ok(None) };
        let mut changes = changes.report_statements(true).with_tables(take(&mut self.decoded));
        let (mut found, mut has_text, mut is_wanted) = (Found::default(), false, false);
        let surveyed = changes.survey(|part| match part {
            Surveyed::Annotation(text) => {
                has_text = true;
                found.statement = found.statement.take().or_else(|| self.annotation(text));
            }
            Surveyed::Statement(change @ Change::Statement { text, event, .. }) => {
                has_text = true;
                is_wanted |= self.wants_statement(change);
                let text = credentials::hide(text, event);
                if found.statement.is_none() && self.has_words(&text) {
                    found.statement = Some(text.into_owned());
                }
            }
            Surveyed::Statement(Change::Row(_)) => {}
            Surveyed::Rows(table, op, count) => {
                is_wanted |= self.tables.wants(table) && self.operation.is_none_or(|it| it == op);
                let (database, table) = (&table.database, &table.name);
                let is_same =
                    |it: &&mut Rows| (&it.database, &it.table, it.op) == (database, table, op);
                match found.rows.iter_mut().find(is_same) {
                    Some(rows) => rows.count += count,
                    None => {
                        let (database, table) = (database.clone(), table.clone());
                        found.rows.push(Rows { database, table, op, count });
                    }
                }
            }
        });
        surveyed.map_err(|source| Error::Changes { lsn: step.record.lsn, source })?;
        self.decoded = changes.take_tables();
        self.without_text += u64::from(is_wanted && !has_text && self.words.is_some());
        Ok((is_wanted && (self.words.is_none() || found.statement.is_some())).then_some(found))
    }

    fn has_words(&self, text: &str) -> bool {
        self.words.as_ref().is_none_or(|words| normalized(text).contains(words))
    }

    fn annotation(&self, text: &[u8]) -> Option<String> {
        let text = String::from_utf8_lossy(text);
        // Only few get as far as the lexer.
        self.has_words(&text).then_some(())?;
        let text = credentials::hide_with(&text, Lexer::logged(text.as_bytes()));
        let mut rest = self.has_words(&text).then(|| text.chars())?;
        let start: String = rest.by_ref().take(ANNOTATION_CHARS).collect();
        Some(start + if rest.next().is_some() { "…" } else { "" })
    }

    /// DML in statement format is not parsed, so it matches by the words that it has.
    fn wants_statement(&self, change: &Change) -> bool {
        let Change::Statement { database, text, event } = change else { return false };
        let tables = &self.tables;
        if is_dml(text, event) {
            let all: Vec<_> = words(text.as_bytes()).collect();
            let is_table =
                |word: &str| tables.0.iter().any(|it| it.table.matches_in_any_case(word));
            return self.operation.is_none_or(|op| all.iter().any(|word| word == op.name()))
                && (tables.is_all() || all.iter().any(|word| is_table(word)));
        }
        let names_table = || {
            let ddl = Ddl::of(database, text, event);
            matches!(&ddl.effect, Effect::DropDatabase(name) if tables.wants_database(name))
                || !ddl.tables.is_empty() && tables.wants_change(change)
        };
        self.operation.is_none() && (tables.is_all() || names_table())
    }
}
