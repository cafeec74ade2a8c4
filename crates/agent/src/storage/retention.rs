//! Decides which log segments may be deleted. Pure.
//!
//! The limits in `Keep` are upper bounds: a segment is deleted when one is exceeded and no holder needs the segment.
//! Disk space takes priority over holders. With less than `keep_free` left, unneeded segments are deleted early. Then
//! consumers are given up, then the archive, then lagging members and replicas, each only as far as necessary.
//! Consumers and other members do not hold records that the archive has.
//!
//! A member with a binlog port and no archive deletes that binlog's files whole, unless the disk is short of space.
//! Never deleted: records that are not visible, those that this server's applier needs, prepared XA transactions, and
//! the source's resume position.

use std::time::Duration;

use plimsoll_node::config::{AgentConfig, Keep};
use schemars::JsonSchema;
use serde::Serialize;
use wal::Lsn;

/// A sealed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sealed {
    pub last: Lsn,
    pub bytes: u64,
    /// The time since it was sealed.
    pub age: Duration,
    /// If binlog files are deleted whole: the first record of the file that continues in the next segment, or of an
    /// older file in use.
    pub open_file: Option<Lsn>,
}

/// Why records are kept.
// In the order in which they are given up; from `Visible` on, never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RetentionReason")]
pub enum Kind {
    /// A consumer has not acknowledged them.
    Consumer,
    /// They are not archived yet.
    Archive,
    /// Another member's log or server lacks them.
    Member,
    /// They are not known to be committed.
    Visible,
    /// This member's server has not applied them.
    Applier,
    /// They hold a prepared XA transaction.
    Prepared,
    /// They hold the source's last transaction, where capture resumes.
    Resume,
}

/// Something that still needs old records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "RetentionHold")]
pub struct Holder {
    pub kind: Kind,
    /// The member's or consumer's name.
    pub name: String,
    /// The first record that it needs; `null` means all.
    pub lsn: Option<Lsn>,
}

/// The input of a decision.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The log's first record; `None` in an empty log.
    pub first: Option<Lsn>,
    /// Oldest first, without the newest segment of the log.
    pub sealed: Vec<Sealed>,
    /// The size of the newest segment.
    pub newest_bytes: u64,
    pub limits: Keep,
    pub holders: Vec<Holder>,
    /// Free bytes on the log's disk; `None` if unknown.
    pub free: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decision {
    /// How many of the oldest sealed segments to delete.
    pub remove: usize,
    /// The holders that prevent deleting more.
    pub held_by: Vec<Holder>,
    /// The bytes that they keep, and the age of the oldest of those.
    pub held_bytes: u64,
    pub held_age: Duration,
    /// The holders that lose records they need.
    pub given_up: Vec<Holder>,
    /// The disk is too full, and nothing more may be deleted.
    pub too_full: bool,
}

/// How many of the oldest segments none of `holders` needs.
fn unneeded<'a>(sealed: &[Sealed], holders: impl Iterator<Item = &'a Holder>) -> usize {
    let first = holders.map(|holder| holder.lsn).min();
    sealed.iter().take_while(|segment| first.is_none_or(|first| Some(segment.last) < first)).count()
}

/// How many of the oldest segments exceed the age or size limit.
fn over(facts: &Facts) -> usize {
    let Keep { age, bytes, .. } = facts.limits;
    let mut left = facts.newest_bytes + facts.sealed.iter().map(|one| one.bytes).sum::<u64>();
    let mut count = 0;
    for segment in &facts.sealed {
        let old = age.is_some_and(|age| segment.age > age);
        let large = bytes.is_some_and(|bytes| left > bytes);
        if !old && !large {
            break;
        }
        left -= segment.bytes;
        count += 1;
    }
    count
}

/// With an archive, a binlog port reads the start of a file from there.
pub(crate) fn deletes_whole_files(config: &AgentConfig) -> bool {
    config.binlog.is_some() && config.archive.is_none()
}

/// How many of the `count` oldest segments can be deleted while every later binlog file keeps its start.
fn whole_files(sealed: &[Sealed], count: usize) -> usize {
    match sealed[..count].last().and_then(|last| last.open_file) {
        Some(start) => sealed.partition_point(|segment| segment.last < start),
        None => count,
    }
}

/// How many of the oldest segments must be deleted to free enough space.
fn for_room(facts: &Facts) -> usize {
    let lacking = facts.limits.free.zip(facts.free);
    let lacking = lacking.map_or(0, |(wanted, free)| wanted.saturating_sub(free));
    let mut made = 0;
    let enough = |segment: &&Sealed| {
        let more = made < lacking;
        made += segment.bytes;
        more
    };
    facts.sealed.iter().take_while(enough).count()
}

/// For an archive that has the log through `through`. Others read deleted records from the archive.
pub fn with_archive(mut holders: Vec<Holder>, through: Option<Lsn>) -> Vec<Holder> {
    let next = through.map(Lsn::next);
    for holder in &mut holders {
        if matches!(holder.kind, Kind::Consumer | Kind::Member) {
            holder.lsn = holder.lsn.max(next);
        }
    }
    holders.push(Holder { kind: Kind::Archive, name: "archive".to_owned(), lsn: next });
    holders
}

/// Only the holders in `given_up` need any of the segments selected for deletion.
pub fn decide(facts: &Facts) -> Decision {
    // Keeping more does not help a holder whose records are already deleted.
    let lost = |holder: &Holder| holder.lsn.is_some_and(|lsn| Some(lsn) < facts.first);
    let holders: Vec<&Holder> =
        facts.holders.iter().filter(|one| one.kind >= Kind::Visible || !lost(one)).collect();
    let free_of = |least: Kind| {
        unneeded(&facts.sealed, holders.iter().copied().filter(|holder| holder.kind >= least))
    };
    let (over, room) = (over(facts), for_room(facts));
    let free = free_of(Kind::Consumer);
    let mut remove = whole_files(&facts.sealed, over.min(free)).max(room.min(free));
    for least in [Kind::Archive, Kind::Member, Kind::Visible] {
        if remove < room {
            remove = room.min(free_of(least)).max(remove);
        }
    }
    let needs = |holder: &Holder, last: Lsn| holder.lsn.is_none_or(|lsn| lsn <= last);
    let wished = whole_files(&facts.sealed, over).max(room);
    let needing = |count: usize| {
        let last = count.checked_sub(1).and_then(|index| facts.sealed.get(index));
        let Some(last) = last else { return Vec::new() };
        let needing = holders.iter().copied().filter(|holder| needs(holder, last.last));
        needing.cloned().collect()
    };
    let held = facts.sealed.get(remove..wished).unwrap_or_default();
    let given_up: Vec<Holder> = needing(remove);
    let mut held_by = if held.is_empty() { Vec::new() } else { needing(wished) };
    held_by.retain(|holder| !given_up.contains(holder));
    held_by.sort_by_key(|holder| holder.lsn);
    Decision {
        remove,
        held_by,
        held_bytes: held.iter().map(|segment| segment.bytes).sum(),
        held_age: held.first().map_or(Duration::ZERO, |segment| segment.age),
        given_up,
        too_full: facts.limits.free.zip(facts.free).is_some_and(|(wanted, free)| free < wanted)
            && remove < room,
    }
}

/// Fewer segments than this fit on a disk that is about to be full.
const LAST_SEGMENTS: u64 = 4;

/// Keeping a binlog file whole must not fill a disk for which the limits are small enough.
pub(crate) fn cut_files_if_short(facts: &mut Facts, segment_bytes: u64) {
    if facts.free.is_some_and(|free| free < 2 * LAST_SEGMENTS * segment_bytes) {
        facts.sealed.iter_mut().for_each(|segment| segment.open_file = None);
    }
}

/// Whether to warn, given `decision`: only a few more segments fit, or the log has taken 80 % of the space
/// available to it and no limit is going to stop it.
pub(crate) fn is_filling(facts: &Facts, decision: &Decision, segment_bytes: u64) -> bool {
    let Some(free) = facts.free else { return false };
    let bytes = |segments: &[Sealed]| segments.iter().map(|one| one.bytes).sum::<u64>();
    let (removed, kept) = facts.sealed.split_at(decision.remove);
    let (free, used) = (free.saturating_add(bytes(removed)), bytes(kept) + facts.newest_bytes);
    let margin = LAST_SEGMENTS * segment_bytes;
    if let Some(wanted) = facts.limits.free {
        return free < margin.min(wanted);
    }
    let fits = facts.limits.bytes.is_some_and(|limit| limit.saturating_sub(used) + margin <= free);
    let bounded = fits && decision.held_by.is_empty();
    free < margin || (free < used / 4 && !bounded)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lsn(number: u64) -> Lsn {
        Lsn::new(number).unwrap()
    }

    /// Ten segments of ten records and 100 bytes; the oldest was sealed ten hours ago.
    fn ten() -> Vec<Sealed> {
        let hours = |count: u64| Duration::from_secs(3600 * count);
        let one = |index: u64| Sealed {
            last: lsn(index * 10),
            bytes: 100,
            age: hours(11 - index),
            open_file: None,
        };
        (1..=10).map(one).collect()
    }

    fn holder(kind: Kind, first: u64) -> Holder {
        Holder { kind, name: format!("{kind:?}"), lsn: Lsn::new(first) }
    }

    fn facts(limits: Keep, holders: &[(Kind, u64)], free: u64) -> Facts {
        let holders = holders.iter().map(|&(kind, first)| holder(kind, first)).collect();
        let (first, free) = (Some(lsn(1)), Some(free));
        Facts { first, sealed: ten(), newest_bytes: 100, limits, holders, free }
    }

    fn names(holders: &[Holder]) -> Vec<Kind> {
        holders.iter().map(|holder| holder.kind).collect()
    }

    /// Limits, holders, free bytes; then segments deleted, blocking holders, holders given up, and whether the disk
    /// is too full.
    type Case = (Keep, &'static [(Kind, u64)], u64, usize, &'static [Kind], &'static [Kind], bool);

    #[test]
    fn limits_holders_and_free_space_decide_what_is_deleted() {
        use Kind::{Applier, Archive, Consumer, Member, Visible};
        let none = Keep::default();
        let age = Keep { age: Some(Duration::from_secs(3600 * 6)), ..none };
        let bytes = Keep { bytes: Some(500), ..none };
        let both = Keep { age: age.age, bytes: Some(300), ..none };
        let free = Keep { free: Some(1000), ..none };
        let cases: &[Case] = &[
            (none, &[], 0, 0, &[], &[], false),
            (none, &[(Visible, 101)], 0, 0, &[], &[], false),
            (age, &[(Visible, 101)], 0, 4, &[], &[], false),
            (bytes, &[(Visible, 101)], 0, 6, &[], &[], false),
            (both, &[(Visible, 101)], 0, 8, &[], &[], false),
            // A record in the third segment is needed: two are deleted.
            (bytes, &[(Member, 25), (Visible, 101)], 0, 2, &[Member], &[], false),
            (bytes, &[(Member, 21), (Consumer, 25)], 0, 2, &[Member, Consumer], &[], false),
            // The first record of the fourth is needed: three are deleted.
            (bytes, &[(Member, 31), (Visible, 101)], 0, 3, &[Member], &[], false),
            // A holder with an unknown position may need everything.
            (bytes, &[(Member, 0), (Visible, 101)], 0, 0, &[Member], &[], false),
            (bytes, &[(Applier, 11)], 0, 1, &[Applier], &[], false),
            // Enough space; then a nearly full disk, where unneeded segments free enough.
            (free, &[(Member, 91)], 1000, 0, &[], &[], false),
            (free, &[(Member, 91)], 750, 3, &[], &[], false),
            // Consumers first, and members only if that is not enough; as little as possible.
            (free, &[(Consumer, 11), (Member, 91)], 750, 3, &[], &[Consumer], false),
            (free, &[(Consumer, 11), (Member, 21)], 750, 3, &[], &[Consumer, Member], false),
            (free, &[(Consumer, 51), (Member, 21)], 750, 3, &[], &[Member], false),
            // Unarchived records are kept, but are given up before a member is.
            (bytes, &[(Archive, 31), (Visible, 101)], 0, 3, &[Archive], &[], false),
            (
                free,
                &[(Consumer, 11), (Archive, 21), (Member, 91)],
                750,
                3,
                &[],
                &[Consumer, Archive],
                false,
            ),
            (free, &[(Archive, 41), (Member, 11)], 750, 3, &[], &[Member], false),
            // The local applier and uncommitted records are never given up.
            (free, &[(Applier, 21), (Member, 11)], 750, 2, &[Applier], &[Member], true),
            (free, &[(Visible, 1)], 0, 0, &[Visible], &[], true),
        ];
        for (limits, holders, room, remove, held_by, given_up, too_full) in cases {
            let decision = decide(&facts(*limits, holders, *room));
            let what = format!("{limits:?} {holders:?} {room}");
            assert_eq!(decision.remove, *remove, "{what}");
            assert_eq!(names(&decision.held_by), *held_by, "{what}");
            assert_eq!(names(&decision.given_up), *given_up, "{what}");
            assert_eq!(decision.too_full, *too_full, "{what}");
        }
    }

    #[test]
    fn binlog_files_are_deleted_whole_unless_the_disk_is_full() {
        let limits = Keep { bytes: Some(500), free: Some(1000), ..Keep::default() };
        // The limit alone would delete six segments.
        for (starts, needed, room, remove, is_held) in [
            (&[1][..], 101, 1000, 0, false),
            (&[1, 35, 75], 101, 1000, 3, false),
            (&[1, 61], 101, 1000, 6, false),
            (&[1, 15, 45], 33, 1000, 1, true),
            (&[1], 101, 750, 3, false),
        ] {
            let mut facts = facts(limits, &[(Kind::Consumer, needed)], room);
            for segment in &mut facts.sealed {
                let mut starts = starts.iter().copied().map(lsn);
                segment.open_file = starts.rfind(|start| *start <= segment.last.next());
            }
            let decision = decide(&facts);
            assert_eq!(
                (decision.remove, !decision.held_by.is_empty()),
                (remove, is_held),
                "{starts:?}"
            );
        }
    }

    #[test]
    fn a_holder_that_was_given_up_keeps_nothing() {
        let limits = Keep { bytes: Some(500), ..Keep::default() };
        let mut facts = facts(limits, &[(Kind::Member, 1), (Kind::Consumer, 41)], 0);
        facts.sealed.drain(..3);
        facts.first = Some(lsn(31));
        let decision = decide(&facts);
        assert_eq!((decision.remove, names(&decision.held_by)), (1, vec![Kind::Consumer]));
        facts.holders[0].lsn = None;
        assert_eq!(
            decide(&facts).remove,
            0,
            "of whom nothing is known, who may need all that is left"
        );
        facts.holders[0] = holder(Kind::Applier, 1);
        assert_eq!(decide(&facts).remove, 0, "its own applier has a say in every case");
    }

    #[test]
    fn others_need_nothing_that_the_archive_has() {
        let holders =
            [(Kind::Member, 5), (Kind::Consumer, 0), (Kind::Applier, 25), (Kind::Member, 80)];
        let holders: Vec<Holder> = holders.map(|(kind, first)| holder(kind, first)).into();
        let first = |through| -> Vec<u64> {
            let held = with_archive(holders.clone(), through);
            held.iter().map(|holder| holder.lsn.map_or(0, Lsn::get)).collect()
        };
        assert_eq!(first(Some(lsn(30))), [31, 31, 25, 80, 31]);
        assert_eq!(first(None), [5, 0, 25, 80, 0], "all of it waits for the archive");
    }

    #[test]
    fn what_is_held_is_counted() {
        let limits = Keep { bytes: Some(500), ..Keep::default() };
        let decision = decide(&facts(limits, &[(Kind::Member, 25)], 0));
        assert_eq!((decision.remove, decision.held_bytes), (2, 400));
        assert_eq!(decision.held_age, Duration::from_secs(3600 * 8));
    }

    #[test]
    fn a_filling_disk_is_reported_unless_a_limit_stops_the_log_in_time() {
        let none = Keep::default();
        let bytes = |limit| Keep { bytes: Some(limit), ..none };
        // The log has 1100 bytes.
        for (limits, needed, free, filling) in [
            (none, 101, 300, false),
            (none, 101, 250, true),
            (bytes(1200), 101, 250, false),
            (bytes(5000), 101, 250, true),
            (bytes(500), 1, 250, true),
            (bytes(500), 101, 0, false),
            (bytes(1100), 101, 30, true),
            (Keep { free: Some(100), ..none }, 101, 90, false),
        ] {
            let facts = facts(limits, &[(Kind::Member, needed)], free);
            assert_eq!(is_filling(&facts, &decide(&facts), 10), filling, "{limits:?} {free}");
        }
    }

    fn kind() -> impl Strategy<Value = Kind> {
        prop::sample::select(vec![
            Kind::Consumer,
            Kind::Archive,
            Kind::Member,
            Kind::Visible,
            Kind::Applier,
            Kind::Prepared,
            Kind::Resume,
        ])
    }

    proptest! {
        /// Records of a holder that is never given up are kept, no holder is given up while there is space, and every
        /// holder that loses records is reported.
        #[test]
        fn nobody_loses_what_may_not_go(
            age in prop::option::of(0u64..12), bytes in prop::option::of(0u64..1200),
            free in prop::option::of(0u64..1200), room in 0u64..1200,
            holders in prop::collection::vec((kind(), 0u64..120), 0..6),
        ) {
            let age = age.map(|hours| Duration::from_secs(3600 * hours));
            let facts = facts(Keep { age, bytes, free }, &holders, room);
            let decision = decide(&facts);
            let gone = decision.remove.checked_sub(1).map(|index| facts.sealed[index].last);
            for holder in &facts.holders {
                let loses = gone.is_some_and(|gone| holder.lsn.is_none_or(|lsn| lsn <= gone));
                prop_assert_eq!(loses, decision.given_up.contains(holder));
                prop_assert!(!loses || holder.kind < Kind::Visible);
                prop_assert!(!loses || free.is_some_and(|free| room < free));
                // A member is given up only if giving up all consumers was not enough.
                let member = loses && holder.kind == Kind::Member;
                let others = facts.holders.iter().filter(|one| one.kind > Kind::Consumer);
                prop_assert!(!member || unneeded(&facts.sealed, others) < decision.remove);
            }
        }
    }
}
