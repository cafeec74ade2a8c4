//! Archives the WAL that a former primary's archiver had not reached, before a restartpoint or `pg_rewind` removes it.

use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::timeline::Timeline;
use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::MemberRole;
use tokio::time::sleep;

use crate::engine::postgres::server::Server;
use crate::state::{Shared, Topic};

/// After so many failures in a row, or one timeout, the rest is given up, because the cluster needs its standby back.
const FAILURES: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);

/// Archives the waiting files that this member has contributed to the history in `log`. Others could collide with the
/// cluster's, or lead a restore past the fork.
pub(super) async fn archive(shared: &Shared, server: &Server, log: &Timeline) -> Result<(), Error> {
    let directory = &server.directory;
    let is_in_history = |(timeline, name): &(u32, String)| {
        let is_own =
            log.writers.get(timeline).is_none_or(|writer| writer == server.member.as_str());
        // The successor's first segment has the WAL before the fork. A history file's name sorts before the segments.
        let forked = log.fork(*timeline).map(|(fork, _)| log.system.segment_name(*timeline, fork));
        is_own && forked.is_some_and(|forked| *name < forked)
    };
    let names: Vec<String> =
        directory.ready_files().into_iter().filter(is_in_history).map(|(_, name)| name).collect();
    // With `always`, the standby's own archiver goes on.
    if names.is_empty()
        || server.stored.borrow().overwrites
        || directory.configured("archive_mode").await.is_some_and(|mode| mode != "on")
    {
        return Ok(());
    }
    shared.phase(MemberRole::Replica, "archiving the former primary's last WAL");
    let library = directory.configured("archive_library").await;
    let command = directory.configured("archive_command").await;
    let (left, reason) = match (library.as_deref(), command.as_deref()) {
        (Some(""), Some("")) => return Ok(()),
        (Some(""), Some(command)) => archive_each(directory, command, names).await,
        (Some(_), Some(_)) => (names, "only the server can use its archive_library".to_owned()),
        _ => (names, "cannot read the server's configuration".to_owned()),
    };
    let Some((first, last)) = left.first().zip(left.last()) else { return Ok(()) };
    tracing::error!(code = %Code::WAL_NOT_ARCHIVED, files = left.len(), first, last, reason, "cannot archive the former primary's last WAL");
    directory.save_unarchived(&left)
}

/// Returns the files that are left, and the last error.
async fn archive_each(
    directory: &DataDirectory,
    command: &str,
    names: Vec<String>,
) -> (Vec<String>, String) {
    let (mut left, mut reason, mut failures) = (Vec::new(), String::new(), 0);
    for name in names {
        if failures >= FAILURES {
            left.push(name);
            continue;
        }
        // One file can fail for good: the crash may have come just after it was archived.
        let mut archived = directory.archive(command, &name).await;
        if archived.as_ref().is_err_and(|error| error.kind != Kind::Timeout) {
            sleep(PAUSE).await;
            archived = directory.archive(command, &name).await;
        }
        match archived {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = if error.kind == Kind::Timeout { FAILURES } else { failures + 1 };
                reason = error.text;
                left.push(name);
            }
        }
    }
    (left, reason)
}

/// Keeps the alarm raised for as long as the saved files are there.
pub(super) fn report(shared: &Shared, directory: &DataDirectory) {
    let raised = shared.now().alarms.get(&Topic::Binlog).map(|alarm| alarm.code);
    match (directory.unarchived(), raised) {
        (Some(saved), None) => {
            let text = format!(
                "PostgreSQL's WAL archive lacks this former primary's last files, so point-in-time recovery stops there: \
                 archive those in {}, or take a new base backup; then remove that directory",
                saved.display()
            );
            shared.alarm(Topic::Binlog, Some(Coded::new(Code::WAL_NOT_ARCHIVED, text)));
        }
        (None, Some(Code::WAL_NOT_ARCHIVED)) => shared.alarm(Topic::Binlog, None),
        _ => {}
    }
}
