//! The metadata files of the tools that write a backup as a directory. [pure]

use std::io;

use serde::Deserialize;

use super::{Found, invalid};

/// `xtrabackup_binlog_info`: file, position and GTID set, separated by tabs. The set may span lines.
pub(super) fn binlog_info(text: &str) -> io::Result<Found> {
    let (mut found, mut fields) = (Found::default(), text.split_whitespace());
    found.position(fields.next().unwrap_or_default(), fields.next().unwrap_or_default())?;
    found.gtids(&fields.collect::<String>())?;
    Ok(found)
}

/// `xtrabackup_info`: `binlog_pos = filename 'F', position 'P', GTID of the last change 'G'`.
pub(super) fn backup_info(text: &str) -> io::Result<Found> {
    let mut found = Found::default();
    let Some((_, line)) = text.split_once("\nbinlog_pos = ") else { return Ok(found) };
    let mut parts = line.split('\'');
    let mut value = |label: &str| parts.next().filter(|it| it.trim() == label).and(parts.next());
    if let (Some(file), Some(offset)) = (value("filename"), value(", position")) {
        found.position(file, offset)?;
        found.gtids(value(", GTID of the last change").unwrap_or_default())?;
    }
    Ok(found)
}

/// MySQL Shell's `@.json`.
pub(super) fn mysql_shell(text: &str) -> io::Result<Found> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Dump {
        binlog_file: String,
        binlog_position: u64,
        gtid_executed: String,
        gtid_executed_inconsistent: bool,
        consistent: Option<bool>,
    }
    let dump = serde_json::from_str::<Dump>(text);
    let dump = dump.map_err(|error| invalid(format!("@.json is malformed: {error}")))?;
    if dump.gtid_executed_inconsistent || dump.consistent == Some(false) {
        return Err(invalid("MySQL Shell has marked it as inconsistent, so no position is right"));
    }
    let mut found = Found::default();
    found.position(&dump.binlog_file, &dump.binlog_position.to_string())?;
    found.gtids(&dump.gtid_executed)?;
    Ok(found)
}

/// mydumper's `metadata`: `Key: value` under `SHOW MASTER STATUS:`, or since 0.14 `key = value` under `[master]` or
/// `[source]`, where the keys may be commented out. Other sections describe the server's own source.
pub(super) fn mydumper(text: &str) -> io::Result<Found> {
    let (mut found, mut in_section, mut file) = (Found::default(), false, String::new());
    let mut lines = text.lines().map(str::trim);
    while let Some(line) = lines.next() {
        if line.starts_with('[') || line.starts_with("SHOW ") {
            in_section = ["[master]", "[source]", "SHOW MASTER STATUS:"].contains(&line);
        }
        let pair = line.trim_start_matches('#').split_once([':', '=']);
        let Some((key, value)) = pair.filter(|_| in_section) else { continue };
        let mut value = value.trim().to_owned();
        while value.ends_with(',')
            && let Some(more) = lines.next()
        {
            value.push_str(more.trim_start_matches('#'));
        }
        let value = Some(value.trim_matches('"')).filter(|it| *it != "(null)").unwrap_or_default();
        match key.trim().to_ascii_lowercase().as_str() {
            "log" | "file" | "source_log_file" => value.clone_into(&mut file),
            "pos" | "position" | "source_log_pos" => found.position(&file, value)?,
            "gtid" | "executed_gtid_set" => found.gtids(value)?,
            _ => {}
        }
    }
    Ok(found)
}
