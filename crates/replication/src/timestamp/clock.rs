//! The time that a shipper stamps with [pure]: its own wall clock while a majority of the timestamp servers confirms it,
//! and otherwise theirs. Between readings it advances by the monotonic clock. Only the order between clusters depends on it (I10, I27).

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;
pub(super) use plimsoll_node::cut::CLOCK_COUNTERS;
use tokio::time::Instant;

/// Clocks that differ by at most this many microseconds agree.
const TOLERANCE: i64 = 250_000;
/// A clock is reported as wrong from this difference on, and until it agrees again.
const WRONG: i64 = 1_000_000;
/// Older readings are ignored.
const READING_LIFETIME: Duration = Duration::from_secs(10);

/// What a wall clock showed at some moment between two instants.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub micros: i64,
    pub asked: Instant,
    pub answered: Instant,
}

impl Reading {
    /// The least and the most that it shows at `now`.
    fn at(self, now: Instant) -> (i64, i64) {
        let since = |then| self.micros.saturating_add(micros(now.saturating_duration_since(then)));
        (since(self.answered), since(self.asked))
    }

    /// How far it is ahead of `time` at least. Negative if it is behind.
    fn ahead_of(self, time: i64, now: Instant) -> i64 {
        let (least, most) = self.at(now);
        time.clamp(least, most).saturating_sub(time)
    }
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

#[derive(Debug, Default)]
pub(super) struct Clock {
    /// `None` until a majority has agreed on a time.
    set: Option<(i64, Instant)>,
    /// The members whose wall clocks differ from this one.
    pub wrong: BTreeSet<MemberName>,
    /// `max_clock_skew`: a clock that differs by more is wrong.
    pub max_skew: Option<Duration>,
}

impl Clock {
    /// The time as a counter.
    pub fn at(&self, now: Instant) -> Option<u64> {
        let (time, since) = self.set?;
        let time = time.saturating_add(micros(now.saturating_duration_since(since)));
        u64::try_from(time).ok().filter(|time| CLOCK_COUNTERS.contains(time))
    }

    /// `own` is this host's wall clock at `now`. `servers` has each timestamp server's latest reading, if it has answered.
    pub fn update(
        &mut self,
        (me, own): (&MemberName, i64),
        servers: &[(MemberName, Option<Reading>)],
        now: Instant,
    ) {
        let own_reading = (me, Reading { micros: own, asked: now, answered: now });
        let mut readings: Vec<(&MemberName, Reading)> =
            servers.iter().filter_map(|(member, reading)| Some((member, (*reading)?))).collect();
        readings.retain(|(_, reading)| now < reading.answered + READING_LIFETIME);
        // A single server must not decide alone.
        let votes_too = servers.len() == 1;
        readings.extend(votes_too.then_some(own_reading));
        let majority = (servers.len() + usize::from(votes_too)) / 2 + 1;
        let voters: Vec<Reading> = readings.iter().map(|(_, reading)| *reading).collect();
        if let Some(time) = agreed(own, &voters, majority, now) {
            self.set = Some((time, now));
        }
        let time = self.at(now).map_or(own, u64::cast_signed);
        readings.push(own_reading);
        readings.retain(|(member, reading)| {
            let limit = if self.wrong.contains(*member) { TOLERANCE } else { WRONG };
            let limit = self.max_skew.map_or(limit, micros).min(limit);
            reading.ahead_of(time, now).saturating_abs() > limit
        });
        self.wrong = readings.into_iter().map(|(member, _)| member.clone()).collect();
        if self.set.is_none() && !self.wrong.is_empty() {
            // Either side may be the wrong one.
            self.wrong.insert(me.clone());
        }
    }
}

/// `None` if the readings neither confirm nor refute `own`.
fn agreed(own: i64, voters: &[Reading], majority: usize, now: Instant) -> Option<i64> {
    let offsets = || voters.iter().map(|reading| reading.ahead_of(own, now));
    let ahead = offsets().filter(|offset| *offset > TOLERANCE).count();
    let behind = offsets().filter(|offset| *offset < -TOLERANCE).count();
    if ahead.max(behind) < majority {
        return (voters.len() - behind >= majority).then_some(own);
    }
    // The latest time that a majority has reached.
    let mut times: Vec<i64> = voters.iter().map(|reading| reading.at(now).0).collect();
    times.sort_unstable();
    Some(times[times.len() - majority])
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000_000_000;
    const YEAR: i64 = 365 * 86_400_000_000;

    fn name(index: usize) -> MemberName {
        MemberName::new(format!("s{index}")).unwrap()
    }

    /// Updates the clock of s0, and returns its offset. All offsets are from the true time.
    fn update(clock: &mut Clock, own: i64, servers: &[Option<i64>], now: Instant) -> Option<i64> {
        let reading = |offset| Reading { micros: NOW + offset, asked: now, answered: now };
        let first = usize::from(servers.len() == 1);
        let servers = (first..).map(name).zip(servers.iter().map(|offset| offset.map(reading)));
        clock.update((&name(0), NOW + own), &Vec::from_iter(servers), now);
        clock.at(now).map(|time| time.cast_signed() - NOW)
    }

    #[test]
    fn one_wrong_clock_of_three_is_named_and_moves_nothing() {
        for wrong in 0..3 {
            for offset in [YEAR, -YEAR, 2 * WRONG, -NOW, i64::MAX - NOW] {
                let (mut clock, mut offsets) = (Clock::default(), [0; 3]);
                offsets[wrong] = offset;
                let time = update(&mut clock, offsets[0], &offsets.map(Some), Instant::now());
                assert_eq!((time, clock.wrong), (Some(0), [name(wrong)].into()), "{offsets:?}");
            }
        }
    }

    #[test]
    fn the_own_clock_is_followed_while_it_agrees() {
        let (mut clock, now) = (Clock::default(), Instant::now());
        for (own, time) in [(TOLERANCE, TOLERANCE), (-TOLERANCE, -TOLERANCE), (TOLERANCE + 1, 0)] {
            assert_eq!(update(&mut clock, own, &[Some(own), Some(0), Some(0)], now), Some(time));
            assert!(clock.wrong.is_empty());
        }
    }

    #[test]
    fn two_clocks_that_disagree_leave_the_time_to_the_monotonic_clock() {
        for (own, other) in [(YEAR, 0), (0, -YEAR)] {
            for servers in [&[Some(own), Some(other), None][..], &[Some(other)]] {
                let (mut clock, now) = (Clock::default(), Instant::now());
                assert_eq!(update(&mut clock, own, servers, now), None);
                assert_eq!(clock.wrong, [name(0), name(1)].into());
                update(&mut clock, 0, &[Some(0); 3], now);
                let later = now + Duration::from_micros(7);
                assert_eq!(update(&mut clock, own, servers, later), Some(7), "{own} {servers:?}");
            }
        }
        assert_eq!(update(&mut Clock::default(), 0, &[Some(YEAR)], Instant::now()), Some(0));
    }

    #[test]
    fn a_slow_answer_is_no_wrong_clock() {
        let (mut clock, asked) = (Clock::default(), Instant::now());
        let answered = asked + Duration::from_secs(3);
        let servers =
            [1, 2, 3].map(|one| (name(one), Some(Reading { micros: NOW, asked, answered })));
        clock.update((&name(0), NOW + 3_000_000), &servers, answered);
        assert_eq!(clock.at(answered), Some(NOW.cast_unsigned() + 3_000_000));
        assert!(clock.wrong.is_empty());
    }

    #[test]
    fn a_wrong_clock_is_named_until_it_agrees() {
        let (mut clock, now) = (Clock::default(), Instant::now());
        for (offset, named) in
            [(WRONG, false), (WRONG + 1, true), (WRONG, true), (TOLERANCE, false)]
        {
            update(&mut clock, 0, &[Some(0), Some(0), Some(offset)], now);
            assert_eq!(clock.wrong.contains(&name(2)), named, "{offset}");
        }
    }
}
