//! The options of `plimsoll tail` that choose what the lines contain. The agent applies them.

use crate::feed::ExcludedColumns;
use crate::setup::table_filter;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Content {
    /// Only these tables: `db.table`, separated by commas. `*` stands for any characters, as in
    /// `shop.*` or `tenant_*.orders`. Account statements and the DDL of other tables are left out.
    /// Default: all.
    #[arg(long, value_name = "TABLES", value_parser = table_filter)]
    pub tables: Option<String>,
    /// Leave out these columns: `db.table.column`, separated by commas. `*` stands for any
    /// characters.
    #[arg(long, value_name = "COLUMNS", value_parser = columns)]
    exclude_columns: Option<String>,
    /// Only warn about a table or column that does not exist, instead of refusing to start.
    #[arg(long)]
    allow_missing: bool,
    /// Keep the stored position, although --tables or --exclude-columns differ from the last run's.
    #[arg(long)]
    change_filters: bool,
    /// Print text in sjis, gbk, cp1251 and other legacy character sets as strings instead of
    /// base64. No effect with --format sql.
    #[arg(long)]
    convert_charsets: bool,
    /// Print MariaDB's UUID, INET4 and INET6 values as SELECT shows them, instead of base64.
    #[arg(long)]
    convert_types: bool,
    /// Add the columns' SQL types to each row, as `types`.
    #[arg(long)]
    column_types: bool,
    /// Add its kind and tables to each DDL statement, as `ddl`.
    #[arg(long)]
    describe_ddl: bool,
    /// Continue past DML that the source logged in statement format, instead of stopping there. In
    /// JSON it is a line with the op `statement`. In SQL it is a comment and a warning, and is not
    /// applied.
    #[arg(long)]
    report_statements: bool,
}

fn columns(text: &str) -> Result<String, String> {
    text.parse::<ExcludedColumns>().map(|_| text.to_owned())
}

impl Content {
    pub fn needs_json(&self) -> bool {
        self.exclude_columns.is_some()
            || self.convert_types
            || self.column_types
            || self.describe_ddl
    }

    /// Adds the query parameters. An older agent refuses those that it does not know.
    pub fn parameters(&self, has_started: bool, mut add: impl FnMut(&str, &str)) {
        let switches = [
            // A table or column that is dropped while the command runs does not end it.
            ("allow_missing", self.allow_missing || has_started),
            ("change_filters", self.change_filters),
            ("convert_charsets", self.convert_charsets),
            ("convert_types", self.convert_types),
            ("column_types", self.column_types),
            ("describe_ddl", self.describe_ddl),
            ("report_statements", self.report_statements),
        ];
        switches.into_iter().filter(|(_, on)| *on).for_each(|(name, _)| add(name, "true"));
        for (name, list) in [("tables", &self.tables), ("exclude_columns", &self.exclude_columns)] {
            list.iter().for_each(|list| add(name, list));
        }
    }
}
