//! The faults and their durations, derived from the seed.

use std::time::Duration;

use super::clocks::Wrong;
use super::layout::Layout;
use super::random::Random;

/// Machines are identified by index: members first, then coordinators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The machine loses power, and with it the data that was not fsynced.
    Power(usize),
    /// The agent or coordinator is killed. Its writes survive, and its server keeps running.
    Process(usize),
    /// Traffic is held in both directions. After the repair all of it arrives, as with TCP retransmission.
    Parted(usize, usize),
    /// Traffic is held from the first machine to the second only.
    OneWay(usize, usize),
    /// A member is cut off from all machines except the clients, which keep writing to an isolated source.
    Alone(usize),
    /// Traffic between the two is delayed by this many milliseconds.
    Slow(usize, usize, u64),
    /// Fsyncs fail: the process ends.
    Sync(usize),
    /// The disk is full.
    Full(usize),
    /// The log's disk is lost permanently, and an operator replaces the member. At most once per run: surviving two is
    /// not guaranteed.
    Disk(usize),
    /// An operator sets the quorum policy to tolerate the loss of this many members.
    QuorumPolicy(usize),
    /// The machine reboots: its server answers OK to the COMMITs that wait, as MySQL does, then the agent ends.
    Shutdown(usize),
    /// Waiting queries are killed at every server, which answers OK as MariaDB does.
    KillQuery,
    /// Semi-sync is switched off on this member's server.
    SemiSyncOff(usize),
    /// This member's wall clock is wrong.
    HostClock(usize, Wrong),
    /// All wall clocks are off by this many seconds.
    Clock(i64),
}

/// The next fault, and how long it stays.
pub(super) fn next(random: &mut Random, layout: Layout, may_lose_disk: bool) -> (Fault, Duration) {
    let (members, machines) = (layout.members, layout.machines());
    let (one, other) = (random.below(machines), random.below(machines - 1));
    let other = if other < one { other } else { other + 1 };
    let member = random.below(members);
    let fault = match random.below(68) {
        0..=9 => Fault::Power(member),
        10..=17 => Fault::Process(one),
        18..=19 => Fault::Process(members + random.below(machines - members)),
        20..=28 => Fault::Parted(one, other),
        29..=32 => Fault::Slow(one, other, 1 + random.next() % 200),
        33..=35 => Fault::Sync(member),
        36 => Fault::Full(member),
        37..=41 if may_lose_disk => Fault::Disk(member),
        37..=41 => Fault::QuorumPolicy(random.below(3)),
        42..=46 => Fault::OneWay(one, other),
        47..=51 => Fault::Alone(member),
        52..=55 => return (Fault::Shutdown(member), random.millis(5, 40)),
        56..=58 => Fault::KillQuery,
        59..=61 => Fault::SemiSyncOff(member),
        62..=65 => Fault::HostClock(member, Wrong::ALL[random.below(Wrong::ALL.len())]),
        _ => Fault::Clock(random.below(7200) as i64 - 3600),
    };
    (fault, random.millis(100, 3000))
}
