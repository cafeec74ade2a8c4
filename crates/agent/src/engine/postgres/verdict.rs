//! Compares a server's position in the WAL with the log's history. Pure.

use plimsoll_postgres::timeline::Timeline;
use plimsoll_postgres::{Error, Kind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It has nothing that the log lacks.
    Follows,
    /// It wrote the log's newest timeline. Only a successor's fork decides how much of that counts.
    Latest,
    /// It wrote a timeline that the log lacks. As the source it can go on; otherwise it must be rewound.
    Unlogged,
    /// It has WAL beyond a fork.
    Diverged,
    /// The cluster has other WAL under the number of its timeline. `pg_rewind` would take the two for the same.
    SameNumber,
}

/// The server of `member` has replayed or written `timeline` up to `lsn`, and has itself written `first_own` and later
/// timelines.
pub(super) fn judge(
    (timeline, lsn): (u32, u64),
    first_own: Option<u32>,
    member: &str,
    log: &Timeline,
) -> Verdict {
    let first_own = first_own.filter(|first| *first <= timeline);
    if first_own.is_some_and(|first| {
        log.writers.range(first..=timeline).any(|(_, writer)| writer != member)
    }) {
        return Verdict::SameNumber;
    }
    match (log.fork(timeline), first_own) {
        (Some((fork, _)), _) if lsn > fork => Verdict::Diverged,
        (Some(_), _) => Verdict::Follows,
        (None, Some(_)) if timeline == log.number => Verdict::Latest,
        (None, Some(_)) => Verdict::Unlogged,
        // A new copy of the source can be ahead of this member's log.
        (None, None) if timeline >= log.number => Verdict::Follows,
        (None, None) => Verdict::Diverged,
    }
}

/// Where the history `own` of that server leaves the log's. `None` if it does not, or they have nothing in common.
pub(super) fn divergence(
    own: &Timeline,
    first_own: u32,
    member: &str,
    log: &Timeline,
) -> Option<u64> {
    let is_shared = |number: &u32| {
        log.contains(*number)
            && (*number < first_own
                || log.writers.get(number).is_none_or(|writer| writer == member))
    };
    let last = own.numbers().take_while(is_shared).last()?;
    own.fork(last).into_iter().chain(log.fork(last)).map(|(fork, _)| fork).min()
}

/// The server does not replicate until it is rebuilt.
pub(super) fn needs_rebuild(why: &str) -> Error {
    Error::new(Kind::NeedsRebuild, format!("{why}: run `plimsoll member rebuild` for this member"))
}

/// For [`Verdict::SameNumber`].
pub(super) fn same_number() -> Error {
    needs_rebuild(
        "this server has written other WAL than the cluster has under the same timeline number, which pg_rewind cannot repair",
    )
}

#[cfg(test)]
mod tests {
    use plimsoll_postgres::timeline::{Ancestor, System};

    use super::Verdict::*;
    use super::*;

    #[test]
    fn a_server_is_judged_by_its_timeline_and_by_who_wrote_it() {
        // s1 wrote timeline 1 up to 500, and s2 writes timeline 2.
        let log = Timeline {
            system: System {
                system_id: "7".to_owned(),
                major: 18,
                segment_bytes: 1 << 24,
                page_bytes: 8192,
            },
            number: 2,
            ancestors: vec![Ancestor { timeline: 1, end: 500, ..Ancestor::default() }],
            writers: [(1, "s1".to_owned()), (2, "s2".to_owned())].into(),
        };
        for (member, place, first_own, verdict) in [
            ("s1", (1, 500), Some(1), Follows),
            ("s1", (1, 508), Some(1), Diverged),
            ("s1", (2, 500), Some(1), SameNumber),
            ("s2", (2, 900), Some(2), Latest),
            ("s2", (3, 900), Some(2), Unlogged),
            ("s3", (1, 500), Some(2), Follows),
            ("s3", (2, 500), Some(2), SameNumber),
            ("s3", (3, 600), Some(2), SameNumber),
            ("s3", (3, 600), Some(3), Unlogged),
            ("s3", (1, 508), None, Diverged),
            ("s3", (2, 900), None, Follows),
            ("s3", (3, 900), None, Follows),
        ] {
            assert_eq!(judge(place, first_own, member, &log), verdict, "{member} at {place:?}");
        }

        let promoted = |timeline, end| {
            let mut own = Timeline { number: timeline + 1, ..log.up_to(timeline) };
            own.ancestors.push(Ancestor { timeline, end, ..Ancestor::default() });
            own
        };
        for (member, own, first_own, fork) in [
            ("s1", log.up_to(1), 1, Some(500)),
            ("s1", promoted(1, 700), 1, Some(500)),
            ("s2", log.clone(), 2, None),
            ("s3", promoted(1, 400), 2, Some(400)),
            ("s3", promoted(2, 900), 3, Some(900)),
        ] {
            assert_eq!(divergence(&own, first_own, member, &log), fork, "{member} on {own:?}");
        }
    }
}
