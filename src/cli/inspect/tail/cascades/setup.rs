//! Whether a run keeps an index, where, and what it does without one.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use plimsoll_mysql_backend::schema::TableName;

use super::super::acknowledger::Acknowledger;
use super::super::agents::Agent;
use super::super::{Args, Content, Format};
use super::refusal::Why;
use crate::cluster::ConsumerName;
use crate::explain::Code;
use crate::feed::Tables;
use crate::setup::external::state_dir::StateDir;
use crate::terminal::output::note;

pub(super) struct Setup {
    pub agents: Vec<Agent>,
    pub content: Content,
    pub tables: Tables,
    /// No `cascade` line may pass: missing rows are read from the source, or the run stops.
    pub is_strict: bool,
    /// Debezium's rows have every column.
    pub has_all_columns: bool,
    /// See [`Args::greeting`].
    pub greeting: Option<String>,
    consumer: ConsumerName,
    directory: Option<PathBuf>,
    file: String,
    warned: BTreeSet<TableName>,
}

/// Whether the reader expects only rows, and the run stores a position that an index can go with.
pub(in super::super) fn is_strict(args: &Args) -> bool {
    args.content.destination.is_some() && can_index(args)
}

fn can_index(args: &Args) -> bool {
    // The rows of a statement are not known.
    let has_all_rows = !matches!(args.format, Format::Sql) && !args.content.report_statements;
    has_all_rows && args.consumer.is_some() && !args.no_ack
}

impl Setup {
    /// `None` if `cascade` lines stay as they are. JSON on standard output never reads more than it prints, so its index
    /// begins with a snapshot that the user has asked for.
    pub fn of(agents: &[Agent], args: &Args) -> anyhow::Result<Option<Setup>> {
        let Some(consumer) = args.consumer.as_ref().filter(|_| can_index(args)) else {
            return Ok(None);
        };
        let (file, directory) =
            (format!("cascades-{consumer}.redb"), args.embedded.state_dir.clone());
        let gets_rows = args.snapshot || args.snapshot_tables.is_some();
        if !is_strict(args)
            && !directory.as_ref().is_some_and(|it| gets_rows || it.join(&file).exists())
        {
            return Ok(None);
        }
        let list = |entries: &[String]| match entries {
            [] => Ok(Tables::default()),
            _ => entries.join(",").parse::<Tables>(),
        };
        let filters = &args.content.filters;
        Ok(Some(Setup {
            agents: agents.to_vec(),
            content: Content { describe_cascades: true, ..args.content.clone() },
            tables: list(&filters.tables)?.without(list(&filters.exclude_tables)?),
            is_strict: is_strict(args),
            has_all_columns: matches!(args.format, Format::Debezium),
            greeting: args.greeting.clone(),
            consumer: consumer.clone(),
            directory,
            file,
            warned: BTreeSet::new(),
        }))
    }

    pub fn path(&self, cluster: &str) -> io::Result<PathBuf> {
        let default = || StateDir::default_path("cascades", cluster).map_err(io::Error::other);
        Ok(self.directory.clone().map_or_else(default, Ok)?.join(&self.file))
    }

    /// Waits until the consumer has this position.
    pub fn store(&self, token: &str) -> io::Result<()> {
        Acknowledger::start(self.agents.clone(), self.consumer.clone(), String::new())?
            .settle(Some(token.to_owned()))
    }

    /// What the stored values depend on.
    pub fn identity(&self, cluster: &str) -> String {
        let Content { masks, conversions, .. } = &self.content;
        format!("{cluster} {} {} {masks}", conversions.convert_charsets, conversions.convert_types)
    }

    /// Says once that a table has `cascade` lines.
    pub fn warn(&mut self, table: &TableName, why: &Why) {
        if self.warned.insert(table.clone()) {
            note(format!(
                "plimsoll tail: warning: a cascade to {table} is a `cascade` line instead of its rows' changes, because \
                 {why} ({})",
                Code::DESTINATION_STALE
            ));
        }
    }
}
