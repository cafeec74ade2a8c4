//! The name of a replicated table.

/// A table, as the source names it. Both names are utf8.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    pub database: Vec<u8>,
    pub table: Vec<u8>,
}

impl TableName {
    /// `database.table`, for messages.
    pub fn display(&self) -> String {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        format!("{}.{}", text(&self.database), text(&self.table))
    }
}

/// Case is ignored for the sake of `lower_case_table_names`.
pub(crate) fn same_name(one: &TableName, other: &TableName) -> bool {
    one.database.eq_ignore_ascii_case(&other.database)
        && one.table.eq_ignore_ascii_case(&other.table)
}
