//! Turns committed transactions into lines: filters their changes, numbers them, and adds the cascades.

use std::io::{self, Write};
use std::sync::Arc;

use plimsoll_mysql::binlog::{Event, events};
use plimsoll_mysql::changes::line::{NamedTable, Opening, check_values, field};
use plimsoll_mysql::changes::statement::{excerpt, is_dml, unicode_session};
use plimsoll_mysql::changes::{
    self, Change, Changes, Dialect, Envelope, Numbered, RowChange, TableCache, Value, credentials,
};
use plimsoll_mysql::server::Flavor;
use plimsoll_node::token::Token;
use serde::Serialize;
use wal::{ClusterId, Lsn, Timestamp, TransactionClass};

use super::cascades::{Cascade, Cascades};
use super::catch_up::CatchUp;
use super::children::{self, Children};
use super::generated::Generated;
use super::monitor::Monitor;
use super::shaping::{NO_SERVER, Shaping};
use super::{
    Committed, Definitions, Error, Language, Out, Shape, Step, Tables, Warning, ddl_warnings,
    described, foreign_keys, is_partial, line, literals, numbered, topics,
};
use crate::schema::{Ddl, TableName};

/// What a feed's lines hold.
pub struct Content {
    pub tables: Tables,
    pub shape: Shape,
    pub language: Language,
    /// DML in statement format is a line, instead of the feed's end.
    pub report_statements: bool,
    /// The feed ends at a snapshot, and has only the changes to rows that the reader has.
    pub catch_up: Option<CatchUp>,
}

/// One feed's state between transactions.
pub struct Encoder {
    pub(super) tables: Tables,
    pub(super) language: Language,
    report_statements: bool,
    pub(super) catch_up: Option<CatchUp>,
    pub(super) definitions: Arc<Definitions>,
    pub(super) shaping: Shaping,
    pub(super) cascades: Cascades,
    children: Children,
    numbered: numbered::Numbered,
    generated: Generated,
    decoded: TableCache,
    /// Of the definitions that the tables were decoded with.
    generation: u64,
    /// For the next line.
    warnings: Vec<Warning>,
    /// For the next line of DDL.
    unlogged: Vec<NamedTable>,
}

/// What a line is about.
enum Item {
    Change(Change),
    Cascade(Cascade),
}

/// The transaction whose lines are being written.
struct Current {
    envelope: Envelope,
    opening: Opening,
    token: Token,
    /// The number of its DDL statements so far.
    statements: u32,
    class: TransactionClass,
    dialect: Dialect,
    count: u64,
    /// The newest item and its index. Only the next one shows that it is not the last.
    held: Option<(Item, u64)>,
    /// It sends progress lines until the first line of a long read.
    reading_back: Option<Monitor>,
}

impl Current {
    fn place(&self) -> (Option<Lsn>, foreign_keys::Step, Option<Timestamp>) {
        let step = foreign_keys::Step::Record(self.statements);
        (Some(self.envelope.lsn), step, Some(self.token.timestamp))
    }
}

#[derive(Serialize)]
struct WithServer<'a> {
    #[serde(flatten)]
    envelope: &'a Envelope,
    server_id: u32,
}

#[derive(Serialize)]
struct Description {
    kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    database: Option<String>,
    tables: Vec<NamedTable>,
}

impl Encoder {
    /// `definitions` must have no other reader.
    pub fn new(content: Content, definitions: Arc<Definitions>) -> Encoder {
        let Content { tables, shape, language, report_statements, catch_up } = content;
        let sql = matches!(language, Language::Sql(_));
        Encoder {
            cascades: Cascades::new(tables.clone(), shape.masks.all(), sql),
            shaping: Shaping::new(shape, Arc::clone(&definitions)),
            children: Children::default(),
            numbered: numbered::Numbered::default(),
            generated: Generated::default(),
            decoded: TableCache::default(),
            generation: definitions.generation(),
            warnings: Vec::new(),
            unlogged: Vec::new(),
            tables,
            language,
            report_statements,
            catch_up,
            definitions,
        }
    }

    /// While the feed catches up with a snapshot, its tokens also say how far that has got.
    pub(super) fn token_text(&self, token: &Token) -> String {
        self.catch_up.as_ref().map_or_else(|| token.to_string(), |it| it.cursor().token(token))
    }

    /// Writes the lines of the record that `log` has just given. Call it for every record.
    ///
    /// # Errors
    /// A change cannot be read or written. Earlier lines of its transaction may have been written, but not a last one.
    pub fn encode(
        &mut self,
        log: &mut Committed,
        step: &Step,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let (lsn, timestamp) = (step.record.lsn, step.record.timestamp);
        self.shaping.exposure.begin();
        self.definitions.see(&step.record.body);
        if step.starts_epoch() {
            self.forget();
        }
        let (Some(one), Some(changes)) = (step.transaction(), log.changes(step)?) else {
            return Ok(());
        };
        let token = Token { cluster: log.records.local.cluster(), epoch: step.epoch, timestamp };
        let envelope = Envelope::new(self.token_text(&token), lsn, timestamp, one);
        self.definitions.advance(lsn);
        if changes.has_dml() && !self.report_statements {
            log.changes(step)?.map_or(Ok(()), |again| self.refuse_statements(again, &envelope))?;
        }
        if let Some(name) =
            changes.reused_savepoints().find(|it| self.definitions.has_nested_savepoint(it))
        {
            return Err(line::savepoint_error(&envelope, name));
        }
        if self.definitions.lacks_labels()
            && log.changes(step)?.is_some_and(|again| self.has_unknown_label(again))
        {
            self.definitions.look_for_labels();
        }
        let first =
            self.shaping.shape.describe_tables.then(|| events(&one.events).next()).flatten();
        let opening = match first.and_then(Result::ok).map(|event| event.header.server_id) {
            Some(server_id) => Opening::new(&WithServer { envelope: &envelope, server_id }),
            None => Opening::new(&envelope),
        };
        let dialect = log.dialect(lsn)?;
        let mut current = Current {
            envelope,
            opening,
            token,
            statements: 0,
            class: one.class,
            dialect,
            count: 0,
            held: None,
            reading_back: step.reads_back().then(|| log.monitor.clone()),
        };
        let written = self.transaction(changes, &mut current, out);
        if self.definitions.may_miss_cascades() {
            self.warnings.extend(self.cascades.unknown_keys());
        }
        out.warn(&mut self.warnings);
        written
    }

    /// Fails if DML in statement format may have changed a selected table.
    fn refuse_statements(&self, changes: Changes, envelope: &Envelope) -> Result<(), Error> {
        for change in changes.report_statements(true).without_rows() {
            if let Change::Statement { database, text, event } =
                change.map_err(|why| line::undecodable(envelope, why))?
                && is_dml(&text, &event)
                && self.tables.may_be_changed_by(&database, &text, &event)
            {
                let shown = match self.shaping.shape.masks.is_empty() {
                    true => excerpt(&text),
                    false => "(hidden, because columns are excluded or hashed)".to_owned(),
                };
                return Err(line::statement_error(&self.language, envelope, &shown));
            }
        }
        Ok(())
    }

    /// Reads the rows ahead, up to any DDL or error.
    fn has_unknown_label(&self, changes: Changes) -> bool {
        let changes = changes.with_declared_columns(self.definitions.clone());
        let mut rows = changes.map_while(|change| match change {
            Ok(Change::Row(row)) => Some(row),
            _ => None,
        });
        rows.any(|row| {
            let mut values = row.before.iter().chain(&row.after).flat_map(|image| &image.values);
            values.any(|(_, value)| *value == Value::UnknownLabel)
        })
    }

    /// Writes a `foreign_keys` line, if the reader has asked for them and lacks this one. `ddl` was just followed.
    pub(super) fn describe_cascades(
        &mut self,
        cluster: ClusterId,
        place: (Option<Lsn>, foreign_keys::Step, Option<Timestamp>),
        ddl: Option<&Ddl>,
        out: &mut Out<'_>,
    ) -> io::Result<()> {
        let (tables, shape, catch_up) = (&self.tables, &self.shaping.shape, self.catch_up.as_ref());
        if !shape.describe_cascades {
            return Ok(());
        }
        let (definitions, attempt) = (&*self.definitions, catch_up.map(|it| &it.attempt));
        let feed = children::Feed { tables, shape, definitions, catch_up, attempt };
        ddl.into_iter().for_each(|ddl| self.children.follow(ddl, &feed));
        out.aside(&self.children.line(&feed, cluster, place))
    }

    /// Drops what was derived from the definitions.
    fn forget(&mut self) {
        (self.decoded, self.generation) = (TableCache::default(), self.definitions.generation());
        self.shaping.forget();
        self.numbered.forget();
        self.generated.forget();
        self.cascades.forget();
        self.children.is_outdated = true;
    }

    fn transaction(
        &mut self,
        changes: Changes,
        current: &mut Current,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        if self.generation != self.definitions.generation() {
            self.forget();
        }
        let changes =
            changes.report_statements(true).with_declared_columns(self.definitions.clone());
        let changes = match self.language {
            Language::Json => changes.convert_charsets(self.shaping.shape.convert_charsets),
            Language::Sql(_) => changes.verbatim(),
        };
        let mut changes = changes.with_tables(std::mem::take(&mut self.decoded));
        while let Some(change) = changes.next() {
            match change {
                Ok(Change::Row(row)) => self.row(row, current, out)?,
                // A trigger's savepoint may stand between a table map and its rows.
                Ok(change) if !is_ddl(&change) => {
                    if self.report_statements {
                        self.add(Item::Change(change), current, out)?;
                    }
                }
                Ok(ddl) => {
                    drop(changes.take_tables());
                    self.ddl(ddl, current, out)?;
                }
                Err(changes::Error::Unrepresentable { .. }) if self.definitions.take_missed() => {
                    return Err(NO_SERVER);
                }
                Err(source) => return Err(line::undecodable(&current.envelope, source)),
            }
        }
        self.decoded = changes.take_tables();
        match current.held.take() {
            Some((item, index)) => self.write(item, (index, true), current, out),
            None => Ok(()),
        }
    }

    fn row(
        &mut self,
        mut row: RowChange,
        current: &mut Current,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        // Not before a record's DDL: the definitions would be loaded with its effects.
        self.shaping.exposure.check_keys(&self.tables, current.envelope.lsn)?;
        if std::mem::take(&mut self.children.is_outdated) {
            self.describe_cascades(current.token.cluster, current.place(), None, out)?;
        }
        if is_partial(&row) && current.dialect.mariadb && matches!(self.language, Language::Json) {
            self.generated.complete(&mut row, &self.definitions, &mut self.warnings)?;
        }
        let mut cascades = self.cascades.of(&row, &self.definitions, &mut self.warnings);
        if !cascades.is_empty() {
            let mariadb = current.dialect.mariadb;
            let shape =
                self.shaping.table(&row.table, &current.envelope, mariadb, &mut self.warnings)?;
            cascades.iter_mut().for_each(|cascade| cascade.convert(&shape));
        }
        if self.tables.wants(&row.table) {
            self.children.wrote(&row.table, &self.definitions);
            let row = match &self.catch_up {
                Some(catch_up) => {
                    catch_up.row(row).map_err(|why| line::undecodable(&current.envelope, why))?
                }
                None => Some(row),
            };
            // A change keeps its index, wherever the snapshot's cursor is.
            match row {
                Some(row) => self.add(Item::Change(Change::Row(row)), current, out)?,
                None => current.count += 1,
            }
        }
        cascades.into_iter().try_for_each(|cascade| self.add(Item::Cascade(cascade), current, out))
    }

    fn ddl(
        &mut self,
        change: Change,
        current: &mut Current,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let Change::Statement { database, text, event } = &change else { return Ok(()) };
        let Shape { describe_tables, topics, describe_cascades, .. } = self.shaping.shape;
        // It also loads the definitions from before the statement.
        let existing = (describe_tables || topics || describe_cascades)
            .then(|| self.definitions.existing(&Ddl::of(database, text, event)));
        let rewrite = self.definitions.follow(&change);
        self.forget();
        let (lsn, is_wanted) = (current.envelope.lsn, self.tables.wants_change(&change));
        if matches!(self.language, Language::Json) {
            self.refuse_unknown_cascades(lsn)?;
            let mut ddl = Ddl::of(database, text, event);
            self.shaping.exposure.follow(&ddl);
            self.shaping.exposure.check_keys(&self.tables, lsn)?;
            if is_wanted {
                ddl.changes_rows |= rewrite.values;
                if topics && topics::may_be_affected_by(&ddl) {
                    topics::check(
                        &self.tables,
                        &self.shaping.shape.masks.excluded,
                        &self.definitions,
                    )
                    .map_err(|why| Error::NoTopic { lsn, why })?;
                }
                let has_rows = current.class == TransactionClass::CreateSelect
                    || !current.dialect.mariadb && may_precede_rows(text, event);
                self.shaping.exposure.check_ddl(&ddl, has_rows, &self.tables, lsn)?;
                self.warnings.extend(ddl_warnings::of(&ddl, lsn, &self.tables));
                if let Some(existing) = existing.filter(|_| describe_tables || topics) {
                    // A topic would keep the messages with the old keys.
                    ddl.changes_rows |=
                        if describe_tables { rewrite.keys } else { rewrite.json_keys };
                    let named = ddl.tables.iter().map(|it| self.definitions.fold(&it.0, &it.1));
                    self.unlogged.extend(described::unlogged(
                        &ddl,
                        named.collect(),
                        existing,
                        &self.tables,
                    ));
                }
            }
            current.statements += 1;
            self.describe_cascades(current.token.cluster, current.place(), Some(&ddl), out)?;
        }
        if is_wanted { self.add(Item::Change(change), current, out) } else { Ok(()) }
    }

    fn refuse_unknown_cascades(&self, lsn: Lsn) -> Result<(), Error> {
        let mut stopped = self.definitions.take_stopped();
        stopped.retain(|(TableName { database, name }, _)| {
            self.tables.wants_name(database, name)
                && !self.catch_up.as_ref().is_some_and(|it| it.reads_whole((database, name)))
        });
        let names: Vec<_> = stopped.iter().map(|(name, _)| name.to_string()).collect();
        let Some((_, why)) = stopped.pop() else { return Ok(()) };
        Err(Error::Unknowable { lsn, tables: names.join(","), why })
    }

    fn add(&mut self, item: Item, current: &mut Current, out: &mut Out<'_>) -> Result<(), Error> {
        current.reading_back.take().inspect(Monitor::silence);
        current.count += 1;
        match current.held.replace((item, current.count - 1)) {
            Some((item, index)) => self.write(item, (index, false), current, out),
            None => Ok(()),
        }
    }

    fn write(
        &mut self,
        item: Item,
        place: (u64, bool),
        current: &Current,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let Current { envelope, opening, dialect, .. } = current;
        match (item, &mut self.language) {
            (Item::Change(change), Language::Sql(encoder)) => {
                let one = Numbered { change, index: place.0, last: place.1 };
                let line = line::sql(encoder, envelope, &one, *dialect)?;
                out.warn(&mut self.warnings);
                return Ok(out.line(&line)?);
            }
            (Item::Change(Change::Row(mut row)), _) => {
                if dialect.mariadb {
                    self.numbered
                        .leave_out(&mut row, &self.definitions, &mut self.warnings)
                        .map_err(|what| line::unrepresentable(envelope, &what))?;
                }
                let shape = self.shaping.table(
                    &row.table,
                    envelope,
                    dialect.mariadb,
                    &mut self.warnings,
                )?;
                row.after
                    .iter()
                    .try_for_each(|image| shape.check(image))
                    .map_err(|what| line::unrepresentable(envelope, &what))?;
                row.before.iter_mut().chain(&mut row.after).for_each(|image| shape.apply(image));
                check_values(&row).map_err(|why| line::undecodable(envelope, why))?;
                opening.write(place, row.operation.name(), out)?;
                shape.write(row.before.as_ref(), row.after.as_ref(), out)?;
            }
            (Item::Change(Change::Statement { database, text, event }), _) => {
                let is_ddl = !is_dml(&text, &event);
                opening.write(place, if is_ddl { "ddl" } else { "statement" }, out)?;
                write_statement((&database, &text, &event), &self.shaping.shape, out)?;
                if is_ddl && !self.unlogged.is_empty() {
                    field("unlogged", &std::mem::take(&mut self.unlogged), out)?;
                }
            }
            (Item::Cascade(cascade), _) => {
                opening.write(place, "cascade", out)?;
                cascade.write(out)?;
            }
        }
        if !self.warnings.is_empty() {
            out.warn(&mut self.warnings);
        }
        Ok(out.end_line()?)
    }
}

/// MySQL 5.7, and later ones without InnoDB, log the rows of a CREATE TABLE ... SELECT as the next transaction. Its
/// definition is printed as by SHOW CREATE TABLE.
fn may_precede_rows(text: &str, event: &Event) -> bool {
    let has_other_engine = text.contains(") ENGINE=") && !text.contains(") ENGINE=InnoDB");
    // Only MySQL 8 and later show their flavor in a statement's event.
    let is_atomic = unicode_session(event).1 == Flavor::Mysql && !has_other_engine;
    text.contains(" (\n  ") && !is_atomic
}

fn is_ddl(change: &Change) -> bool {
    matches!(change, Change::Statement { text, event, .. }
        if !is_dml(text, event) && !line::is_rollback_marker(text))
}

fn write_statement(
    (database, text, event): (&str, &str, &Event),
    shape: &Shape,
    out: &mut Out<'_>,
) -> io::Result<()> {
    out.write_all(b",\"table\":null,\"before\":null,\"after\":null")?;
    field("default_database", &database, out)?;
    let shown = credentials::hide(text, event);
    let masked = literals::hide(&shape.masks, (database, &shown, event));
    field("statement", &masked.as_deref().unwrap_or(&shown), out)?;
    if shape.describe_ddl && !is_dml(text, event) {
        let Ddl { kind, database, tables, .. } = Ddl::of(database, text, event);
        let tables = tables.into_iter().map(Into::into).collect();
        field("ddl", &Description { kind, database, tables }, out)?;
    }
    Ok(())
}
