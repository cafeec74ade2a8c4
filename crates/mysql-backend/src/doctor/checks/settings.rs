//! Compares the table of settings with the running values and those after a restart.

use plimsoll_mysql::server::{Flavor, Variables, flushes};

use super::super::facts::{AfterRestart, Facts, Role};
use super::super::finding::{Finding, Verdict};
use super::super::settings::{AtSource, How, SETTINGS, Setting};

/// A finding for each setting that the server knows.
pub(in super::super) fn settings(facts: &Facts) -> Vec<Finding> {
    SETTINGS.iter().filter_map(|setting| one(setting, facts)).collect()
}

/// The settings that an epoch depends on and whose running value is wrong. Checked each second.
pub(in super::super) fn demanded(flavor: Flavor, variables: &Variables) -> Vec<Finding> {
    let of_source = |setting: &&Setting| setting.at_source != AtSource::Logged;
    SETTINGS
        .iter()
        .filter(of_source)
        .filter_map(|setting| {
            let (name, value) = variables.first(setting.names)?;
            let is_right = setting.right.holds(value) || flushes::is_relaxed(variables, name);
            (!is_right).then(|| running(setting, name, value, flavor))
        })
        .collect()
}

fn one(setting: &Setting, facts: &Facts) -> Option<Finding> {
    let (name, value) = facts.variables.first(setting.names)?;
    let counts = setting.running.is_none_or(|role| role == facts.role);
    let is_relaxed = flushes::is_relaxed(&facts.variables, name);
    if counts && !is_relaxed && !setting.right.holds(value) {
        let wrong = running(setting, name, value, facts.flavor);
        let guarded = setting.at_source == AtSource::Guarded;
        return Some(if guarded { semi_sync_setting(setting, value, facts, wrong) } else { wrong });
    }
    if name == "read_only" && facts.is_observed() {
        let what = "an observed source need not start read-only; run doctor again after `plimsoll protect on`";
        return Some(Finding::new(name, Verdict::Note, what));
    }
    if !counts && !setting.kept {
        return None;
    }
    let after = facts.after_restart.get(name).filter(|_| setting.kept);
    Some(match after {
        Some(AfterRestart::Value(after)) if !setting.right.holds(after) => {
            let what =
                format!("{name} will be {} after a restart: {}", display_value(after), setting.why);
            keep(setting, name, facts.flavor, Finding::new(name, setting.verdict, what))
        }
        _ if is_relaxed => Finding::good(name, format!("{name} is relaxed by quorum durability")),
        Some(AfterRestart::Unknown) => {
            let what = format!(
                "{name} was set at run time, and doctor cannot check whether an option file also \
                 sets it to {}: {}",
                setting.wanted, setting.why
            );
            keep(setting, name, facts.flavor, Finding::new(name, Verdict::Warning, what))
        }
        _ if counts => Finding::good(name, format!("{name} is {}", display_value(value))),
        _ => Finding::good(name, format!("{name} will be {} after a restart", setting.wanted)),
    })
}

/// These settings decide how long COMMITs wait, and the agent sets them when it arms semi-sync. `--fix` only
/// restores a replica's own startup value: anywhere else it could hang the application.
fn semi_sync_setting(setting: &Setting, value: &str, facts: &Facts, wrong: Finding) -> Finding {
    let name = wrong.topic;
    let right_at_start = matches!(facts.after_restart.get(name), Some(AfterRestart::Value(after)) if setting.right.holds(after));
    match facts.role {
        Role::Replica if right_at_start => wrong,
        Role::Source if facts.own_clients > 0 => wrong.by_hand(format!(
            "if the cluster protects this source and has its quorum: SET GLOBAL {name}={};",
            setting.wanted
        )),
        _ => {
            let what = format!("{name} is {value}; the agent sets it when it enables semi-sync");
            Finding::new(name, Verdict::Note, what)
        }
    }
}

/// The running value is wrong.
fn running(setting: &Setting, name: &'static str, value: &str, flavor: Flavor) -> Finding {
    let what = format!("{name} is {}: {}", display_value(value), setting.why);
    let mut finding = Finding::new(name, setting.verdict, what);
    finding.refuses = setting.at_source == AtSource::Demanded;
    finding.option = (setting.kept && flavor == Flavor::Mariadb).then(|| line(setting, name));
    match setting.fix {
        How::ByHand(text) => {
            finding.option = Some(line(setting, name));
            finding.by_hand(text)
        }
        How::Set => {
            let how = match flavor {
                Flavor::Mysql if setting.kept => "PERSIST",
                _ => "GLOBAL",
            };
            finding.run([format!("SET {how} {name}={}", setting.wanted)])
        }
    }
}

/// The running value is right, or does not count here; the one after a restart is not.
fn keep(setting: &Setting, name: &str, flavor: Flavor, mut finding: Finding) -> Finding {
    let line = line(setting, name);
    match (flavor, &setting.fix) {
        (Flavor::Mysql, How::Set) => {
            finding.run([format!("SET PERSIST_ONLY {name}={}", setting.wanted)])
        }
        _ => {
            let text = format!("add `{line}` under [mysqld] in the server's option file");
            finding.option = Some(line);
            finding.by_hand(text)
        }
    }
}

fn line(setting: &Setting, name: &str) -> String {
    match name {
        // Its value would be a file name.
        "log_bin" => name.to_owned(),
        // MySQL does not start with the second line alone.
        "gtid_mode" => "enforce_gtid_consistency=ON\ngtid_mode=ON".to_owned(),
        _ => format!("{name}={}", setting.wanted),
    }
}

fn display_value(value: &str) -> &str {
    if value.is_empty() { "empty" } else { value }
}
