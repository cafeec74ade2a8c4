//! `plimsoll log find --statement`: the DDL and account statements that contain some words.

use std::io::Write;
use std::process::ExitCode;

use plimsoll_mysql_backend::restore::statement;
use serde_json::json;
use wal::LogReader;

use super::line;
use crate::explain::{Code, Coded};
use crate::terminal::escape;

/// In lower case, without name quotes, and with single spaces: the server rewrites DROP TABLE before it logs it.
fn normalized(text: &str) -> String {
    text.to_lowercase().replace('`', "").split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn find(
    out: &mut impl Write,
    reader: &LogReader,
    words: &str,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let (wanted, mut found) = (normalized(words), false);
    if let (Some(first), Some(last)) = (reader.first_lsn(), reader.written()) {
        let mut cursor = reader.cursor(first)?;
        while let Some(frame) = cursor.next_frame(last.lsn)? {
            for record in frame.records()? {
                let text = statement(reader, &record);
                let Some(text) = text.filter(|text| normalized(text).contains(&wanted)) else {
                    continue;
                };
                found = true;
                if json {
                    let mut object = line::to_json(frame.header().epoch, &record);
                    object["statement"] = json!(text);
                    writeln!(out, "{object}")?;
                } else {
                    line::write(out, frame.header().epoch, &record, false)?;
                    writeln!(out, "  {}", escape::line(json!(text)))?;
                }
            }
        }
    }
    if !found {
        let text =
            format!("no statement in the log at {} contains {words:?}", reader.dir().display());
        return Err(Coded::new(Code::RECORD_NOT_FOUND, text).into());
    }
    Ok(ExitCode::SUCCESS)
}
