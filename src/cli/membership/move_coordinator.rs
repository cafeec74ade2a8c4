//! `plimsoll coordinator move`: the only coordinator of a cluster without etcd goes to another host.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::{CoordinatorState, Extras};
use serde::de::IgnoredAny;

use crate::cli::client::api::{Api, CoordinatorAddress};
use crate::cli::inspect::status::fetch;
use crate::cli::terminal::output::say;
use crate::cluster::MemberName;
use crate::coordinator::Status;
use crate::explain::{Code, Coded};

const LEADS_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

pub(crate) fn run(config: &Path, to: Option<MemberName>) -> anyhow::Result<ExitCode> {
    let api = Api::new(CoordinatorAddress::of(config))?;
    let (status, extras) = fetch(&api)?;
    let Some(to) = to.or_else(|| best_host(&status, &extras)) else {
        let text = "no host but the source's runs a coordinator: run `plimsoll coordinator enable` on \
                    the coordinator's host, and then on another";
        return Err(Coded::new(Code::CHANGE_REFUSED, text).into());
    };
    let leads = |extras: &Extras| {
        extras
            .coordinators
            .iter()
            .any(|one| one.member == to && one.state == CoordinatorState::Leader)
    };
    if !leads(&extras) {
        api.post_json::<IgnoredAny>(&format!("/v1/coordinators/move?to={to}"))?;
    }
    let began = Instant::now();
    while !fetch(&api).is_ok_and(|(_, extras)| leads(&extras)) {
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
fn best_host(status: &Status, extras: &Extras) -> Option<MemberName> {
    let is_witness = |name: &MemberName| {
        status.members.iter().any(|member| member.name == name.as_str() && member.role == "witness")
    };
    let running = extras.coordinators.iter().filter(|one| one.state != CoordinatorState::Down);
    let best = running
        .filter(|one| one.member.as_str() != status.source)
        .min_by_key(|one| (!is_witness(&one.member), one.state != CoordinatorState::Leader));
    best.map(|one| one.member.clone())
}
