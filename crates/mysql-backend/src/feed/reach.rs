//! Whether DML in statement format concerns a feed. Pure.

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::capture_filter::reach::may_change;

use super::Tables;

impl Tables {
    /// Whether the statement may change a selected table. Any table of a selected database counts, since it may have a
    /// trigger. `database` is the statement's default one, and `text` is in Unicode.
    pub fn may_be_changed_by(&self, database: &str, text: &str, event: &Event) -> bool {
        // With `lower_case_table_names`, a statement may spell a name in any case.
        let is_wanted =
            |name: &str| self.0.iter().any(|entry| entry.database.matches_in_any_case(name));
        self.0.is_empty() || may_change(database, text, event, is_wanted)
    }
}
