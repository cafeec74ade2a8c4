//! The options with which `tail` and `mirror` choose tables and columns.

use std::path::PathBuf;

use anyhow::Context;
use plimsoll_node::config::{MaskedColumns, Secret};

use crate::feed::{ColumnList, Masks};
use crate::setup::table_filter;
use crate::setup::url::ExternalUrl;
use crate::terminal::failure::Usage;

const KEY_VARIABLE: &str = "PLIMSOLL_HASH_KEY";

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Filters {
    /// Only these tables: `db.table`, separated by commas. `*` stands for any characters, as in
    /// `shop.*` or `tenant_*.orders`. Can be repeated, as can the next three. Default: all.
    #[arg(long, visible_alias = "include", value_name = "TABLES", value_delimiter = ',', value_parser = table_filter)]
    pub tables: Vec<String>,
    /// Leave out these tables, in the same form. `mirror` drops an existing copy if this has its full name.
    #[arg(long, visible_alias = "exclude", value_name = "TABLES", value_delimiter = ',', value_parser = table_filter)]
    pub exclude_tables: Vec<String>,
    /// Leave out these columns: `db.table.column`, separated by commas. `*` stands for any
    /// characters.
    #[arg(long, value_name = "COLUMNS", value_parser = columns)]
    exclude_columns: Vec<String>,
    /// Replace the values of these columns by their HMAC-SHA-256, in hexadecimal. NULL stays NULL.
    #[arg(long, value_name = "COLUMNS", value_parser = columns)]
    hash_columns: Vec<String>,
    /// File with the key of --hash-columns, of at least 16 bytes. Default: $PLIMSOLL_HASH_KEY.
    #[arg(long, value_name = "FILE", requires = "hash_columns")]
    hash_key_file: Option<PathBuf>,
    /// Accept an entry that matches no table or column yet, instead of refusing to start.
    #[arg(long)]
    pub allow_missing: bool,
    /// Go on from the stored position, although the filters or the hash key differ from the last run's.
    /// `mirror` needs it only for columns and the key, and copies their tables again.
    #[arg(long)]
    pub change_filters: bool,
    /// The two lists of columns with the key, after [`Filters::read_key`].
    #[arg(skip)]
    pub masked: MaskedColumns,
}

fn columns(text: &str) -> Result<String, String> {
    text.parse::<ColumnList>().map(|_| text.to_owned())
}

/// `None` for an empty list.
pub(super) fn joined(list: &[String]) -> Option<String> {
    (!list.is_empty()).then(|| list.join(","))
}

impl Filters {
    /// Fills in `masked`, and returns what that means.
    pub fn read_key(&mut self) -> anyhow::Result<Masks> {
        let (excluded, hashed) = (joined(&self.exclude_columns), joined(&self.hash_columns));
        let read = || match (&self.hash_key_file, std::env::var(KEY_VARIABLE)) {
            (Some(file), _) => Secret::from_password_file(file)
                .with_context(|| format!("cannot read {}", file.display())),
            (None, Ok(key)) => Ok(Secret::new(key)),
            (None, Err(_)) => {
                Err(Usage(format!("--hash-columns needs --hash-key-file or ${KEY_VARIABLE}"))
                    .into())
            }
        };
        let key = hashed.is_some().then(read).transpose()?;
        self.masked = MaskedColumns { excluded, hashed, key };
        Ok(Masks::configured(&self.masked).map_err(Usage)?)
    }

    /// Limits the tables to the URL's database. Returns whether that has narrowed one of these or of `more`.
    pub fn bound(&mut self, url: &ExternalUrl, more: Option<&mut String>) -> Result<bool, Usage> {
        let is_narrowed = url.bound(self.tables.iter_mut().chain(more)).map_err(Usage)?;
        if self.tables.is_empty() {
            self.tables.extend(url.tables());
        }
        Ok(is_narrowed)
    }
}
