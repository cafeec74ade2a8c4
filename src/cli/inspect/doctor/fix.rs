//! `plimsoll doctor --fix`: runs statements until none is left, and keeps its files beside the configuration.

use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use plimsoll_node::config::Config;

use super::{Args, Report, SERVER_TIMEOUT, examine_one, has_fix, server_of};
use crate::doctor::{self, Facts, Finding, FormatChange, Role};
use crate::explain::{Code, Coded};
use crate::server::Session;
use crate::terminal::confirm::confirmed;
use crate::terminal::escape;

/// Fixes one server. Writes to standard error: with `--json`, standard output is for a program.
pub(super) async fn fix(args: &Args, report: &Report, config: &Config) -> anyhow::Result<()> {
    let member = &report.member;
    let mut out = std::io::stderr();
    if report.role == Role::Replica && report.facts.as_ref().is_some_and(Facts::is_captured) {
        // `read_only` would hang behind COMMITs that wait, and refuse those to come.
        let text = format!(
            "{member} is a source: an agent is shipping its binlog; omit --role, or pass --role source"
        );
        return Err(Coded::new(Code::WRONG_MEMBER, text).into());
    }
    announce_read_only(report)?;
    let file = std::path::absolute(beside(config, member, "cnf"))?;
    let mut findings = report.findings.clone();
    let (mut done, mut written) = (Vec::new(), false);
    // One fix can reveal the next: a plugin brings settings of its own. No statement runs twice.
    loop {
        let all = doctor::statements(&findings).into_iter().map(str::to_owned);
        let statements: Vec<String> = all.filter(|statement| !done.contains(statement)).collect();
        if !statements.is_empty() && !agreed(args, member, &statements)? {
            break;
        }
        // Write the options first: if a later statement fails, the next run no longer finds the problems that the
        // earlier ones fixed.
        written |= add_options(&file, &findings)?;
        if statements.is_empty() {
            break;
        }
        run(config, &statements).await?;
        writeln!(out, "{member}: done")?;
        done.extend(statements);
        findings = examine_one(Some(report.role), config).await?.findings;
    }
    if written {
        let restricted = !is_readable_by_all(&file);
        let file = file.display();
        writeln!(
            out,
            "{member}: for the next start of the server, add to its option file: !include {file}"
        )?;
        if restricted {
            writeln!(
                out,
                "{member}: not every user can read {file}. If the server's user cannot, copy its lines into the option file instead"
            )?;
        }
    }
    Ok(())
}

/// The packages close /etc/plimsoll to other users, and so to the database server.
fn is_readable_by_all(file: &Path) -> bool {
    let allows = |path: &Path, bit: u32| path.metadata().is_ok_and(|found| found.mode() & bit != 0);
    allows(file, 0o004) && file.ancestors().skip(1).all(|directory| allows(directory, 0o001))
}

fn announce_read_only(report: &Report) -> std::io::Result<()> {
    let persists = |finding: &Finding| finding.topic == "read_only" && has_fix(finding);
    if report.role != Role::Source || !report.findings.iter().any(persists) {
        return Ok(());
    }
    writeln!(
        std::io::stderr(),
        "{}: ATTENTION: with this fix the server stays writable now, but is read-only after each restart until its \
         agent or `plimsoll release --config FILE` makes it writable. Protection needs that; observe mode does not. \
         To undo it: RESET PERSIST read_only (MySQL), or remove read_only from the included file (MariaDB)",
        report.member
    )
}

pub(super) fn agreed(args: &Args, member: &str, statements: &[String]) -> anyhow::Result<bool> {
    let mut out = std::io::stderr();
    writeln!(out, "{member}: these statements fix it:")?;
    for statement in statements {
        writeln!(out, "    {};", escape::line(statement))?;
    }
    Ok(args.yes || confirmed(&format!("Run them at the server of {member}?"))?)
}

async fn run(config: &Config, statements: &[String]) -> anyhow::Result<()> {
    let (member, server) = server_of(config)?;
    let mut session = Session::open(server, SERVER_TIMEOUT).await?;
    for statement in statements {
        doctor::run(&mut session, &[statement]).await?;
        if statement.ends_with(" binlog_format=ROW") && !statement.contains("PERSIST_ONLY") {
            session.close().await;
            session = Session::open(server, SERVER_TIMEOUT).await?;
            let change = serde_json::to_vec(&FormatChange::before(&mut session).await?)?;
            let file = beside(config, member, "json");
            if let Err(error) = std::fs::write(&file, change) {
                writeln!(
                    std::io::stderr(),
                    "{member}: cannot write {file:?} ({error}), so connections with the old \
                     binlog_format may not be reported: reconnect all clients"
                )?;
            }
        }
    }
    session.close().await;
    Ok(())
}

/// When an earlier run changed `binlog_format`, if one did.
pub(super) fn format_change(config: &Config, member: &str) -> Option<FormatChange> {
    serde_json::from_slice(&std::fs::read(beside(config, member, "json")).ok()?).ok()
}

/// Adds the findings' lines to `file`; `false` if they have none.
fn add_options(file: &Path, findings: &[Finding]) -> anyhow::Result<bool> {
    let existing = match std::fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", file.display()))?,
    };
    let Some(text) = doctor::merged_option_file(&existing, findings) else { return Ok(false) };
    if text != existing {
        // In place: the server must keep its permission to read the file.
        std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(true)
}

fn beside(config: &Config, member: &str, ending: &str) -> PathBuf {
    config.path.with_file_name(format!("plimsoll-{member}.{ending}"))
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, set_permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_closed_directory_hides_a_readable_file() {
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let file = directory.path().join("plimsoll-s1.cnf");
        std::fs::write(&file, "").unwrap();
        for (of_directory, of_file, readable) in
            [(0o755, 0o644, true), (0o750, 0o644, false), (0o755, 0o640, false)]
        {
            set_permissions(directory.path(), Permissions::from_mode(of_directory)).unwrap();
            set_permissions(&file, Permissions::from_mode(of_file)).unwrap();
            assert_eq!(is_readable_by_all(&file), readable, "{of_directory:o} {of_file:o}");
        }
    }
}
