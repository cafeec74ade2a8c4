//! Measures what this member would be like as the source: round trips to the others, and how busy the machine is.
//! What is learned from it is [`plimsoll_replication::performance`]'s.

use std::time::Duration;

use plimsoll_node::cluster::MemberName;
use plimsoll_node::wire::{self, PeerRole};
use plimsoll_replication::performance::pressure::{Pressure, pressure};
use procfs::{Current, IoPressure, LoadAverage, parse_pressure_record};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::CoordinatorParts;

/// What Linux says is an average over ten seconds, too.
const EVERY: Duration = Duration::from_secs(10);
/// While a member is unreachable or nothing is committed: a failover may depend on who reaches whom.
const RETRY: Duration = Duration::from_secs(2);
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// Between the starts of two connections, so that one handshake does not add to the other's time.
const APART: Duration = Duration::from_millis(50);
/// A member farther away than this does not count as one to commit with.
const TRIP: Duration = Duration::from_secs(1);
/// A connection is made and both sides have proved themselves after two round trips; with TLS after three, for
/// every member alike.
const TRIPS: u32 = 2;

/// Measures until `stop`. A round trip opens and closes a connection, so like a commit it includes the network path
/// and the time until the other agent is scheduled.
pub(crate) async fn watch(parts: CoordinatorParts, stop: CancellationToken) {
    if pressure_now().is_none_or(|known| known.disk.is_none()) {
        tracing::info!(
            "this kernel has no /proc/pressure: using the load average instead; disk waits are \
             not measured"
        );
    }
    let mut view = parts.view.clone();
    if !matches!(stop.run_until_cancelled(view.wait_for(Option::is_some)).await, Some(Ok(_))) {
        return;
    }
    let mut every = interval(RETRY);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut committed, mut due, mut reaches_all) = (None, Instant::now(), true);
    while stop.run_until_cancelled(every.tick()).await.is_some() {
        // An idle source commits a heartbeat each second.
        let before = std::mem::replace(&mut committed, *parts.log.visible().borrow());
        if Instant::now() >= due {
            due = Instant::now() + EVERY - RETRY / 2;
            parts.measured.with(|meter| meter.press(pressure_now()));
        } else if committed != before && reaches_all {
            continue;
        }
        let Some(unreachable) = stop.run_until_cancelled(connect_to_all(&parts)).await else {
            return;
        };
        reaches_all = unreachable.is_empty();
        parts.link.update(|report| report.unreachable = unreachable);
        every.reset();
    }
}

/// Records the round trips, and returns the members that do not answer.
async fn connect_to_all(parts: &CoordinatorParts) -> Vec<MemberName> {
    let mut others =
        parts.view.borrow().as_ref().map_or_else(Vec::new, |view| view.members.clone());
    others.retain(|one| one.member != parts.config.name);
    let mut unreachable: Vec<MemberName> = others.iter().map(|one| one.member.clone()).collect();
    parts.measured.with(|meter| meter.keep(&unreachable));
    let mut trips = JoinSet::new();
    for (place, other) in (0..).zip(others) {
        let identity = parts.identity.clone();
        trips.spawn(async move {
            sleep(APART * place).await;
            let began = Instant::now();
            let met = wire::connect(&other.listen, &identity, PeerRole::Member, CONNECT_WITHIN);
            let connection = met.await.ok()?;
            let took = began.elapsed();
            connection.close().await;
            Some((other.member, took))
        });
    }
    for (name, took) in trips.join_all().await.into_iter().flatten() {
        unreachable.retain(|one| *one != name);
        if took < TRIP {
            parts.measured.with(|meter| meter.trip(&name, took / TRIPS, Instant::now()));
        }
    }
    unreachable
}

fn pressure_now() -> Option<Pressure> {
    // `procfs::CpuPressure` needs a second line, which older kernels lack.
    let cpu = std::fs::read_to_string("/proc/pressure/cpu").ok();
    let cpu = cpu.and_then(|text| Some(parse_pressure_record(text.lines().next()?).ok()?.avg10));
    let disk = IoPressure::current().ok().map(|disk| disk.some.avg10);
    let load = LoadAverage::current().ok().map(|load| load.one);
    pressure(cpu, disk, load, std::thread::available_parallelism().map_or(1, usize::from))
}
