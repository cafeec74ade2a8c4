//! The lines of one transaction.

use std::sync::Arc;

use plimsoll_mysql::changes::{self, Change, Changes, Envelope, Numbered, numbered_where};
use plimsoll_node::token::Token;
use wal::{Lsn, Transaction, TransactionClass};

use super::out::Gone;
use super::shaping::NO_SERVER;
use super::{Language, Reading};
use crate::apply::sql::effect::Ddl;
use crate::feed::{Error, ddl_warnings, line};

impl Reading {
    pub(super) fn lines(
        &mut self,
        token: &Token,
        lsn: Lsn,
        one: &Transaction,
        changes: Changes,
    ) -> Result<Result<(), Gone>, Error> {
        let envelope = Envelope::new(self.token_text(token), lsn, token.timestamp, one);
        let dialect = self.dialect.ok_or(wal::Error::NoFormat(lsn))?;
        let changes = self.prepare(&envelope, changes, dialect.mariadb)?;
        if matches!(one.class, TransactionClass::Ddl | TransactionClass::CreateSelect) {
            self.shaping.iter_mut().for_each(|shaping| shaping.forget());
            self.numbered.forget();
        }
        let wanted = |change: &Change| {
            if let Change::Statement { database, text, event } = change {
                let ddl = Ddl::of(database, text, event);
                self.definitions.follow_ddl(&ddl);
                self.definitions.track(database, text, event);
                self.cascades.note_ddl(&ddl);
            }
            self.tables.wants_change(change)
        };
        let numbered = numbered_where(changes, wanted);
        let numbered: Box<dyn Iterator<Item = Result<Numbered, changes::Error>>> =
            match &self.catch_up {
                Some(catch_up) => Box::new(catch_up.filter(numbered)),
                None => Box::new(numbered),
            };
        let mut is_first = true;
        for one in numbered {
            let mut one = one.map_err(|source| match source {
                changes::Error::Unrepresentable { .. } if self.definitions.take_missed() => {
                    NO_SERVER
                }
                source => line::undecodable(&envelope, source),
            })?;
            if std::mem::take(&mut is_first) {
                self.monitor.silence();
            }
            match (&mut one.change, &self.language) {
                (Change::Row(row), Language::Json) if dialect.mariadb => {
                    self.numbered
                        .leave_out(row, &self.definitions, &mut self.out.warnings)
                        .map_err(|what| line::unrepresentable(&envelope, &what))?;
                }
                (Change::Statement { database, text, event }, Language::Json) => {
                    let ddl = Ddl::of(database, text, event);
                    let warnings = ddl_warnings::of(&ddl, lsn, &self.tables, &self.excluded)?;
                    self.out.warnings.extend(warnings);
                }
                _ => {}
            }
            let line = match &mut self.shaping {
                Some(shaping) => {
                    shaping.line(&envelope, one, dialect.mariadb, &mut self.out.warnings)?
                }
                None => line::format(&mut self.language, &envelope, &one, dialect)?,
            };
            if self.out.line(&line).is_err() {
                return Ok(Err(Gone));
            }
        }
        self.monitor.silence();
        if dialect.mariadb {
            self.out.warnings.extend(self.cascades.check(&self.definitions));
        }
        Ok(Ok(()))
    }

    /// Checks what must be known before the first line, and applies the feed's options.
    fn prepare(
        &mut self,
        envelope: &Envelope,
        changes: Changes,
        mariadb: bool,
    ) -> Result<Changes, Error> {
        if let Some(statement) = changes.first_dml().filter(|_| !self.report_statements) {
            return Err(line::statement_error(&self.language, envelope, statement));
        }
        let definitions = Arc::clone(&self.definitions);
        definitions.advance(envelope.lsn);
        if let Some(name) =
            changes.reused_savepoints().find(|it| definitions.has_nested_savepoint(it))
        {
            return Err(line::savepoint_error(envelope, name));
        }
        if let Some(signs) = changes.cascade_signs().filter(|signs| signs.possible) {
            if mariadb {
                self.cascades.note_locked(signs);
            }
            self.out.warnings.extend(self.cascades.check(&definitions));
        }
        let changes =
            changes.report_statements(self.report_statements).with_declared_columns(definitions);
        Ok(match self.language {
            Language::Json => changes.convert_charsets(self.convert_charsets),
            Language::Sql(_) => changes.verbatim(),
        })
    }

    /// While the feed catches up with a snapshot, its tokens also say how far that has got.
    pub(super) fn token_text(&self, token: &Token) -> String {
        self.catch_up.as_ref().map_or_else(|| token.to_string(), |it| it.cursor().token(token))
    }
}
