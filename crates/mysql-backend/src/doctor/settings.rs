//! The one table of a server's settings: what they must be, why, and who looks. Pure.

use super::facts::Role;
use super::finding::Verdict;

/// A variable in its spellings, and what it must be. A server that knows none of the spellings is
/// right: the variable was dropped because one value is left, or belongs to the other flavor.
pub(super) struct Setting {
    pub names: &'static [&'static str],
    pub right: Right,
    /// What to set.
    pub wanted: &'static str,
    /// The verdict on any other value.
    pub verdict: Verdict,
    pub why: &'static str,
    pub fix: How,
    /// The role whose running value is checked. `None` for every server, since each may be source or replica.
    pub running: Option<Role>,
    /// It must be right after a restart too.
    pub kept: bool,
    /// MySQL's built-in default. MariaDB reports its own.
    pub mysql_default: Option<&'static str>,
    pub at_source: AtSource,
}

/// Values that are right.
pub(super) enum Right {
    /// One of these words; `ON` and `1` are the same.
    OneOf(&'static [&'static str]),
    /// A number, at least this.
    AtLeast(u64),
}

/// How a wrong value is repaired.
pub(super) enum How {
    /// `SET GLOBAL`.
    Set,
    /// Needs the operator, or a restart.
    ByHand(&'static str),
}

/// What the source's agent does about a wrong value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AtSource {
    /// Starts no epoch, and reports `unprotected` if the value changes during one.
    Demanded,
    /// Sets it before an epoch, and reports `unprotected` if it changes during one.
    Guarded,
    /// Logs it.
    Logged,
}

impl Right {
    pub fn holds(&self, value: &str) -> bool {
        match self {
            Right::OneOf(words) => words.iter().any(|word| same(word, value)),
            Right::AtLeast(least) => value.parse::<u64>().is_ok_and(|value| value >= *least),
        }
    }
}

/// Servers may print 1 or ON, and 0 or OFF.
fn same(wanted: &str, found: &str) -> bool {
    let plain = |word: &str| match word.to_ascii_uppercase().as_str() {
        "ON" | "YES" | "TRUE" => "1".to_owned(),
        "OFF" | "NO" | "FALSE" => "0".to_owned(),
        other => other.to_owned(),
    };
    plain(wanted) == plain(found)
}

/// Required on every server, set with `SET GLOBAL`, and must survive a restart.
const DEMANDED: Setting = Setting {
    names: &[],
    right: Right::OneOf(&["ON"]),
    wanted: "ON",
    verdict: Verdict::Wrong,
    why: "",
    fix: How::Set,
    running: None,
    kept: true,
    mysql_default: None,
    at_source: AtSource::Demanded,
};

/// A setting that the agent sets before each epoch.
const GUARDED: Setting = Setting { at_source: AtSource::Guarded, kept: false, ..DEMANDED };

pub(super) const SETTINGS: [Setting; 16] = [
    Setting {
        names: &["log_bin"],
        why: "the agent needs the binlog to replicate",
        fix: How::ByHand("add log_bin to the server's option file and restart the server"),
        ..DEMANDED
    },
    Setting {
        names: &["binlog_format"],
        right: Right::OneOf(&["ROW"]),
        wanted: "ROW",
        mysql_default: Some("ROW"),
        why: "statements may give different results on a replica; existing connections keep the \
             old value, so reconnect the clients",
        ..DEMANDED
    },
    Setting {
        names: &["binlog_row_image"],
        right: Right::OneOf(&["FULL", "FULL_NODUP"]),
        wanted: "FULL",
        mysql_default: Some("FULL"),
        verdict: Verdict::Warning,
        why: "partial row images can be applied, but undoing transactions on a former source needs \
             full ones; existing connections keep the old value, so reconnect the clients",
        at_source: AtSource::Logged,
        ..DEMANDED
    },
    Setting {
        names: &["binlog_row_metadata"],
        right: Right::OneOf(&["FULL"]),
        wanted: "FULL",
        mysql_default: Some("MINIMAL"),
        verdict: Verdict::Warning,
        why: "row events carry no column names, so a reader of the log needs the schema as it was \
             when they were written",
        at_source: AtSource::Logged,
        ..DEMANDED
    },
    Setting {
        names: &["binlog_checksum"],
        right: Right::OneOf(&["CRC32"]),
        wanted: "CRC32",
        mysql_default: Some("CRC32"),
        why: "corruption in transit cannot be detected, and a resume position cannot be verified",
        ..DEMANDED
    },
    Setting {
        names: &["sync_binlog"],
        right: Right::OneOf(&["1"]),
        wanted: "1",
        mysql_default: Some("1"),
        why: "a power failure loses the end of the binlog, including acknowledged transactions, on this server",
        ..DEMANDED
    },
    Setting {
        names: &["innodb_flush_log_at_trx_commit"],
        right: Right::OneOf(&["1"]),
        wanted: "1",
        mysql_default: Some("1"),
        why: "after a power failure the binlog has transactions that the engine lost",
        ..DEMANDED
    },
    Setting {
        names: &[
            "rpl_semi_sync_source_wait_for_replica_count",
            "rpl_semi_sync_master_wait_for_slave_count",
        ],
        right: Right::OneOf(&["1"]),
        wanted: "1",
        why: "the agent is the only semi-sync replica, so every COMMIT would wait forever",
        ..DEMANDED
    },
    Setting {
        names: &["rpl_semi_sync_source_timeout", "rpl_semi_sync_master_timeout"],
        right: Right::AtLeast(4_294_967_295),
        wanted: "4294967295",
        why: "a COMMIT that waits longer than this (in milliseconds) returns without the quorum, \
             as do all later ones",
        ..GUARDED
    },
    Setting {
        names: &["rpl_semi_sync_source_wait_point", "rpl_semi_sync_master_wait_point"],
        right: Right::OneOf(&["AFTER_SYNC"]),
        wanted: "AFTER_SYNC",
        why: "rows become visible before the quorum has them",
        ..GUARDED
    },
    Setting {
        names: &["rpl_semi_sync_source_wait_no_replica", "rpl_semi_sync_master_wait_no_slave"],
        why: "while the agent is down, COMMIT returns without the quorum",
        ..GUARDED
    },
    Setting {
        names: &["binlog_order_commits"],
        mysql_default: Some("ON"),
        verdict: Verdict::Warning,
        why: "transactions become visible in a different order on the source than on the replicas",
        at_source: AtSource::Logged,
        ..DEMANDED
    },
    Setting {
        names: &["gtid_mode"],
        verdict: Verdict::Warning,
        why: "transactions have no GTIDs, so a return to native replication must use binlog file and position",
        fix: How::ByHand(
            "switch gtid_mode on, step by step as the server's manual says: enforce_gtid_consistency \
             ON, gtid_mode OFF_PERMISSIVE, ON_PERMISSIVE, and ON once \
             Ongoing_anonymous_transaction_count is 0",
        ),
        at_source: AtSource::Logged,
        ..DEMANDED
    },
    Setting {
        names: &["read_only"],
        mysql_default: Some("OFF"),
        why: "after a restart the server accepts unprotected writes until its agent connects; the \
             agent makes the source writable itself",
        running: Some(Role::Replica),
        at_source: AtSource::Logged,
        ..DEMANDED
    },
    Setting {
        names: &["super_read_only"],
        mysql_default: Some("OFF"),
        right: Right::OneOf(&["OFF"]),
        wanted: "OFF",
        why: "it blocks the statements that the agent uses to apply rows (read_only does not)",
        running: Some(Role::Replica),
        at_source: AtSource::Logged,
        ..DEMANDED
    },
    // Its agent switches it off at each start.
    Setting {
        names: &["event_scheduler"],
        right: Right::OneOf(&["OFF", "DISABLED"]),
        wanted: "OFF",
        why: "scheduled events would repeat on the replica the writes that they already made on the source",
        running: Some(Role::Replica),
        kept: false,
        at_source: AtSource::Logged,
        ..DEMANDED
    },
];
