//! The topics of an agent's alarms, and how long each one lives.

use schemars::JsonSchema;
use serde::Serialize;

/// Why something needs a person, by topic: a topic has one alarm at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AlarmTopic")]
pub(crate) enum Topic {
    /// Somebody other than our quorum can let COMMITs go (I3).
    Protection,
    /// The source cannot be shipped.
    Source,
    /// The source's binlog does not go on as it must.
    Binlog,
    /// The quorum is not there.
    Quorum,
    /// No timestamps.
    Timestamps,
    /// A host's wall clock is wrong.
    Clock,
    /// The coordinator does not take note that the epoch is complete.
    Completion,
    /// The coordinator does not take note that a change of members is committed.
    Change,
    /// The source's own log takes nothing.
    OwnLog,
    /// The applier has stopped.
    Applier,
    /// The log is damaged, and being repaired.
    Log,
    /// The log's disk is nearly full.
    Room,
    /// The log does not get into the archive.
    Archive,
    /// The server has a binlog or replication filter.
    Filters,
    /// Findings exclude the replica from promotion.
    Eligibility,
    /// A lock blocks writes at the replica.
    Blocked,
    /// The replica can barely keep up.
    ApplyLoad,
    /// The source's executed GTID set may be incomplete.
    Gtids,
    /// A binlog reader or a client may have seen transactions that the cluster discarded.
    Discarded,
    /// A binlog reader gets no changes from this server.
    BinlogReaders,
    /// The binlog port cannot be opened.
    BinlogServer,
    /// A PostgreSQL standby lacks a logical slot, or has a stranded one.
    Slots,
    /// A PostgreSQL primary has invalidated a slot.
    LostSlots,
    /// Transactions of a former source are saved, and wait for an operator.
    SavedTail,
}

/// When the task that raises an alarm ends, and the alarm with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifetime {
    Epoch,
    Role,
    Process,
}

impl Topic {
    pub const ALL: [Topic; 24] = [
        Topic::Protection,
        Topic::Source,
        Topic::Binlog,
        Topic::Quorum,
        Topic::Completion,
        Topic::Change,
        Topic::Timestamps,
        Topic::Clock,
        Topic::OwnLog,
        Topic::Applier,
        Topic::Log,
        Topic::Room,
        Topic::Archive,
        Topic::Filters,
        Topic::Eligibility,
        Topic::Blocked,
        Topic::ApplyLoad,
        Topic::SavedTail,
        Topic::Gtids,
        Topic::Discarded,
        Topic::BinlogReaders,
        Topic::BinlogServer,
        Topic::Slots,
        Topic::LostSlots,
    ];

    pub(super) fn lifetime(self) -> Lifetime {
        match self {
            Topic::Protection
            | Topic::Binlog
            | Topic::Quorum
            | Topic::Timestamps
            | Topic::Clock
            | Topic::Completion
            | Topic::Change
            | Topic::OwnLog
            | Topic::Gtids
            | Topic::LostSlots => Lifetime::Epoch,
            Topic::Source | Topic::Applier | Topic::Blocked | Topic::ApplyLoad => Lifetime::Role,
            Topic::Log
            | Topic::Room
            | Topic::Archive
            | Topic::Filters
            | Topic::Eligibility
            | Topic::SavedTail
            | Topic::Discarded
            | Topic::BinlogReaders
            | Topic::BinlogServer
            | Topic::Slots => Lifetime::Process,
        }
    }

    /// As in `/v1/status`.
    pub fn name(self) -> &'static str {
        match self {
            Topic::Protection => "protection",
            Topic::Source => "source",
            Topic::Binlog => "binlog",
            Topic::Quorum => "quorum",
            Topic::Completion => "completion",
            Topic::Change => "change",
            Topic::Timestamps => "timestamps",
            Topic::Clock => "clock",
            Topic::OwnLog => "own_log",
            Topic::Applier => "applier",
            Topic::Log => "log",
            Topic::Room => "room",
            Topic::Archive => "archive",
            Topic::Filters => "filters",
            Topic::Eligibility => "eligibility",
            Topic::Blocked => "blocked",
            Topic::ApplyLoad => "apply_load",
            Topic::SavedTail => "saved_tail",
            Topic::Gtids => "gtids",
            Topic::Discarded => "discarded",
            Topic::BinlogReaders => "binlog_readers",
            Topic::BinlogServer => "binlog_server",
            Topic::Slots => "slots",
            Topic::LostSlots => "lost_slots",
        }
    }
}
