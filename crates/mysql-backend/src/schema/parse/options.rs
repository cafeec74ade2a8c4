//! Table options.

use super::{Cursor, literal};
use crate::schema::collation::Clause;
use crate::schema::{charset, engine};

/// Options that need no `=`, and change neither rows nor columns.
#[rustfmt::skip]
const WITHOUT_EFFECT: &[&str] = &[
    "AUTO_INCREMENT", "AUTOEXTEND_SIZE", "AVG_ROW_LENGTH", "CHECKSUM", "COMMENT", "COMPRESSION",
    "CONNECTION", "DATA DIRECTORY", "DELAY_KEY_WRITE", "ENCRYPTION", "ENGINE_ATTRIBUTE",
    "INDEX DIRECTORY", "INSERT_METHOD", "KEY_BLOCK_SIZE", "MAX_ROWS", "MIN_ROWS", "PACK_KEYS",
    "PAGE_CHECKSUM", "PASSWORD", "ROW_FORMAT", "SECONDARY_ENGINE", "SECONDARY_ENGINE_ATTRIBUTE",
    "STATS_AUTO_RECALC", "STATS_PERSISTENT", "STATS_SAMPLE_PAGES", "STORAGE", "TABLE_CHECKSUM",
    "TABLESPACE", "TRANSACTIONAL", "UNION", "ALGORITHM", "LOCK",
];

#[derive(Debug, Clone, Default)]
pub struct Options {
    pub engine: Option<String>,
    /// In the order of the text.
    pub charset: Vec<Clause>,
    pub versioned: bool,
    pub sequence: Option<bool>,
}

impl Options {
    /// Reads one option.
    pub fn read(&mut self, sql: &mut Cursor<'_>) -> Option<()> {
        if let Some(clause) = sql.attempt(charset_clause) {
            self.charset.push(clause);
            return Some(());
        }
        if sql.eat("WITH SYSTEM VERSIONING") {
            self.versioned = true;
        } else if sql.eat_any(&["ENGINE", "STORAGE ENGINE"]) {
            sql.eat_symbol(b'=');
            self.engine = Some(engine::canonical(&sql.name_or_string()?));
        } else if sql.eat("SEQUENCE") {
            sql.eat_symbol(b'=');
            self.sequence = Some(sql.name()? == "1");
        } else {
            // Engines define options of their own, which always have `=`.
            (sql.eat_any(WITHOUT_EFFECT) || sql.ahead().at(b'=') && sql.name().is_some())
                .then_some(())?;
            sql.eat_symbol(b'=');
            if literal::number(sql).is_none() {
                sql.skip();
            }
        }
        Some(())
    }
}

/// `[DEFAULT] CHARACTER SET` or `COLLATE`, of a table or a database.
pub fn charset_clause(sql: &mut Cursor<'_>) -> Option<Clause> {
    sql.eat("DEFAULT");
    let collation = sql.eat("COLLATE");
    (collation || sql.eat_any(&["CHARACTER SET", "CHAR SET", "CHARSET"])).then_some(())?;
    sql.eat_symbol(b'=');
    let name = sql.name_or_string()?.to_ascii_lowercase();
    Some(if collation { Clause::Collate(name) } else { Clause::Charset(charset::canonical(&name)) })
}
