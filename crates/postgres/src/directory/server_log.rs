//! Finds in the server's log why it has exited.

use std::fs;
use std::path::PathBuf;

use super::DataDirectory;
use super::programs::read_end;

/// Where `pg_ctl start` sends the server's output, in the agent's `data_dir`.
pub(super) const OUTPUT: &str = "postgresql.log";
/// A link there to the file that the server's standard error last went to, as on Debian.
pub(super) const STDERR: &str = "postgres-stderr";
/// These end one session, not the server.
const OF_A_SESSION: [&str; 7] = [
    "the database system is",
    "terminating",
    "authentication failed",
    "pg_hba.conf entry",
    "the primary server",
    "WAL stream",
    "connection to client",
];
/// The server logs no more lines than this after the error that ends it.
const LAST_LINES: usize = 12;

/// The last FATAL or PANIC message near the end of `log`, with its detail.
pub fn fatal_message(log: &str) -> Option<String> {
    let from = |line: &str, level: &str| Some(line[line.find(level)?..].trim().to_owned());
    let mut detail = None;
    for line in log.lines().rev().take(LAST_LINES) {
        let message = from(line, "FATAL:").or_else(|| from(line, "PANIC:"));
        if let Some(message) =
            message.filter(|text| !OF_A_SESSION.iter().any(|one| text.contains(one)))
        {
            return Some([message].into_iter().chain(detail).collect::<Vec<_>>().join(" "));
        }
        detail = from(line, "DETAIL:");
    }
    None
}

impl DataDirectory {
    /// Why the server has exited, if its newest log file says so. The journal and syslog are not read.
    pub async fn exit_reason(&self) -> Option<String> {
        let own = [OUTPUT, STDERR].map(|name| self.work.join(name));
        let mut files: Vec<PathBuf> = own.iter().flat_map(fs::canonicalize).collect();
        files.dedup();
        if let Some(directory) = self.configured("log_directory").await {
            let collected =
                fs::read_dir(self.path().join(directory)).into_iter().flatten().flatten();
            files.extend(collected.map(|entry| entry.path()));
        }
        let changed =
            |path: &PathBuf| path.metadata().ok().filter(fs::Metadata::is_file)?.modified().ok();
        files.retain(|path| changed(path).is_some());
        files.sort_by_cached_key(changed);
        // `pg_ctl` writes its own error after the server's.
        let mut newest = files.iter().rev().map(|path| read_end(path));
        let last = newest.next()?;
        fatal_message(&last)
            .or_else(|| fatal_message(&newest.next().filter(|_| last.contains("pg_ctl:"))?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_login_does_not_hide_the_reason() {
        let log = "12:00 [7] FATAL:  recovery aborted\n12:00 [7] DETAIL:  max_connections = 60 is lower\n\
                   12:00 [7] HINT:  Restart.\n12:00 [9] FATAL:  the database system is starting up\n12:00 [1] LOG:  shut down\n";
        assert_eq!(
            fatal_message(log).unwrap(),
            "FATAL:  recovery aborted DETAIL:  max_connections = 60 is lower"
        );
        assert_eq!(
            fatal_message(&format!("{log}{}", "LOG:  checkpoint\n".repeat(LAST_LINES))),
            None
        );
    }
}
