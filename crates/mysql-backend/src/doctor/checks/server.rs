//! Checks of the server itself: its version, its binlog and its spare port.

use plimsoll_mysql::server::version::{SUPPORTED, Support, numbers, support};
use plimsoll_mysql::server::{Flavor, SemiSync};

use super::super::facts::{Facts, Inventory};
use super::super::finding::{Finding, Verdict};

/// An agent that is down for longer than the binlog's retention loses its position.
pub(in super::super) const KEPT_SECONDS: f64 = 86_400.0;

pub(super) fn version(facts: &Facts) -> Finding {
    let what = format!("{} {}", facts.flavor, facts.version);
    let (verdict, word) = match support(facts.flavor, &facts.version) {
        Support::Supported => return Finding::good("version", what),
        Support::Untested => (Verdict::Warning, "untested"),
        Support::Refused => (Verdict::Impossible, "unsupported"),
    };
    Finding::new("version", verdict, format!("{what} is {word}. Supported: {SUPPORTED}"))
}

/// The log has every changed row, unencrypted.
pub(super) fn encryption_at_rest(facts: &Facts) -> Option<Finding> {
    let names = [
        "encrypt_binlog",
        "innodb_encrypt_tables",
        "binlog_encryption",
        "default_table_encryption",
    ];
    let name = names
        .into_iter()
        .find(|name| facts.variables.get(name).is_some_and(|value| value != "OFF"))?;
    let what = format!("{name} is on, but Plimsoll's log and archive are not encrypted at rest");
    let finding = Finding::new("encryption_at_rest", Verdict::Warning, what);
    Some(finding.by_hand(
        "keep every member's data_dir, a witness's too, and the archive on encrypted storage",
    ))
}

/// Warns before the number of the current binlog `file` gets a seventh digit.
pub(in super::super) fn binlog_number(file: &str) -> Option<Finding> {
    let number: u32 = file.rsplit_once('.')?.1.parse().ok()?;
    let what = format!(
        "the current binlog is {file:?}: semi-sync compares binlog names as text and stops waiting after .999999"
    );
    let finding = Finding::new("binlog_number", Verdict::Warning, what);
    (990_000..=999_999).contains(&number).then(|| finding.by_hand("see `plimsoll explain PLM256`"))
}

pub(super) fn server_id(facts: &Facts) -> Option<Finding> {
    let value = facts.variables.get("server_id")?;
    if value != "0" {
        return Some(Finding::good("server_id", format!("server_id is {value}")));
    }
    let what = "server_id is 0: the server refuses replica connections";
    let way_out = "set a unique server_id, with SET GLOBAL server_id and in the option file";
    Some(Finding::new("server_id", Verdict::Wrong, what).by_hand(way_out).refusing())
}

/// MariaDB 12.3's binlog inside InnoDB commits without waiting for an ACK.
pub(super) fn engine_binlog(facts: &Facts) -> Option<Finding> {
    let topic = "binlog_storage_engine";
    let value = facts.variables.get(topic)?;
    if value.is_empty() {
        return Some(Finding::good(topic, "the binlog is stored in files"));
    }
    let what = format!("{topic} is {value}: it has no AFTER_SYNC wait point");
    let way_out = "start the server without binlog_storage_engine";
    Some(Finding::new(topic, Verdict::Impossible, what).by_hand(way_out).refusing())
}

pub(super) fn plugin(facts: &Facts) -> Option<Finding> {
    let topic = "semi_sync_plugin";
    if SemiSync::of(&facts.variables, &facts.status).is_some() {
        return Some(Finding::good(topic, "semi-synchronous replication is available"));
    }
    let what = "the server has no semi-synchronous replication: COMMIT cannot wait for the quorum";
    Some(match facts.flavor {
        Flavor::Mysql if numbers(&facts.version).is_some_and(|found| found < (8, 0, 26)) => {
            Finding::new(topic, Verdict::Wrong, what)
                .run(["INSTALL PLUGIN rpl_semi_sync_master SONAME 'semisync_master.so'"])
        }
        Flavor::Mysql => Finding::new(topic, Verdict::Wrong, what)
            .run(["INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'"]),
        Flavor::Mariadb => Finding::new(topic, Verdict::Impossible, what)
            .by_hand("use MariaDB 10.3 or later, which has it built in"),
    })
}

pub(super) fn expiry(facts: &Facts) -> Finding {
    let topic = "binlog_expiry";
    let number = |name| facts.variables.get(name).and_then(|text| text.parse::<f64>().ok());
    let days = number("expire_logs_days").unwrap_or(0.0) * 86_400.0;
    let seconds = number("binlog_expire_logs_seconds").filter(|seconds| *seconds > 0.0);
    let seconds = seconds.unwrap_or(days);
    let never = facts.variables.get("binlog_expire_logs_auto_purge") == Some("OFF");
    if seconds <= 0.0 || never {
        let what = "binlogs never expire: the disk fills unless they are purged";
        return Finding::new(topic, Verdict::Note, what);
    }
    if seconds >= KEPT_SECONDS {
        let what = format!("binlogs are kept for {:.1} days", seconds / 86_400.0);
        return Finding::good(topic, what);
    }
    let what = format!(
        "binlogs are kept for only {seconds} s: an agent that is down for longer loses its binlog \
         position, and the server is refused as source"
    );
    let (how, option) = match facts.flavor {
        Flavor::Mysql => ("PERSIST", None),
        Flavor::Mariadb => ("GLOBAL", Some("binlog_expire_logs_seconds=604800".to_owned())),
    };
    let set = format!("SET {how} binlog_expire_logs_seconds=604800");
    let mut finding = Finding::new(topic, Verdict::Warning, what).run([set]);
    finding.option = option;
    finding
}

/// A port that the agent can use when waiting COMMITs have taken every connection.
pub(super) fn spare_port(facts: &Facts, inventory: &Inventory) -> Finding {
    let topic = "spare_port";
    let name = match facts.flavor {
        Flavor::Mysql => "admin_port",
        Flavor::Mariadb => "extra_port",
    };
    let open = facts.flavor == Flavor::Mariadb
        || facts.variables.get("admin_address").is_some_and(|address| !address.is_empty());
    let port = facts.variables.get(name).and_then(|text| text.parse::<u16>().ok());
    let port = port.filter(|port| *port != 0 && open);
    let what = match (port, inventory.fallback_port) {
        (Some(port), Some(ours)) if port == ours => {
            return Finding::good(topic, format!("{name} is {port}, and so is fallback_port"));
        }
        (Some(port), _) => format!("{name} is {port}, but fallback_port is not"),
        (None, _) => "the server has no admin port or extra port".to_owned(),
    };
    let what = format!(
        "{what}: an agent that lost its session cannot log in while waiting COMMITs hold \
                        every connection"
    );
    let way_out = match (facts.flavor, port) {
        (_, Some(port)) => format!("set fallback_port = {port} under [agent.server]"),
        (Flavor::Mysql, None) => {
            "set admin_address and admin_port in the option file, restart the server, and set \
             fallback_port to that port"
                .to_owned()
        }
        (Flavor::Mariadb, None) => {
            "set extra_port and extra_max_connections=5 in the option file, restart the server, \
             and set fallback_port to that port"
                .to_owned()
        }
    };
    Finding::new(topic, Verdict::Warning, what).by_hand(way_out)
}
