//! One of two replicas is under load. Checks that the ranking's choice is writable as soon as that of other
//! strategies.

use plimsoll_replication::performance::Meter;
use plimsoll_replication::performance::pressure::Pressure;

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::*;

/// A server whose machine grows slower under load.
struct Server {
    meter: Meter,
    now: Instant,
    calm_us: u64,
    applied: u64,
}

impl Server {
    fn record_us(&self, cpu: u8) -> u64 {
        self.calm_us + self.calm_us * u64::from(cpu) / 20
    }

    /// Applies a backlog of `records`, and samples the progress as an agent does.
    fn catches_up(&mut self, records: u64, cpu: u8) {
        let (since, from, to) = (self.now, self.applied, self.applied + records);
        let pressure = Some(Pressure { cpu, disk: Some(0) });
        self.meter.press(pressure);
        while self.applied < to {
            self.meter.applies(Some((to, self.applied)), self.now);
            self.now += Duration::from_millis(20);
            let took = u64::try_from((self.now - since).as_micros()).unwrap();
            self.applied = to.min(from + took / self.record_us(cpu));
        }
        self.meter.applies(Some((to, to)), self.now);
        self.meter.press(pressure);
    }
}

/// The seconds until writable for each strategy: the ranking, the least lag, and an arbitrary replica.
fn choices(mut below: impl FnMut(u64) -> u64) -> [f64; 3] {
    let mut rig = Rig::new(Policy::default());
    let committed = 100_000;
    let loaded = below(2);
    let mut seconds = Vec::new();
    for (index, member) in [(0, "s2"), (1, "s3")] {
        let (now, calm_us) = (rig.now, 50 + below(300));
        let mut server = Server { meter: Meter::default(), now, calm_us, applied: 0 };
        for burst in 0..20 {
            let cpu = if burst % 4 == 0 { 80 + below(20) } else { below(20) };
            server.catches_up(500 + below(20_000), u8::try_from(cpu).unwrap());
        }
        let (cpu, backlog) = (if index == loaded { 90 } else { 5 }, below(20_000));
        server.meter.press(Some(Pressure { cpu, disk: Some(0) }));
        let figures = server.meter.figures(server.now);
        rig.report(member, MemberRole::Replica, committed - backlog, |report| {
            report.performance = figures.clone();
            report.commit = Lsn::new(committed).map(|lsn| Mark { lsn, timestamp: None });
        });
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let takes = (backlog * server.record_us(cpu)) as f64 / 1e6;
        seconds.push((name(member), backlog, takes));
    }
    let snapshot = Snapshot::of(&rig.engine, 1);
    let ranking = choose::rank(&snapshot, &rig.reports, rig.now, rig.wall);
    let ours = seconds.iter().find(|(member, ..)| *member == ranking[0].member).unwrap();
    let nearest = seconds.iter().min_by_key(|(_, backlog, _)| *backlog).unwrap();
    [ours.2, nearest.2, (seconds[0].2 + seconds[1].2) / 2.0]
}

#[test]
fn the_first_ranked_replica_is_writable_soonest() {
    let mut random = SplitMix64::seed_from_u64(0);
    let mut below = |bound: u64| random.next_u64() % bound;
    let mut sums = [0.0; 3];
    for round in 0..100 {
        let took = choices(&mut below);
        let [ours, nearest, anybody] = took;
        // Near ties are decided by the rest of the ranking.
        let worst = nearest.min(anybody) * 1.6 + 0.15;
        assert!(ours <= worst, "round {round}: {took:?}");
        sums.iter_mut().zip(took).for_each(|(sum, took)| *sum += took);
    }
    let [ours, nearest, anybody] = sums;
    println!("100 promotions: {ours:.0} s, least behind {nearest:.0} s, anybody {anybody:.0} s");
    assert!(ours < nearest * 0.9 && ours < anybody * 0.7, "{sums:?}");
}
