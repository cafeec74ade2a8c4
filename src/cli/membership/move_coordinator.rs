//! `plimsoll coordinator move`: the only coordinator of a cluster without etcd goes to another host.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::{CoordinatorState, Status};
use plimsoll_replication::report::MemberRole;
use serde::de::IgnoredAny;

use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::MemberName;
use crate::explain::{Code, Coded};
use crate::terminal::output::say;

const LEADS_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

pub(crate) fn run(config: &Path, to: Option<MemberName>) -> anyhow::Result<ExitCode> {
    let api = Api::new(CoordinatorAddress::of(config))?;
    let status = api.status()?;
    let Some(to) = to.or_else(|| best_host(&status)) else {
        let text = "no host but the source's runs a coordinator: run `plimsoll coordinator enable` on \
                    the coordinator's host, and then on another";
        return Err(Coded::new(Code::CHANGE_REFUSED, text).into());
    };
    let leads = |status: &Status| {
        status
            .coordinators
            .iter()
            .any(|one| one.member == to && one.state == CoordinatorState::Leader)
    };
    if !leads(&status) {
        api.post_json::<IgnoredAny>(&format!("/v1/coordinators/move?to={to}"))?;
    }
    let began = Instant::now();
    while !api.status().is_ok_and(|status| leads(&status)) {
        let text = format!(
            "the coordinator of {to} does not lead yet. The move continues while both hosts run; see their logs"
        );
        anyhow::ensure!(
            began.elapsed() < LEADS_WITHIN,
            Coded::new(Code::CHANGE_NOT_COMMITTED, text)
        );
        std::thread::sleep(POLL);
    }
    say(format!("The coordinator runs on the host of {to}."))?;
    Ok(ExitCode::SUCCESS)
}

/// A witness, which never becomes the source; otherwise the leader, so that a second run changes nothing.
fn best_host(status: &Status) -> Option<MemberName> {
    let is_witness = |name: &MemberName| {
        status
            .members
            .iter()
            .any(|member| member.name == name.as_str() && member.role == MemberRole::Witness)
    };
    let running = status.coordinators.iter().filter(|one| one.state != CoordinatorState::Down);
    let best = running
        .filter(|one| one.member.as_str() != status.source)
        .min_by_key(|one| (!is_witness(&one.member), one.state != CoordinatorState::Leader));
    best.map(|one| one.member.clone())
}
