//! `plimsoll log find` by table, operation, time and statement text.

use std::io::{self, Write};
use std::process::ExitCode;

use plimsoll_node::cluster::causes;
use serde_json::json;
use wal::{Find, LogReader, Lsn};

use super::{What, line};
use crate::changes::Operation;
use crate::explain::{Code, Coded};
use crate::feed::search::{Found, Rows, Search};
use crate::feed::{Committed, Error, Step};
use crate::terminal::escape;
use crate::terminal::output::note;
use crate::wall_clock::Time;

pub(super) fn parse_operation(text: &str) -> Result<Operation, String> {
    let mut all = [Operation::Insert, Operation::Update, Operation::Delete].into_iter();
    all.find(|one| one.name().eq_ignore_ascii_case(text))
        .ok_or_else(|| "expected insert, update or delete".to_owned())
}

/// A time, or how long ago it was.
pub(super) fn parse_time(text: &str) -> Result<Time, String> {
    let ago = || {
        let days = jiff::SpanRelativeTo::days_are_24_hours();
        let span = text.parse::<jiff::Span>().ok()?.to_duration(days).ok()?;
        let micros = i64::try_from(span.as_micros().abs()).ok()?;
        Some(Time::from_micros(Time::now().micros().checked_sub(micros)?))
    };
    text.parse().or_else(|why| ago().ok_or_else(|| format!("{why}, or an age such as 90m")))
}

pub(super) fn run(
    out: &mut impl Write,
    reader: &LogReader,
    what: &What,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let tables = what.table.clone().unwrap_or_default();
    let mut search = Search::new(tables, what.op, what.statement.as_deref());
    let times =
        what.since.map_or(i64::MIN, Time::micros)..=what.until.map_or(i64::MAX, Time::micros);
    let (mut is_found, mut unread) = (false, 0);
    if let Some((first, last)) = start(reader, what.since)?.zip(reader.written()) {
        let mut log = Committed::new(reader.clone(), first.previous(), None);
        while let Some(step) = log.next(Some(last.lsn))? {
            if !step.transaction().is_some_and(|one| times.contains(&one.commit_micros)) {
                continue;
            }
            match search.look(&mut log, &step) {
                Ok(None) => {}
                Ok(Some(found)) => {
                    is_found = true;
                    write(out, &step, &found, json)?;
                }
                Err(Error::Log(error)) if !matches!(error, wal::Error::NoFormat(_)) => {
                    return Err(error.into());
                }
                Err(error) => {
                    unread += 1;
                    note(format!("warning: not searched: {}", causes(&error)));
                }
            }
        }
    }
    let without_text = (search.without_text > 0).then(|| {
        format!(
            "{} transactions have rows without their statement's text (binlog_rows_query_log_events, or \
             binlog_annotate_row_events on MariaDB); search for those with --table and --op, without --statement",
            search.without_text
        )
    });
    if is_found {
        without_text.into_iter().for_each(|text| note(format!("warning: {text}")));
        return Ok(ExitCode::SUCCESS);
    }
    let which = if unread > 0 || without_text.is_some() { " that could be searched" } else { "" };
    let more = without_text.map(|text| format!(": {text}")).unwrap_or_default();
    let text =
        format!("no transaction{which} in the log at {} matches{more}", reader.dir().display());
    Err(Coded::new(Code::RECORD_NOT_FOUND, text).into())
}

/// The first record that may match.
fn start(reader: &LogReader, since: Option<Time>) -> Result<Option<Lsn>, wal::Error> {
    match since.map(|since| reader.find(&Find::WallClock(since.micros()))) {
        None | Some(Err(wal::Error::Gone { .. })) => Ok(reader.first_lsn()),
        Some(found) => found,
    }
}

fn write(out: &mut impl Write, step: &Step, found: &Found, json: bool) -> io::Result<()> {
    if json {
        let mut object = line::to_json(step.epoch, &step.record);
        object["gtid"] = json!(step.transaction().map(|one| &one.gtid));
        (object["statement"], object["rows"]) = (json!(found.statement), json!(found.rows));
        return writeln!(out, "{object}");
    }
    line::write(out, step.epoch, &step.record, false)?;
    if let Some(text) = &found.statement {
        writeln!(out, "  {}", escape::line(json!(text)))?;
    }
    for Rows { database, table, op, count } in &found.rows {
        let (name, rows) =
            (format!("{database}.{table}"), if *count == 1 { "row" } else { "rows" });
        writeln!(out, "  {} {} {count} {rows}", op.name(), escape::line(name))?;
    }
    Ok(())
}
