use proptest::prelude::*;

use super::*;

const MS: Duration = Duration::from_millis(1);

fn busy(cpu: u8, disk: u8) -> Pressure {
    Pressure { cpu, disk: Some(disk) }
}

/// A server with so much to do that takes so many microseconds for a record, looked at every 20 ms.
struct Server {
    applying: Applying,
    now: Instant,
    visible: u64,
    applied: u64,
}

impl Server {
    fn new() -> Server {
        Server { applying: Applying::default(), now: Instant::now(), visible: 0, applied: 0 }
    }

    fn look(&mut self) {
        self.applying.look(Some((self.visible, self.applied)), self.now);
    }

    /// On a machine that is as busy before and afterwards.
    fn catches_up(&mut self, records: u64, record_us: u64, pressure: Pressure) {
        self.applying.press(pressure);
        self.works(records, record_us);
        self.applying.press(pressure);
    }

    fn works(&mut self, records: u64, record_us: u64) {
        self.visible += records;
        let (from, since) = (self.applied, self.now);
        self.look();
        while self.applied < self.visible {
            self.now += MS * 20;
            let done = u64::try_from((self.now - since).as_micros()).unwrap() / record_us;
            self.applied = self.visible.min(from + done);
            self.look();
        }
    }

    fn micros(&self, pressure: Pressure) -> u64 {
        self.applying.pace(pressure).unwrap().record_ns / 1000
    }
}

#[test]
fn a_server_that_keeps_up_says_nothing() {
    let mut server = Server::new();
    (0..100).for_each(|_| server.catches_up(50, 1000, busy(0, 0)));
    assert_eq!(server.applying.pace(busy(0, 0)), None);
    server.catches_up(5000, 200, busy(0, 0));
    let micros = server.micros(busy(0, 0));
    assert!((190..=230).contains(&micros), "{micros}");
}

#[test]
fn a_busy_machine_is_slower_also_after_long_calm() {
    let mut server = Server::new();
    (0..4).for_each(|_| server.catches_up(2000, 1000, busy(90, 0)));
    assert!(server.applying.pace(busy(10, 0)).unwrap().new, "never seen calm");
    (0..200).for_each(|_| server.catches_up(2000, 200, busy(5, 0)));
    let (calm, pressed) = (server.micros(busy(5, 0)), server.micros(busy(90, 0)));
    assert!((180..=260).contains(&calm), "{calm}");
    assert!(pressed > calm * 3, "{pressed}");
    let between = server.applying.pace(busy(50, 0)).unwrap();
    assert!(between.new && (calm..pressed).contains(&(between.record_ns / 1000)), "{between:?}");
    assert!(!server.applying.pace(busy(90, 0)).unwrap().new);
    // The machine is a better one now.
    (0..10).for_each(|_| server.catches_up(20_000, 20, busy(5, 0)));
    assert!(server.micros(busy(5, 0)) < 40);
}

/// Catching up makes a machine busy by itself: that must not make a busy one look fast.
#[test]
fn waits_never_make_it_faster() {
    let mut server = Server::new();
    for _ in 0..8 {
        server.catches_up(2000, 1000, busy(0, 0));
        server.catches_up(20_000, 100, busy(80, 60));
    }
    assert!(server.micros(busy(100, 100)) >= server.micros(busy(0, 0)));
}

/// Neither one record that takes for ever, nor a server that is away while others come, is a pace, also where nothing
/// else was ever seen.
#[test]
fn a_stand_shows_and_is_not_learned() {
    for (come, first) in [(1, 1), (300, 200)] {
        let mut server = Server::new();
        server.visible = 1;
        server.look();
        server.now += Duration::from_secs(60);
        server.visible = come;
        server.look();
        assert_eq!(server.applying.busy(server.now), Duration::from_secs(60));
        server.applied = first;
        server.look();
        assert_eq!(server.applying.busy(server.now), Duration::ZERO);
        server.now += MS * 20;
        server.applied = come;
        server.look();
        server.applying.press(busy(0, 0));
        assert_eq!(server.applying.pace(busy(0, 0)), None, "{come} records");
        server.applying.look(None, server.now);
        assert!(server.applying.burst.is_none());
    }
}

#[test]
fn a_server_that_takes_seconds_for_each_step_is_slow_until_it_speeds_up() {
    let mut server = Server::new();
    server.catches_up(5000, 200, busy(0, 0));
    let usual = server.micros(busy(0, 0));
    server.visible += 1000;
    server.look();
    let mut step = |millis| {
        (server.now, server.applied) = (server.now + MS * millis, server.applied + 2);
        server.look();
        server.micros(busy(0, 0))
    };
    assert_eq!([60_000, 4000, 4000].map(&mut step), [usual; 3]);
    assert_eq!([4000, 600, 600].map(&mut step), [2_000_000, 2_000_000, usual]);
}

/// A backup begins right after the machine was found calm, and ends before it is again.
#[test]
fn a_busy_time_does_not_pass_for_a_calm_one() {
    let mut server = Server::new();
    (0..8).for_each(|_| server.catches_up(5000, 200, busy(5, 0)));
    server.works(8000, 1000);
    server.applying.press(busy(60, 0));
    let calm = server.micros(busy(5, 0));
    assert!(calm < 300, "{calm}");
    server.works(8000, 1000);
    server.applying.press(busy(5, 0));
    assert_eq!(server.micros(busy(5, 0)), calm);
}

/// One record was under way at the last look, and this one comes late.
#[test]
fn the_pace_of_the_source_is_not_the_servers() {
    let mut server = Server::new();
    server.visible = 1;
    server.look();
    server.now += MS * 150;
    (server.visible, server.applied) = (301, 300);
    server.look();
    server.applying.press(busy(0, 0));
    assert_eq!(server.applying.pace(busy(0, 0)), None);
}

proptest! {
    /// Whatever is reported: a number within what was seen, and bounded memory.
    #[test]
    fn no_series_runs_away(
        start in any::<u64>(),
        looks in proptest::collection::vec(
            (0u64..900, 0u64..900, 0u32..1500, 0u8..=100, proptest::option::of(0u8..=100)), 1..400
        )
    ) {
        let (mut applying, mut now) = (Applying::default(), Instant::now());
        let (mut visible, mut applied) = (start, start);
        for (more, done, later, cpu, disk) in looks {
            now += MS * later;
            visible = visible.saturating_add(more);
            // Now and then it was set anew.
            applied = if later < 20 { applied / 2 } else { visible.min(applied.saturating_add(done)) };
            let pressure = Pressure { cpu, disk };
            applying.look(Some((visible, applied)), now);
            applying.press(pressure);
            let Some(fit) = applying.fit else { continue };
            let seconds = fit.seconds(pressure);
            prop_assert!(seconds.is_finite() && seconds > 0.0, "{fit:?}");
            prop_assert!(seconds <= fit.slowest.exp() && seconds >= fit.fastest.exp());
            prop_assert!(applying.pace(pressure).unwrap().record_ns >= 1);
            prop_assert!(applying.samples.values().map(VecDeque::len).sum::<usize>() <= 25 * REMEMBERED);
        }
    }
}
