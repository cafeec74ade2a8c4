//! Why the rows of a cascade cannot be found, and how to continue. Pure.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, io};

use plimsoll_mysql_backend::schema::TableName;

use super::super::stale::{argument, stale};

pub(super) enum Why {
    /// The index lacks the table's rows at this position.
    Missing,
    Unfit(String),
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Why::Missing => "the cascade index does not have its rows from before that",
            Why::Unfit(why) => why,
        })
    }
}

/// A cascade reaches `table`, and from there `tables`.
pub(super) fn at(
    lsn: u64,
    table: &TableName,
    tables: &BTreeSet<&TableName>,
    why: &Why,
) -> io::Error {
    let tables = argument(tables.iter().copied());
    let remedy = match why {
        Why::Missing => format!(
            "Remove these tables' rows at the destination, and continue once with --snapshot-tables {tables}"
        ),
        Why::Unfit(_) => {
            format!("To go on without these tables, add --exclude-tables {tables} --change-filters")
        }
    };
    io::Error::other(stale(format!(
        "at LSN {lsn}, a foreign key may change rows of {table} that the server does not log. They cannot be \
         found, because {why}. {remedy}"
    )))
}

pub(super) fn no_space(path: &Path) -> io::Error {
    io::Error::other(stale(format!(
        "the cascade index {} leaves less than 64 MiB of its disk free. Free some space, or move its directory to a \
         larger disk and pass --state-dir",
        path.display()
    )))
}
