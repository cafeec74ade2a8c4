//! Why the rows of a cascade cannot be found, and how to continue. Pure.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, io};

use plimsoll_mysql_backend::feed::foreign_keys::Keys;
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

/// At the line `keys` or after it, a cascade reaches `table`, and from there `tables`.
pub(super) fn at(
    (lsn, keys): (u64, &Keys),
    table: &TableName,
    tables: &BTreeSet<&TableName>,
    why: &Why,
) -> io::Error {
    let tables = argument(tables.iter().copied());
    let remedy = match why {
        Why::Missing if keys.in_snapshot => after_snapshot(&tables),
        Why::Missing => read_again(&tables),
        Why::Unfit(_) => leave_out(&tables),
    };
    io::Error::other(stale(format!(
        "at LSN {lsn}, a foreign key may change rows of {table} that the server does not log. They cannot be \
         found, because {why}. {remedy}"
    )))
}

fn leave_out(tables: &str) -> String {
    format!("To go on without these tables, add --exclude-tables {tables} --change-filters")
}

fn read_again(tables: &str) -> String {
    format!(
        "Remove these tables' rows at the destination, and continue once with --snapshot-tables {tables}"
    )
}

/// Only a snapshot's first attempt knows that the destination has none of its rows, so this one must end first.
fn after_snapshot(tables: &str) -> String {
    format!(
        "First end the snapshot without them: run once without --from, and with --exclude-tables {tables} \
         --change-filters --until now. {}",
        read_again(tables)
    )
}

/// A snapshot resumes, and the index lacks these tables.
pub(super) fn lost(tables: &BTreeSet<&TableName>) -> io::Error {
    let tables = argument(tables.iter().copied());
    io::Error::other(stale(format!(
        "the cascade index lacks the rows of {tables} that the interrupted snapshot may have delivered, so those that a \
         foreign key has deleted since would stay at the destination. {}",
        after_snapshot(&tables)
    )))
}

/// The snapshot of these tables waits for capture, and that for the feed.
pub(super) fn backlog(tables: &BTreeSet<&TableName>) -> io::Error {
    let tables = argument(tables.iter().copied());
    io::Error::other(stale(format!(
        "{tables} cannot be read for the cascade index before the log has the whole backlog, which does not fit on the disk. Free some \
         space, or move the state directory to a larger disk and pass --state-dir. {}",
        leave_out(&tables)
    )))
}

pub(super) fn no_space(path: &Path) -> io::Error {
    io::Error::other(stale(format!(
        "the cascade index {} leaves less than 64 MiB of its disk free. Free some space, or move its directory to a \
         larger disk and pass --state-dir",
        path.display()
    )))
}
