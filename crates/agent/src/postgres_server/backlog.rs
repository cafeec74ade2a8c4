//! Archives the WAL that a former primary's archiver had not reached, before a restartpoint or `pg_rewind` removes it.

use std::time::Duration;

use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::physical::Error;
use plimsoll_postgres::physical::directory::DataDirectory;
use plimsoll_postgres::physical::timeline::Timeline;
use plimsoll_replication::report::MemberRole;
use tokio::time::sleep;

use super::server::Server;
use crate::state::{Shared, Topic};

/// After so many failures in a row the rest is given up, because the cluster needs its standby back.
const FAILURES: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);

/// Archives the waiting files of this member's timelines in `log`. Those of a timeline that the log lacks could collide
/// with the cluster's.
pub(super) async fn archive(shared: &Shared, server: &Server, log: &Timeline) -> Result<(), Error> {
    let directory = &server.directory;
    let is_own = |timeline: &u32| {
        log.contains(*timeline)
            && log.writers.get(timeline).is_none_or(|writer| writer == server.member.as_str())
    };
    let ready = directory.ready_files().into_iter();
    let names: Vec<String> =
        ready.filter(|(timeline, _)| is_own(timeline)).map(|(_, name)| name).collect();
    // With `always`, the standby's own archiver goes on.
    if names.is_empty()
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
        if archived.is_err() {
            sleep(PAUSE).await;
            archived = directory.archive(command, &name).await;
        }
        match archived {
            Ok(()) => failures = 0,
            Err(error) => {
                (reason, failures) = (error.text, failures + 1);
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
