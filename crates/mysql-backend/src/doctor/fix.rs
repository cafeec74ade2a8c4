//! Runs what mends a server, and writes what belongs into its option file.

use plimsoll_mysql::server::Session;

use super::Error;
use super::finding::{Finding, Mend};

/// Every statement that `--fix` would run, in order.
pub fn statements(findings: &[Finding]) -> Vec<&str> {
    let run = findings.iter().filter_map(|finding| match &finding.mend {
        Some(Mend::Run(statements)) => Some(statements),
        _ => None,
    });
    run.flatten().map(String::as_str).collect()
}

/// Runs them, out of the server's binlog. None while COMMITs are stalled: a changed checksum rotates the
/// binlog, which would hang.
///
/// # Errors
/// [`Error::Waiting`] before a statement, [`Error::Refused`]; those before are done.
pub async fn run(session: &mut Session, statements: &[&str]) -> Result<(), Error> {
    session.without_binlog().await?;
    for statement in statements {
        let waiting = super::waiting::stalled(session).await?;
        if waiting > 0 {
            return Err(Error::Waiting { waiting });
        }
        let done = session.execute(statement).await;
        done.map_err(|source| Error::Refused { statement: (*statement).to_owned(), source })?;
    }
    Ok(())
}

/// The text of an option file with every line that a finding asks for; `None` if there is none.
pub fn option_file(findings: &[Finding]) -> Option<String> {
    merged_option_file("", findings)
}

/// As [`option_file`], keeping every line of `existing` that no finding replaces.
#[doc(hidden)]
pub fn merged_option_file(existing: &str, findings: &[Finding]) -> Option<String> {
    let options = findings.iter().filter_map(|finding| finding.option.as_deref());
    let wanted: Vec<&str> = options.flat_map(str::lines).collect();
    if wanted.is_empty() {
        return None;
    }
    let name = |line: &str| line.split('=').next().unwrap_or(line).trim().replace('-', "_");
    let mut lines: Vec<&str> = existing.lines().collect();
    if lines.is_empty() {
        lines.push("# made by plimsoll doctor; include it in the server's option file");
    }
    if lines.iter().map(|line| line.trim()).rfind(|line| line.starts_with('[')) != Some("[mysqld]")
    {
        lines.push("[mysqld]");
    }
    for new in wanted {
        let mut last_group =
            lines.iter_mut().rev().take_while(|line| !line.trim().starts_with('['));
        match last_group.find(|line| name(line) == name(new)) {
            Some(old) if new.contains('=') => *old = new,
            // `log_bin=NAME` says more than `log_bin`.
            Some(_) => {}
            None => lines.push(new),
        }
    }
    Some(lines.join("\n") + "\n")
}
