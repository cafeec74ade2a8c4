//! The limits of protection in this cluster, which `plimsoll protect on` prints.

use std::net::ToSocketAddrs;

use plimsoll_coordinator::CoordinatorState::{Leader, Spare, Standby, Starting};
use plimsoll_coordinator::Voting;
use plimsoll_coordinator::{CoordinatorState, Status};

/// The fewest members that survive the loss of one.
const FULL: usize = 3;

/// Whether running members are about to strengthen the cluster, as after `plimsoll join`.
pub(super) fn is_growing(status: &Status) -> bool {
    let live = || status.members.iter().filter(|member| member.live);
    let count = |states: &[CoordinatorState]| {
        status.coordinators.iter().filter(|one| states.contains(&one.state)).count()
    };
    let grew = status.generation > Some(1);
    live().any(|member| member.standing != Voting::Counts)
        || grew && live().count() >= FULL && status.timestamps.servers.len() < FULL
        || count(&[Leader, Standby, Starting, Spare]) >= FULL && count(&[Leader, Standby]) < FULL
}

/// One sentence each. `tolerate` is the quorum policy's; `coordinators` are their addresses.
pub(super) fn warnings(status: &Status, tolerate: usize, coordinators: &[String]) -> Vec<String> {
    let (source, mut found) = (&status.source, Vec::new());
    let voting = status.members.iter().filter(|member| member.standing == Voting::Counts);
    let addresses: Vec<&str> = voting.map(|member| &*member.listen).collect();
    let voters = addresses.len();
    if tolerate == 0 {
        let (members, restart) = match voters {
            1 => ("1 member".to_owned(), "its agent and the coordinator"),
            _ => (format!("{voters} members"), "every member and the coordinator"),
        };
        let fix = match voters < FULL {
            true => "Add members until there are three; one can be a witness",
            false => "Run `plimsoll quorum set --tolerate 1`",
        };
        found.push(format!(
            "with {members} and tolerate = 0, a commit waits for one log only. It survives a crash \
             of the server, but NOT the loss of {source}'s host or disk. Commits wait while its \
             agent is down, and after a restart the source needs {restart} to take writes. {fix}"
        ));
    } else if let Some((address, count)) = crowded_host(&addresses, tolerate) {
        found.push(format!(
            "{count} voters run on the host of {address}, but tolerate = {tolerate}. The loss of that \
             host can lose commits and stop writes. Move members to other hosts"
        ));
    }
    if !status.members.iter().any(|member| member.promotable) {
        found.push(
            "no replica can be promoted now, so there is no failover until one is seeded and has \
             caught up; see `plimsoll status`"
                .to_owned(),
        );
    }
    let member = status.members.iter().find(|member| member.name == *source);
    let can_lead = status.coordinators.iter().filter(|one| one.state.can_lead());
    let managed: Vec<String> = can_lead.map(|one| one.listen.clone()).collect();
    let (coordinators, several) = match managed.is_empty() {
        true => (coordinators, "run several coordinators"),
        false => (&managed[..], "run `plimsoll coordinator move`, or install etcd on three hosts"),
    };
    if let Some(member) = member
        && !coordinators.is_empty()
        && coordinators.iter().all(|coordinator| same_host(coordinator, &member.listen))
    {
        let which = if coordinators.len() == 1 { "the only" } else { "every" };
        found.push(format!(
            "{which} coordinator runs on the host of the source {source}. A failed server is \
             replaced, but no failover can happen when that whole host dies. Move the source to \
             another host with `plimsoll switchover`, or {several}"
        ));
    }
    found
}

/// An address on a host that has more than `tolerate` of the voters, and how many it has.
fn crowded_host<'a>(voters: &[&'a str], tolerate: usize) -> Option<(&'a str, usize)> {
    let beside = |one: &str| voters.iter().filter(|other| same_host(one, other)).count();
    voters.iter().map(|&one| (one, beside(one))).find(|&(_, count)| count > tolerate)
}

fn same_host(one: &str, other: &str) -> bool {
    let host = |address: &str| plimsoll_node::address::host(address).to_ascii_lowercase();
    let ips = |address: &str| address.to_socket_addrs().into_iter().flatten().map(|at| at.ip());
    host(one) == host(other) || ips(one).any(|ip| ips(other).any(|other| other == ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_may_have_as_many_voters_as_can_be_lost() {
        let voters = ["10.0.0.2:7001", "10.0.0.1:7001", "10.0.0.1:7011"];
        assert_eq!(crowded_host(&voters, 1), Some(("10.0.0.1:7001", 2)));
        assert_eq!(crowded_host(&voters, 2), None);
        assert_eq!(crowded_host(&voters[..2], 1), None);
    }
}
