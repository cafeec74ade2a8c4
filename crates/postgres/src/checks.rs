//! Whether a server can be a member, and what lets its COMMITs return without the quorum. Pure.

use plimsoll_node::explain::{Code, Coded};

use super::NAME;
use super::directory::control::{Control, LIMITS};
use super::error::{Error, Kind};
use super::facts::{Facts, State};
use crate::login::OLDEST;
use crate::slots::{AWAITED_SLOTS, awaited_by_user};

/// The settings that end a standby's recovery.
pub const RECOVERY_TARGETS: [&str; 5] = [
    "recovery_target",
    "recovery_target_lsn",
    "recovery_target_name",
    "recovery_target_time",
    "recovery_target_xid",
];

/// The settings that the agent writes with ALTER SYSTEM.
pub const MANAGED: [&str; 6] = [
    "synchronous_standby_names",
    "primary_conninfo",
    "primary_slot_name",
    "restore_command",
    "wal_receiver_create_temp_slot",
    "wal_retrieve_retry_interval",
];

const LOCAL_COMMIT: &str = "synchronous_commit is off or local";

/// A standby cannot drop the slots that it has synchronized, and they would keep its WAL for ever.
const STOP_SYNCING: &str =
    "set it to off, and remove a standby's copies of the slots with `plimsoll member rebuild`";

/// A setting that should be changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The setting.
    pub topic: &'static str,
    /// The server cannot be the source.
    pub refuses: bool,
    pub text: String,
    pub fix: String,
}

impl Problem {
    /// The problem and its fix.
    pub fn sentence(&self) -> String {
        format!("{}: {}", self.text, self.fix)
    }
}

/// Whether the check fails, the setting, the effect and the fix.
type Check<'a> = (bool, &'static str, &'a str, &'a str);

/// Everything that rules the server out, then the warnings.
pub fn problems(facts: &Facts) -> Vec<Problem> {
    let is = |name: &str, value: &str| facts.get(name) == value;
    let slots = facts.other_slots as i64 + 2;
    let more_slots = format!("set it to at least {slots}, and restart");
    let (enable, remove) = ("set it to on, and restart", "remove it, and restart");
    #[rustfmt::skip]
    let mut refusals: Vec<Check> = vec![
        (facts.number("server_version_num") < OLDEST.into(), "server_version", "which is too old", "use PostgreSQL 15 or later"),
        (facts.alignment != 8, "server_version", "on a 32-bit platform", "use a 64-bit build"),
        (is("wal_level", "minimal"), "wal_level", "which allows no replication", "set it to replica, and restart"),
        (facts.number("max_wal_senders") < 3, "max_wal_senders", "too few for the agent and pg_basebackup", "set it to 10, and restart"),
        (facts.number("max_replication_slots") < slots, "max_replication_slots", "and the agent needs two slots", &more_slots),
        (is("hot_standby", "off"), "hot_standby", "so the agent cannot log in after a restart", enable),
        (is("allow_alter_system", "off"), "allow_alter_system", "so the agent cannot set up replication", "set it to on"),
        (!is("recovery_target_timeline", "latest"), "recovery_target_timeline", "so a standby would not follow a failover", remove),
    ];
    for name in MANAGED {
        let fixed =
            facts.settings.get(name).is_some_and(|setting| setting.source == "command line");
        refusals.push((
            fixed,
            name,
            "from the server's command line, which overrides ALTER SYSTEM",
            "remove it there, and restart",
        ));
    }
    for name in RECOVERY_TARGETS {
        refusals.push((
            !is(name, ""),
            name,
            "so a standby would stop before the end of the WAL",
            remove,
        ));
    }
    let rebuild = "without data checksums, so pg_rewind cannot rejoin this server after a crash, and it would have to be rebuilt";
    let unbounded = "so pg_wal grows without limit while the agent is away in observe mode";
    let (waits, syncs) = (
        "so a standby with one of those slots stays a native standby, which Plimsoll does not promote",
        "so this standby stays a native standby, which Plimsoll does not promote",
    );
    #[rustfmt::skip]
    let warnings: [Check; 6] = [
        (!awaited_by_user(facts.get(AWAITED_SLOTS)).is_empty(), AWAITED_SLOTS, waits, "remove the members' slots from it, and set failover_slots = true for the agents"),
        (is("sync_replication_slots", "on"), "sync_replication_slots", syncs, STOP_SYNCING),
        (is("wal_log_hints", "off") && is("data_checksums", "off"), "wal_log_hints", rebuild, enable),
        (is("full_page_writes", "off"), "full_page_writes", "so pg_rewind and pg_basebackup may refuse this server", "set it to on"),
        (is("fsync", "off"), "fsync", "so a power loss corrupts this server", "set it to on"),
        (is("max_slot_wal_keep_size", "-1"), "max_slot_wal_keep_size", unbounded, "set it to what the disk can spare"),
    ];
    let problem = |(wrong, topic, effect, fix): Check, refuses| {
        let text = format!("{topic} is {:?}, {effect}", facts.get(topic));
        wrong.then(|| Problem { topic, refuses, text, fix: fix.to_owned() })
    };
    let refusals = refusals.into_iter().filter_map(|check| problem(check, true));
    refusals.chain(warnings.into_iter().filter_map(|check| problem(check, false))).collect()
}

/// Refuses a server that cannot be the source.
pub fn fit(facts: &Facts) -> Result<(), Error> {
    let refusals: Vec<String> =
        problems(facts).iter().filter(|one| one.refuses).map(Problem::sentence).collect();
    if refusals.is_empty() { Ok(()) } else { Err(Error::new(Kind::Unfit, refusals.join(". "))) }
}

/// Refuses a standby with a lower limit than its primary has. It has paused its replay, and would exit if promoted.
pub fn limits(facts: &Facts, control: &Control) -> Result<(), Error> {
    let lower = LIMITS.iter().zip(control.limits).filter_map(|((name, _), needed)| {
        let own = facts.number(name);
        (own < needed).then(|| format!("{name} is {own} here, and {needed} at the primary"))
    });
    let lower = lower.collect::<Vec<_>>().join("; ");
    let why = format!(
        "the standby has paused its replay, because {lower}: raise it here, and restart the standby"
    );
    if lower.is_empty() { Ok(()) } else { Err(Error::new(Kind::Unfit, why)) }
}

/// Refuses to take over a native standby that is set up for logical failover slots (PostgreSQL 17 and later).
pub fn free_of_failover_slots(standby: &Facts, source: &Facts) -> Result<(), Error> {
    let slot = standby.get("primary_slot_name");
    let mut awaited = source.get(AWAITED_SLOTS).split(',');
    let why = if !slot.is_empty()
        && awaited.any(|name| name.trim().trim_matches('"').eq_ignore_ascii_case(slot))
    {
        format!(
            "the source's logical replication waits for this standby's slot {slot}: remove it from \
             synchronized_standby_slots there"
        )
    } else if standby.get("sync_replication_slots") == "on" {
        format!("sync_replication_slots is on, which needs native replication: {STOP_SYNCING}")
    } else {
        return Ok(());
    };
    Err(Error::new(Kind::Unfit, why))
}

/// Why COMMITs at a source that should be protected can return without the quorum (I3).
pub fn unprotected(state: &State) -> Vec<Coded> {
    let names = format!(
        "synchronous_standby_names is {:?}, not {NAME:?}: run `plimsoll protect on`",
        state.standby_names
    );
    let impostor = format!(
        "another replication client has the application_name {NAME:?}, and releases COMMITs: rename it"
    );
    let default = format!("{LOCAL_COMMIT}: set it to on");
    let overrides =
        format!("{LOCAL_COMMIT} for {}: a failover can lose those commits", state.overrides);
    let reasons = [
        (!state.names_agent(), names),
        (state.impostors > 0, impostor),
        (state.commits_locally, default),
        (!state.overrides.is_empty(), overrides),
    ];
    reasons
        .into_iter()
        .filter(|(holds, _)| *holds)
        .map(|(_, text)| Coded::new(Code::POSTGRES_UNPROTECTED, text))
        .collect()
}

/// The alarm for a slot that holds back more than the server would keep anyway, or half of what it may.
pub fn retention(facts: &Facts, state: &State) -> Option<Coded> {
    let (retained, limit) =
        ((state.retained_bytes >> 20) as i64, facts.number("max_slot_wal_keep_size"));
    let usual = facts.number("max_wal_size");
    let (threshold, then) = match limit {
        ..0 => (usual, "nothing limits that, and a full disk stops the server".to_owned()),
        _ => (
            usual.min(limit / 2),
            format!("at {limit} MB it is lost, and the standbys need the WAL archive or a rebuild"),
        ),
    };
    let text = format!(
        "the replication slot holds back {retained} MB of WAL that the quorum lacks: {then}"
    );
    (retained > threshold).then(|| Coded::new(Code::WAL_RETAINED, text))
}
