//! A cluster of three or five members and two coordinators, with clients, from its first moment to a quiet end.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_node::simulation as clock;
use serde::{Deserialize, Serialize};
use turmoil::Sim;
use wal::Disk;
use wal::sim::{Fate, Platter, SimDisk};

use super::check;
use super::clients::{self, Ledger};
use super::clocks::{BEGIN, HostClock, Wrong};
use super::faults::{self, Fault};
use super::layout::Layout;
use super::random::Random;
use crate::agent::simulated::{self as agent, Host, Server, StrongReads};
use crate::cluster::MemberName;
use crate::coordinator::engine::Wanted;
use crate::coordinator::simulated::{self as coordinator, SimOperator, SimStore};
use crate::quorum::weights::Weighing;

const CLIENTS: usize = 2;
pub(super) const CLIENTS_MACHINE: &str = "clients";

/// Packets arrive at multiples of this. Most of a run's cost is giving each machine its turn.
const TICK: Duration = Duration::from_millis(5);

/// The duration of the fault phase, and the longest gap between faults in milliseconds. In most runs each fault hits
/// during the recovery from the previous one; one run in [`LONG_ONE_IN`] outlasts every deadline.
const SHORT: (Duration, u64) = (Duration::from_millis(2500), 800);
const LONG: (Duration, u64) = (Duration::from_secs(10), 2000);
const LONG_ONE_IN: usize = 16;
/// After all faults are repaired, the cluster must recover within this time.
const REST: Duration = Duration::from_secs(15);
/// This many acknowledged writes prove that the cluster has recovered.
const RETURNED: usize = 4;

/// A deliberate bug, which the checks must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Planted {
    Nothing,
    /// COMMITs return before any ACK.
    HastyServer,
    /// Disks report an fsync without performing it.
    LyingDisk,
    /// Rejoin undoes every tail, even one whose COMMITs returned OK to clients.
    BlindRejoin,
    /// A source answers strong reads without its quorum.
    ReadWithoutQuorum,
}

/// The outcome of a run without a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    pub acknowledged: usize,
    pub epochs: usize,
    pub faults: usize,
    pub strong_reads: usize,
    /// Writes that returned without an ACK and missed the log: rejoin held them for an operator.
    pub held: usize,
    /// Such writes that were undone, because the server crashed before the agent's next sample.
    pub unnoticed: usize,
    /// Covers all rows and the ledger with its times. The same seed gives the same checksum.
    checksum: u32,
}

/// A member's machine. A crash replaces its disk object.
#[derive(Debug, Clone)]
struct Machine {
    disk: Arc<Mutex<SimDisk>>,
    clock: HostClock,
    server: Option<Server>,
}

impl Machine {
    fn replace(&self, disk: SimDisk) {
        *self.disk.lock().unwrap_or_else(PoisonError::into_inner) = disk;
    }

    fn disk(&self) -> SimDisk {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

pub(super) struct World {
    pub sim: Sim<'static>,
    layout: Layout,
    machines: Vec<Machine>,
    pub shelf: SimStore,
    desk: SimOperator,
    /// Whether this run may still lose a log's disk. Until then the quorum policy is not changed: with a weak one, the
    /// last transactions would be lost too.
    may_lose_disk: bool,
    pub ledger: Ledger,
    reads: StrongReads,
    random: Random,
    planted: Planted,
    /// The active faults, each with its repair time.
    open: Vec<(Duration, Fault)>,
    faults: usize,
}

fn disk(platter: Platter, planted: Planted) -> SimDisk {
    let disk = SimDisk::starting_with(platter);
    if planted == Planted::LyingDisk {
        disk.lie();
    }
    disk
}

fn add_coordinators(sim: &mut Sim<'static>, layout: Layout, shelf: &SimStore, desk: &SimOperator) {
    for index in 0..layout.coordinators {
        let config = layout.coordinator_config(index);
        let (shelf, desk) = (shelf.clone(), desk.clone());
        sim.host(layout.machine(layout.members + index), move || {
            let (config, shelf, desk) = (config.clone(), shelf.clone(), desk.clone());
            async move {
                if let Err(error) = coordinator::run(config, shelf, desk).await {
                    tracing::info!(%error, "a coordinator has ended");
                }
                Ok(())
            }
        });
    }
}

fn add_clients(sim: &mut Sim<'static>, layout: Layout, ledger: Ledger) {
    sim.host(CLIENTS_MACHINE, move || {
        let ledger = ledger.clone();
        async move {
            if layout.has_router {
                clients::write_through_router(ledger.clone(), layout).await;
            }
            let mut servers: Vec<_> = (0..layout.servers).map(|one| layout.machine(one)).collect();
            for _ in 0..CLIENTS {
                tokio::spawn(clients::write(ledger.clone(), servers.clone()));
                servers.rotate_left(1);
            }
            std::future::pending().await
        }
    });
}

impl World {
    pub fn new(seed: u64, planted: Planted) -> World {
        World::with_layout(seed, planted, Layout::new)
    }

    pub fn with_layout(seed: u64, planted: Planted, layout: fn(&mut Random) -> Layout) -> World {
        let mut random = Random::new(seed);
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .epoch(std::time::UNIX_EPOCH + BEGIN)
            .tick_duration(TICK)
            .simulation_duration(LONG.0 + REST * 4)
            .min_message_latency(Duration::from_micros(100))
            .max_message_latency(random.millis(1, 30))
            .tcp_capacity(1 << 16)
            .build();
        clock::jump(0);
        let layout = layout(&mut random);
        // A single timestamp server would be lost with it.
        let may_lose_disk = layout.timestamps > 1 && random.below(2) == 0;
        let (shelf, desk, ledger) =
            (SimStore::default(), SimOperator::default(), Ledger::default());
        let reads = StrongReads::new(planted == Planted::ReadWithoutQuorum);
        let mut machines = Vec::new();
        for index in 0..layout.members {
            let mut server = Server::new(&layout.machine(index), planted == Planted::HastyServer);
            server.blind_rejoin = planted == Planted::BlindRejoin;
            let server = layout.has_server(index).then_some(server);
            let disk = disk(Platter::default(), planted);
            let known =
                Machine { disk: Arc::new(Mutex::new(disk)), clock: HostClock::default(), server };
            let (config, here) = (Arc::new(layout.agent_config(index)), known.clone());
            let reads = reads.clone();
            sim.host(layout.machine(index), move || {
                let (config, server, reads) = (config.clone(), here.server.clone(), reads.clone());
                let (disk, clock) = (Disk::simulated(&here.disk()), here.clock.reader());
                let host = Host { config, disk, clock, server, reads };
                async move {
                    // An agent that fails is restarted.
                    if let Err(error) = agent::run(host).await {
                        tracing::info!(%error, "an agent has ended");
                    }
                    Ok(())
                }
            });
            machines.push(known);
        }
        add_coordinators(&mut sim, layout, &shelf, &desk);
        add_clients(&mut sim, layout, ledger.clone());
        World {
            sim,
            layout,
            machines,
            shelf,
            desk,
            may_lose_disk,
            ledger,
            reads,
            random,
            planted,
            open: Vec::new(),
            faults: 0,
        }
    }

    /// Returns the violation as the error, if there is one.
    pub fn run(mut self) -> Result<Seen, String> {
        self.recover()?;
        let (trouble, apart) = if self.random.below(LONG_ONE_IN) == 0 { LONG } else { SHORT };
        let (mut next, end) = (self.sim.elapsed(), self.sim.elapsed() + trouble);
        while self.sim.elapsed() < end {
            self.step()?;
            if self.sim.elapsed() >= next {
                let (fault, stays) =
                    faults::next(&mut self.random, self.layout, self.may_lose_disk);
                self.begin(fault, stays);
                next = self.sim.elapsed() + self.random.millis(10, apart);
            }
        }
        // The end of a shutdown is another fault.
        while !self.open.is_empty() {
            for (_, fault) in std::mem::take(&mut self.open) {
                self.repair(fault);
            }
        }
        clock::jump(0);
        self.recover()?;
        self.end()
    }

    /// The median time of a COMMIT, without faults, when a message between members takes `delay` and any other a tick.
    pub fn commit_latency(mut self, delay: Duration) -> Result<Duration, String> {
        self.recover()?;
        for one in (0..self.layout.members).map(|one| self.layout.machine(one)) {
            self.sim.set_link_latency(one.as_str(), CLIENTS_MACHINE, TICK);
            let others = (0..self.layout.members).map(|other| self.layout.machine(other));
            for other in others.filter(|other| *other != one) {
                self.sim.set_link_latency(one.as_str(), other, delay);
            }
        }
        let begin = self.sim.elapsed();
        while self.sim.elapsed() < begin + LONG.0 {
            self.step()?;
        }
        let pages = self.ledger.pages();
        let measured = pages.acknowledged.iter().filter(|one| one.from > begin);
        let mut times: Vec<Duration> = measured.map(|one| one.to - one.from).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().ok_or_else(|| "no COMMIT returned".to_owned())
    }

    /// Sets one member's clock wrong, and then has the source fail over. Returns how far the last commit's timestamp is ahead
    /// of the true time, in milliseconds, before and after that. `None` if there is only one timestamp server.
    pub fn timestamp_offsets(
        mut self,
        member: usize,
        wrong: Wrong,
    ) -> Result<Option<[i64; 2]>, String> {
        if self.layout.timestamps == 1 {
            return Ok(None);
        }
        self.machines[member].clock.set(Some(wrong));
        let before = self.timestamp_offset()?;
        self.begin(Fault::Power(0), Duration::from_secs(5));
        while !self.open.is_empty() {
            self.step()?;
        }
        let after = self.timestamp_offset()?;
        self.end().map(|_| Some([before, after]))
    }

    fn timestamp_offset(&mut self) -> Result<i64, String> {
        let settled = self.sim.elapsed() + Duration::from_secs(2);
        while self.sim.elapsed() < settled {
            self.step()?;
        }
        self.recover()?;
        let last = self.reads.acknowledged().ok_or("nothing was acknowledged")?;
        Ok(last.counter() as i64 / 1000 - (BEGIN + self.sim.elapsed()).as_millis() as i64)
    }

    /// Checks that writes soon succeed while no fault is active.
    pub fn recover(&mut self) -> Result<(), String> {
        let (repaired, before) = (self.sim.elapsed(), self.ledger.pages().acknowledged.len());
        while self.sim.elapsed() < repaired + REST {
            self.step()?;
            let returned = self.ledger.pages().acknowledged.len() >= before + RETURNED;
            if returned && self.desk.is_clear() {
                return Ok(());
            }
        }
        Err(format!("writes do not return within {REST:?} after all was repaired at {repaired:?}"))
    }

    /// Stops the clients, and checks that the servers soon have the same data.
    pub fn end(mut self) -> Result<Seen, String> {
        self.sim.crash(CLIENTS_MACHINE);
        let quiet = self.sim.elapsed();
        let all = loop {
            self.step()?;
            let all = self.rows(|_| true);
            let least = all.iter().map(|(_, rows)| rows.len()).min();
            let most = all.iter().map(|(_, rows)| rows.len()).max();
            // The last COMMITs need a moment to reach every server.
            let waited = self.sim.elapsed() - quiet;
            if least == most && waited > Duration::from_millis(500) {
                break all;
            }
            if waited > REST {
                return Err(format!(
                    "servers have {least:?} to {most:?} transactions {REST:?} after the last"
                ));
            }
        };
        check::agree(&all)?;
        let rows = all.into_iter().next().map(|(_, rows)| rows).unwrap_or_default();
        let mut ledger = std::mem::take(&mut self.ledger.pages().acknowledged);
        let mut excuse = |by: fn(&Server, u64) -> bool| {
            let excused = |number| self.servers().any(|server| by(server, number));
            ledger.extract_if(.., |one| !rows.contains(&one.number) && excused(one.number)).count()
        };
        let (held, unnoticed) = (excuse(Server::has_held), excuse(Server::crashed_right_after));
        check::kept(&ledger, &rows)?;
        let epochs = self.shelf.epoch().unwrap_or(0) as usize;
        let checksum = crc32fast::hash(format!("{ledger:?} {rows:?}").as_bytes());
        Ok(Seen {
            acknowledged: ledger.len(),
            epochs,
            faults: self.faults,
            strong_reads: self.reads.check()?,
            held,
            unnoticed,
            checksum,
        })
    }

    fn servers(&self) -> impl Iterator<Item = &Server> {
        self.machines.iter().filter_map(|machine| machine.server.as_ref())
    }

    /// Does nothing on a machine without a server.
    fn at_server(&self, machine: usize, act: impl Fn(&Server)) {
        self.machines.get(machine).iter().flat_map(|machine| &machine.server).for_each(act);
    }

    fn rows(&self, which: impl Fn(&Server) -> bool) -> Vec<(String, Vec<u64>)> {
        self.servers()
            .filter(|one| which(one))
            .map(|one| (one.uuid.to_string(), one.rows()))
            .collect()
    }

    pub fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| format!("at {:?}: {error}", self.sim.elapsed()))?;
        let now = self.sim.elapsed();
        if now.as_millis() % 50 == 0 {
            check::agree(&self.rows(|server| server.source_epoch().is_none()))
                .map_err(|broken| format!("at {now:?}: {broken}"))?;
            for index in 0..self.layout.machines() {
                let name = self.layout.machine(index);
                let waits = |(_, fault): &(Duration, Fault)| matches!(fault, Fault::Power(one) | Fault::Process(one) | Fault::Sync(one) | Fault::Disk(one) if *one == index);
                if !self.sim.is_host_running(name.as_str()) && !self.open.iter().any(waits) {
                    self.sim.bounce(name);
                }
            }
        }
        while let Some(index) = self.open.iter().position(|(until, _)| *until <= now) {
            let (_, fault) = self.open.remove(index);
            self.repair(fault);
        }
        Ok(())
    }

    fn begin(&mut self, fault: Fault, stays: Duration) {
        tracing::info!(at = ?self.sim.elapsed(), ?fault, ?stays, "fault");
        let layout = self.layout;
        let name = |index| layout.machine(index);
        match fault {
            Fault::Power(one) => {
                self.sim.crash(name(one));
                self.lose_power(one);
            }
            Fault::Process(one) => {
                self.sim.crash(name(one));
                self.at_server(one, Server::outlive_agent);
            }
            Fault::Shutdown(one) => self.at_server(one, Server::shut_down),
            Fault::KillQuery => self.servers().for_each(Server::kill_query),
            Fault::SemiSyncOff(one) => self.at_server(one, |server| server.set_semi_sync(false)),
            Fault::Parted(one, other) => self.sim.hold(name(one), name(other)),
            Fault::OneWay(from, to) => {
                self.sim.hold(name(from), name(to));
                self.sim.repair_oneway(name(to), name(from));
            }
            Fault::Alone(one) => {
                layout.beside(one).for_each(|other| self.sim.hold(name(one), name(other)));
            }
            Fault::Slow(one, other, millis) => {
                let late = Duration::from_millis(millis);
                self.sim.set_link_latency(name(one), name(other), late);
            }
            Fault::Sync(one) => self.machines[one].disk().set_syncs(Some(0)),
            Fault::Full(one) => self.machines[one].disk().set_space(Some(0)),
            Fault::Disk(one) => {
                self.may_lose_disk = false;
                self.sim.crash(name(one));
                self.machines[one].replace(disk(Platter::default(), self.planted));
                let member = MemberName::new(name(one)).unwrap();
                self.desk.want(Wanted::Replaced(member));
            }
            Fault::QuorumPolicy(tolerate) => self.desk.want(Wanted::QuorumPolicy {
                tolerate: Some(tolerate),
                domains: None,
                weights: Weighing::Stays,
            }),
            Fault::HostClock(one, wrong) => self.machines[one].clock.set(Some(wrong)),
            Fault::Clock(seconds) => clock::jump(seconds * 1_000_000),
        }
        self.faults += 1;
        self.open.push((self.sim.elapsed() + stays, fault));
    }

    fn repair(&mut self, fault: Fault) {
        let layout = self.layout;
        let name = |index| layout.machine(index);
        match fault {
            Fault::Power(one) | Fault::Process(one) | Fault::Disk(one) => {
                let still = |(_, other): &(Duration, Fault)| matches!(other, Fault::Power(other) | Fault::Process(other) | Fault::Disk(other) if *other == one);
                if !self.open.iter().any(still) && !self.sim.is_host_running(name(one)) {
                    self.sim.bounce(name(one));
                }
            }
            Fault::Parted(one, other) | Fault::OneWay(one, other) => {
                self.sim.release(name(one), name(other))
            }
            Fault::Alone(one) => {
                layout.beside(one).for_each(|other| self.sim.release(name(one), name(other)));
            }
            Fault::Slow(one, other, _) => {
                self.sim.set_link_latency(name(one), name(other), Duration::from_millis(1));
            }
            // After a failed fsync, the kernel's cached pages of the file cannot be trusted.
            Fault::Sync(one) => {
                self.sim.crash(name(one));
                self.lose_power(one);
                self.sim.bounce(name(one));
            }
            Fault::Full(one) => self.machines[one].disk().set_space(None),
            Fault::Shutdown(one) => {
                let down = self.random.millis(100, 3000);
                self.begin(Fault::Process(one), down);
            }
            Fault::SemiSyncOff(one) => self.at_server(one, |server| server.set_semi_sync(true)),
            Fault::QuorumPolicy(_) | Fault::KillQuery => {}
            Fault::HostClock(one, _) => self.machines[one].clock.set(None),
            Fault::Clock(_) => clock::jump(0),
        }
    }

    /// Any part of the data that was not fsynced may have reached the disk.
    fn lose_power(&mut self, one: usize) {
        let machine = &self.machines[one];
        let platter = machine.disk().platter();
        let fates: BTreeMap<u64, Fate> = platter
            .pending()
            .into_iter()
            .map(|pending| {
                let fate = match self.random.below(4) {
                    0 => Fate::Kept,
                    1 if !pending.whole => Fate::First(self.random.below(pending.bytes + 1)),
                    2 if !pending.whole => Fate::Behind(self.random.below(pending.bytes + 1)),
                    _ => Fate::Lost,
                };
                (pending.step, fate)
            })
            .collect();
        let after = platter.crashed(|step| fates.get(&step).cloned().unwrap_or(Fate::Lost));
        let after = disk(after, self.planted);
        machine.replace(after);
        if let Some(server) = &machine.server {
            server.crash();
        }
    }
}
