//! A process's log on standard error: its filter and its format.

use std::fmt;
use std::io;

use anyhow::Context;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

use super::escape;
use crate::explain::{Code, Coded};

pub(crate) fn start_log(json: bool) -> anyhow::Result<()> {
    let filter = match std::env::var("PLIMSOLL_LOG") {
        // The manual shows this target.
        Ok(text) => {
            EnvFilter::try_new(text.replace("plimsoll::ship", "plimsoll_replication::ship"))
                .map_err(anyhow::Error::new)
                .with_context(|| {
                    let text = format!("PLIMSOLL_LOG={text:?}: write a level or target=level,...");
                    Coded::new(Code::LOG_FILTER, text)
                })?
        }
        Err(_) => EnvFilter::new("info"),
    };
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);
    let builder = builder.with_ansi(io::IsTerminal::is_terminal(&io::stderr()));
    // Otherwise a failed write, as to a closed pipe, is reported with `eprintln!`, which panics.
    let builder = builder.log_internal_errors(false);
    if json {
        builder.json().init()
    } else {
        builder.fmt_fields(EscapedFields).init()
    }
    Ok(())
}

/// The default format of a log line's message and fields, with control characters escaped.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&escape::line(text))
    }
}
