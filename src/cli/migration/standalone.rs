//! Makes a PostgreSQL replica standalone, and says what is left. `detach NAME` and `mirror --finish` share it.

use std::fmt::Write as _;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::MemberStatus;
use plimsoll_mysql_to_postgres::detach::{Coverage, Report, Request};

use crate::client::agents::Agents;
use crate::setup::host_refused;
use crate::terminal::escape::{self, clean};
use crate::terminal::output::say_lines;

/// The agent builds indexes, which takes as long as the tables need.
pub(super) const WITHIN: Duration = Duration::from_secs(7 * 24 * 3600);
/// For the replica to catch up.
pub(super) const WAIT_SECONDS: u64 = 60;
pub(super) const STOP_MIRROR: &str =
    "stop `plimsoll mirror` if it runs, and delete its state directory";
/// The file has all names of a kind.
const NAMED_MAX: usize = 10;

/// `agents` must allow [`WITHIN`].
pub(super) fn detach(
    agents: &Agents,
    member: &MemberStatus,
    request: &Request,
) -> anyhow::Result<Report> {
    let report = agents.post(member, "/v1/postgres/detach", request);
    report.with_context(|| format!("cannot detach {}", member.name))
}

/// Writes the SQL file, and prints the report. `last` are the last steps for the user.
pub(super) fn present(
    name: &str,
    report: &Report,
    file: Option<&Path>,
    last: &[String],
) -> anyhow::Result<()> {
    let usual = report.database.replace(|it: char| !it.is_alphanumeric(), "_") + "-remaining.sql";
    let file = file.unwrap_or(Path::new(&usual));
    // An earlier release has stored none.
    let written = (!report.sql.is_empty()).then(|| write_new(file, &report.sql)).transpose();
    let path = written.as_ref().ok().and_then(Option::as_deref);
    say_lines(text(name, report, path, last).trim_end())?;
    written.map(drop).with_context(|| {
        host_refused(format!(
            "the database is detached, but {} cannot be written; repeat the command with another --sql-file",
            file.display()
        ))
    })
}

/// A person may have edited the file, so one with other text is kept, and the new one gets a number.
fn write_new(file: &Path, text: &str) -> std::io::Result<PathBuf> {
    let (mut path, mut number) = (file.to_owned(), 1);
    loop {
        // Stored programs can hold secrets.
        match std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(mut new) => return new.write_all(text.as_bytes()).map(|()| path),
            Err(error) if error.kind() != ErrorKind::AlreadyExists || !path.is_file() => {
                return Err(error);
            }
            Err(_) if std::fs::read(&path).is_ok_and(|old| old == text.as_bytes()) => {
                return Ok(path);
            }
            Err(_) => number += 1,
        }
        path = file.with_extension(format!("{number}.sql"));
    }
}

fn text(name: &str, report: &Report, file: Option<&Path>, last: &[String]) -> String {
    let Report { database, lsn, coverage, repeated, created, not_carried_over, .. } = report;
    let state = if *repeated { "was already detached" } else { "is detached" };
    let mut out =
        format!("{name} {state}: database {} is standalone, at LSN {lsn}\n", clean(database));
    out.push_str(match coverage {
        Coverage::Complete => "it has every transaction that the source had committed by then\n",
        Coverage::Behind => "warning: the source has later transactions, which this database lacks\n",
        Coverage::Unknown => "warning: the source did not answer, and may have transactions that this database lacks\n",
    });
    // Writing to a String cannot fail.
    out.push_str("carried over:\n");
    for (kind, count) in created {
        let _ = writeln!(out, "  {kind}: {count}");
    }
    out.push_str("not carried over:\n");
    for (kind, names) in not_carried_over {
        let (named, more) =
            names.split_at(file.map_or(names.len(), |_| names.len().min(NAMED_MAX)));
        let more =
            if more.is_empty() { String::new() } else { format!(", and {} more", more.len()) };
        let _ = writeln!(out, "  {kind}: {}{more}", clean(&named.join(", ")));
    }
    out.push_str("  accounts, grants, comments and partitioning, if the source has any\n");
    out.push_str(
        "  limits on new values: string lengths, UNSIGNED, and the members of ENUM and SET\n",
    );
    for warning in &report.warnings {
        let _ = writeln!(out, "warning: {}", clean(warning));
    }
    out.push_str("next:\n");
    if let Some(file) = file {
        let file = escape::line(file.display());
        let _ = writeln!(out, "  work through {file}, which has what was not carried over");
    }
    out.push_str("  grant the application's role its privileges on the tables and sequences\n");
    for step in last {
        let _ = writeln!(out, "  {step}");
    }
    out
}
