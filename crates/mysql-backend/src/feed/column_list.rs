//! A list of columns.

use std::collections::BTreeSet;
use std::str::FromStr;

use super::pattern::Pattern;
use super::select::{ENTRIES_MAX, Entry};

/// `db.table.column`, with `,` between. In each name, `*` stands for any characters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnList(pub(super) Vec<(Entry, Pattern)>);

impl FromStr for ColumnList {
    type Err = String;

    fn from_str(text: &str) -> Result<ColumnList, String> {
        let one = |part: &str| {
            let split = part.trim().rsplit_once('.');
            let entry =
                split.and_then(|(table, column)| Entry::parse(table).zip(Pattern::new(column)));
            entry.ok_or_else(|| {
                format!(
                    "{part:?} is not a valid column: use DATABASE.TABLE.COLUMN, where * stands for \
                     any characters, separated by commas"
                )
            })
        };
        if text.split(',').count() > ENTRIES_MAX {
            return Err(format!(
                "more than {ENTRIES_MAX} columns are listed: use * in their names"
            ));
        }
        text.split(',').map(one).collect::<Result<_, _>>().map(ColumnList)
    }
}

impl ColumnList {
    /// In one spelling.
    pub(super) fn text(&self) -> String {
        let one =
            |(entry, column): &(Entry, Pattern)| format!("{}.{}", entry.text(), column.as_str());
        Vec::from_iter(self.0.iter().map(one).collect::<BTreeSet<_>>()).join(",")
    }

    /// The patterns for this table's columns. Case is ignored, since leaving out too much is the smaller harm.
    pub(super) fn of(&self, database: &str, table: &str) -> Vec<&Pattern> {
        let own = self.0.iter().filter(|(entry, _)| entry.matches_in_any_case(database, table));
        own.map(|(_, column)| column).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists() {
        let excluded: ColumnList = "d.a.b.c, *.T*.x".parse().unwrap();
        assert_eq!(excluded.of("d", "a.b")[0].as_str(), "c");
        assert_eq!(excluded.of("e", "t1")[0].as_str(), "x");
        for bad in ["", "c", "t.c", "d.t.", "d..c", "d.t.c,", &["d.t.c"; 1001].join(",")] {
            assert!(bad.parse::<ColumnList>().is_err(), "{bad}");
        }
    }
}
