//! The query parameters of `GET /v1/changes`.

use plimsoll_mysql_backend::feed::binlog_start::BinlogStart;
use plimsoll_mysql_backend::feed::snapshot::Options;
use plimsoll_mysql_backend::feed::{HashKey, Marks, Masks, Shape, Tables, filters_text};
use plimsoll_node::config::duration;
use plimsoll_replication::report::FeedStart;
use schemars::JsonSchema;
use serde::Deserialize;

use super::request::{Refused, Request, bad};
use super::start::{Wanted, shortened};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Asked {
    pub(super) consumer: Option<String>,
    pub(super) from: Option<String>,
    tables: Option<String>,
    exclude_tables: Option<String>,
    #[serde(default)]
    format: Format,
    /// In SQL: leave out what makes triggers and scheduled events.
    #[serde(default)]
    without_triggers: bool,
    /// In JSON: give text in legacy character sets as strings. With `false`, it is base64.
    #[serde(default = "on")]
    convert_charsets: bool,
    /// Report DML in statement format and continue, instead of ending there.
    #[serde(default)]
    report_statements: bool,
    /// Start with the existing rows.
    #[serde(default)]
    snapshot: bool,
    /// The snapshot has checkpoints, whose tokens resume it.
    #[serde(default)]
    pub(super) resumable: bool,
    /// Read the existing rows of these tables, for a consumer that has the others.
    snapshot_tables: Option<String>,
    exclude_columns: Option<String>,
    hash_columns: Option<String>,
    /// Only warn about filters that match nothing.
    #[serde(default)]
    allow_missing: bool,
    /// The consumer's filters change.
    #[serde(default)]
    change_filters: bool,
    /// Where the reader delivers the changes. It cannot take rows back from there.
    destination: Option<String>,
    /// Refuse tables that cannot have a Kafka topic.
    #[serde(default)]
    topics: bool,
    /// Give MariaDB's UUID, INET4 and INET6 values as text. With `false`, they are base64.
    #[serde(default = "on")]
    convert_types: bool,
    /// Add `types` to each row.
    #[serde(default)]
    column_types: bool,
    /// Add `ddl` to each DDL.
    #[serde(default)]
    describe_ddl: bool,
    /// Add `definition` to each row, `unlogged` to DDL that changes rows, and `server_id` to each transaction.
    #[serde(default)]
    describe_tables: bool,
    /// Add `foreign_keys` lines.
    #[serde(default)]
    describe_cascades: bool,
    progress_interval: Option<String>,
    #[serde(default)]
    xa: bool,
}

fn on() -> bool {
    true
}

impl Asked {
    pub(super) fn wanted(&self, masks: &Masks) -> Wanted {
        let start = match self.from.as_deref() {
            None => self.snapshot.then_some(FeedStart::Snapshot),
            Some("earliest") => Some(FeedStart::Earliest),
            Some("latest") => Some(FeedStart::Latest),
            Some(from) => Some(BinlogStart::parse(from).map_or(FeedStart::Position, |start| {
                FeedStart::Binlog(crc32fast::hash(start.to_string().as_bytes()))
            })),
        };
        Wanted {
            filters: shortened(filters_text(
                [&self.tables, &self.exclude_tables, &self.exclude_columns, &self.hash_columns]
                    .map(Option::as_deref),
                masks.key().map(HashKey::id),
            )),
            start,
            changes_filters: self.change_filters || self.snapshot_tables.is_some(),
            destination: self.destination.clone().map(shortened),
            changes_destination: self.change_filters,
            sql: matches!(self.format, Format::Sql),
        }
    }

    /// `hash_key` is the value of that header.
    pub(super) fn request(&self, hash_key: Option<&[u8]>) -> Result<Request, Refused> {
        let &Asked { column_types, describe_ddl, describe_tables, .. } = self;
        let &Asked { without_triggers, report_statements, allow_missing, .. } = self;
        let tables = |text: &Option<String>| {
            text.as_deref().map(str::parse::<Tables>).transpose().map_err(bad)
        };
        let (added, left_out) = (tables(&self.snapshot_tables)?, tables(&self.exclude_tables)?);
        let tables =
            tables(&self.tables)?.unwrap_or_default().without(left_out.unwrap_or_default());
        let key = hash_key.map(HashKey::from_header).transpose().map_err(bad)?;
        let masks = Masks::new(self.exclude_columns.as_deref(), self.hash_columns.as_deref(), key);
        if self.hash_columns.is_some() && !self.convert_charsets {
            return Err(bad(
                "hash_columns needs convert_charsets=true, so that equal text has equal hashes",
            ));
        }
        let shape = Shape {
            masks: masks.map_err(bad)?,
            convert_charsets: self.convert_charsets,
            convert_types: self.convert_types,
            column_types,
            describe_ddl,
            describe_tables,
            topics: self.topics,
            describe_cascades: self.describe_cascades,
        };
        let sql = matches!(self.format, Format::Sql);
        if sql
            && (!shape.masks.is_empty()
                || column_types
                || describe_ddl
                || describe_tables
                || self.resumable
                || added.is_some())
        {
            return Err(bad(
                "exclude_columns, hash_columns, column_types, describe_ddl, describe_tables, \
                 resumable and snapshot_tables need format=json",
            ));
        }
        if self.snapshot && self.from.is_some() {
            return Err(bad("pass either snapshot=true or from"));
        }
        let has_destination = self.destination.is_some();
        if sql && (self.xa || has_destination || self.topics || self.describe_cascades) {
            return Err(bad("xa, destination, topics and describe_cascades need format=json"));
        }
        let interval = self.progress_interval.as_deref().map(duration).transpose();
        let interval = interval.map_err(|why| bad(format!("progress_interval: {why}")))?;
        let marks = Marks::new(interval, self.xa);
        let options = Options { tables, added, sql, shape, has_destination };
        Ok(Request { options, without_triggers, report_statements, allow_missing, marks })
    }
}

#[derive(Deserialize, Default, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Json,
    Sql,
}
