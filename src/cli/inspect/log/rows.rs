//! `plimsoll log dump`: prints records and their row changes.

use std::io::{self, Write};
use std::sync::Arc;

use wal::LogReader;

use super::line;
use crate::changes::statement::is_dml;
use crate::changes::{Change, RowChange, credentials};
use crate::cli::inspect::Conversions;
use crate::feed::{
    Committed, Content, Definitions, Encoder, Error, Language, Out, Shape, Step, Tables,
};
use crate::terminal::escape;

#[derive(Debug, Clone, Copy)]
pub(super) struct PrintOptions {
    /// JSON lines.
    pub json: bool,
    /// Only the record headers, without row changes.
    pub heads: bool,
    pub conversions: Conversions,
    /// In JSON too, DML in statement format is a change and not an error.
    pub report_statements: bool,
}

/// Prints records in their order.
pub(super) struct Printer {
    options: PrintOptions,
    /// The source is PostgreSQL, so there are no events to decode.
    is_wal: bool,
    /// Those that the log has.
    definitions: Arc<Definitions>,
    /// For JSON, which has the lines of a feed.
    encoder: Encoder,
    /// The number of transactions whose rows could not be decoded.
    pub undecoded: u64,
}

impl Printer {
    pub fn new(reader: &LogReader, options: PrintOptions) -> Printer {
        let Conversions { convert_charsets, convert_types } = options.conversions;
        let content = Content {
            tables: Tables::default(),
            shape: Shape { convert_charsets, convert_types, ..Shape::default() },
            language: Language::Json,
            report_statements: options.report_statements,
            catch_up: None,
        };
        let definitions = Arc::new(Definitions::new(reader.clone(), None));
        let (is_wal, encoder) =
            (wal::postgres::holds_wal(reader), Encoder::new(content, Arc::clone(&definitions)));
        Printer { options, is_wal, definitions, encoder, undecoded: 0 }
    }

    pub fn record(
        &mut self,
        out: &mut impl Write,
        log: &mut Committed,
        step: &Step,
    ) -> anyhow::Result<()> {
        let (json, decodes) = (self.options.json, !self.options.heads && !self.is_wal);
        if !(json && decodes && step.transaction().is_some()) {
            line::write(out, step.epoch, &step.record, json)?;
        }
        let decoded = match (decodes, json) {
            (false, _) => Ok(()),
            (true, true) => {
                let mut lines = Out::new(|chunk| out.write_all(&chunk));
                let encoded = self.encoder.encode(log, step, &mut lines);
                lines.flush()?;
                encoded
            }
            (true, false) => self.texts(out, log, step),
        };
        let (code, error) = match decoded {
            Ok(()) | Err(Error::Log(wal::Error::NoFormat(_))) => return Ok(()),
            Err(Error::Changes { source, .. }) => (source.code(), source.to_string()),
            Err(error @ Error::NotPrepared { .. }) => (error.code(), error.to_string()),
            Err(Error::Output(error)) => return Err(error.into()),
            Err(error) => return Err(error.into()),
        };
        self.undecoded += 1;
        Ok(match json {
            true => writeln!(
                out,
                "{}",
                serde_json::json!({ "lsn": step.record.lsn, "code": code, "error": error })
            ),
            false => writeln!(out, "  {code}: {}", escape::line(error)),
        }?)
    }

    /// Each change stands under the record that logs it, also that of an XA PREPARE.
    fn texts(&self, out: &mut impl Write, log: &mut Committed, step: &Step) -> Result<(), Error> {
        let lsn = step.record.lsn;
        self.definitions.see(&step.record.body);
        let Some(changes) = log.logged_changes(step)? else { return Ok(()) };
        self.definitions.advance(lsn);
        let changes = changes
            .convert_charsets(self.options.conversions.convert_charsets)
            .report_statements(true);
        for change in changes.with_declared_columns(self.definitions.clone()) {
            let change = change.map_err(|source| Error::Changes { lsn, source })?;
            self.definitions.follow(&change);
            match change {
                Change::Row(row) => write_row(out, &row)?,
                Change::Statement { database, text, event } => {
                    let kind = if is_dml(&text, &event) { "statement" } else { "ddl" };
                    let text = serde_json::json!(credentials::hide(&text, &event));
                    writeln!(out, "  {kind} {database:?} {}", escape::line(text))?;
                }
            }
        }
        Ok(())
    }
}

fn write_row(out: &mut impl Write, row: &RowChange) -> io::Result<()> {
    write!(out, "  {} {}", row.operation.name(), escape::line(row.table.display()))?;
    for (image, between) in [(&row.before, ""), (&row.after, " ->")] {
        if let Some(image) = image {
            let between = if row.before.is_some() { between } else { "" };
            write!(out, "{between} {}", escape::line(serde_json::to_string(image)?))?;
        }
    }
    writeln!(out)
}
