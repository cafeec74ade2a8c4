//! `plimsoll log dump`: prints records and their row changes.

use std::io::{self, Write};
use std::sync::Arc;

use anyhow::Context;
use wal::{Body, Epoch, LogReader, Lsn, Record, Transaction};

use super::line;
use crate::changes::statement::is_dml;
use crate::changes::{
    Change, Changes, Dialect, Envelope, Error, Line, Operation, RowChange, numbered_where,
};
use crate::feed::{self, Definitions};
use crate::terminal::escape;
use crate::token::Token;

#[derive(Debug, Clone, Copy)]
pub(super) struct PrintOptions {
    /// JSON lines.
    pub json: bool,
    /// Only the record headers, without row changes.
    pub heads: bool,
    /// Legacy character sets as text.
    pub convert_charsets: bool,
    /// In JSON too, DML in statement format is a change and not an error.
    pub report_statements: bool,
}

/// Prints records in their order.
pub(super) struct Printer {
    options: PrintOptions,
    reader: LogReader,
    /// The source is PostgreSQL, so there are no events to decode.
    is_wal: bool,
    /// The dialect of the next events, if earlier records have defined it.
    dialect: Option<Dialect>,
    /// Column definitions from the log's DDL.
    definitions: Arc<Definitions>,
    /// The number of transactions whose rows could not be decoded.
    pub undecoded: u64,
}

impl Printer {
    /// A printer for the records starting at `from`.
    pub fn new(reader: &LogReader, from: Lsn, options: PrintOptions) -> anyhow::Result<Printer> {
        let format = match reader.format_at(from) {
            Ok((_, event)) => Some(event),
            Err(wal::Error::NoFormat(_)) => None,
            Err(error) => return Err(error.into()),
        };
        let is_wal = wal::postgres::holds_wal(reader);
        let dialect = format.filter(|_| !is_wal).map(|event| Dialect::of(&event)).transpose();
        let dialect = dialect
            .context("cannot decode the format description event before the first record")?;
        let definitions = Arc::new(Definitions::new(reader.clone(), None));
        Ok(Printer { options, reader: reader.clone(), is_wal, dialect, definitions, undecoded: 0 })
    }

    pub fn record(
        &mut self,
        out: &mut impl Write,
        epoch: Epoch,
        record: &Record,
    ) -> anyhow::Result<()> {
        let PrintOptions { json, heads, convert_charsets, report_statements } = self.options;
        let one = match &record.body {
            _ if self.is_wal => return Ok(line::write(out, epoch, record, json)?),
            Body::Transaction(one) | Body::ChunkEnd(one) if !heads => one,
            body => {
                match body {
                    Body::EpochStart(start) => self.learn(&start.format_description)?,
                    Body::FormatDescription { event, .. } => self.learn(event)?,
                    _ => {}
                }
                return Ok(line::write(out, epoch, record, json)?);
            }
        };
        if !json {
            line::write(out, epoch, record, json)?;
        }
        self.definitions.advance(record.lsn);
        let changes = self.dialect.map(|dialect| {
            let all = self.changes(record, one, dialect)?.convert_charsets(convert_charsets);
            let all = all.with_declared_columns(self.definitions.clone());
            Ok(all.report_statements(report_statements || !json))
        });
        let decoded = match changes {
            Some(Ok(changes)) if json => self.lines(out, epoch, record, one, changes)?,
            Some(Ok(changes)) => texts(out, changes, &self.definitions)?,
            Some(Err(feed::Error::Changes { source, .. })) => Err(source),
            Some(Err(error)) => return Err(error.into()),
            None => Ok(()),
        };
        match decoded {
            Ok(()) => Ok(()),
            Err(error) => {
                self.undecoded += 1;
                let (code, lsn) = (error.code(), record.lsn);
                let error = error.to_string();
                let wrong = serde_json::json!({ "lsn": lsn, "code": code, "error": error });
                match json {
                    true => writeln!(out, "{wrong}")?,
                    false => writeln!(out, "  {code}: {}", escape::line(error))?,
                }
                Ok(())
            }
        }
    }

    fn changes(
        &self,
        record: &Record,
        one: &Transaction,
        dialect: Dialect,
    ) -> Result<Changes, feed::Error> {
        let lsn = record.lsn;
        if matches!(record.body, Body::ChunkEnd(_)) {
            return Ok(
                feed::chunked_changes(&self.reader, None, lsn, dialect)?.with_class(one.class)
            );
        }
        Changes::of(one, dialect).map_err(|source| feed::Error::Changes { lsn, source })
    }

    fn learn(&mut self, event: &[u8]) -> anyhow::Result<()> {
        self.dialect =
            Some(Dialect::of(event).context("cannot decode a format description event")?);
        Ok(())
    }

    fn lines(
        &self,
        out: &mut impl Write,
        epoch: Epoch,
        record: &Record,
        one: &Transaction,
        changes: Changes,
    ) -> io::Result<Result<(), Error>> {
        let token = Token { cluster: self.reader.cluster(), epoch, timestamp: record.timestamp };
        let envelope = Envelope::new(token.to_string(), record.lsn, record.timestamp, one);
        let follow = |change: &Change| {
            self.definitions.follow(change);
            true
        };
        for one in numbered_where(changes, follow) {
            match one.and_then(|one| Ok(Line::new(&envelope, &one)?.to_string())) {
                Ok(line) => writeln!(out, "{line}")?,
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(()))
    }
}

fn texts(
    out: &mut impl Write,
    changes: Changes,
    definitions: &Definitions,
) -> io::Result<Result<(), Error>> {
    for change in changes {
        match change.inspect(|change| definitions.follow(change)) {
            Ok(Change::Row(row)) => write_row(out, &row)?,
            Ok(Change::Statement { database, text, event }) => {
                let kind = if is_dml(&text, &event) { "statement" } else { "ddl" };
                let text = crate::changes::credentials::hide(&text, &event);
                writeln!(out, "  {kind} {database:?} {}", escape::line(serde_json::json!(text)))?;
            }
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Ok(()))
}

fn write_row(out: &mut impl Write, row: &RowChange) -> io::Result<()> {
    let verb = match row.operation {
        Operation::Insert => "insert",
        Operation::Update => "update",
        Operation::Delete => "delete",
        Operation::Ddl => "ddl",
    };
    write!(out, "  {verb} {}", escape::line(row.table.display()))?;
    for (image, between) in [(&row.before, ""), (&row.after, " ->")] {
        if let Some(image) = image {
            let between = if row.before.is_some() { between } else { "" };
            write!(out, "{between} {}", escape::line(serde_json::to_string(image)?))?;
        }
    }
    writeln!(out)
}
