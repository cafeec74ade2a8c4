//! `plimsoll attach`: servers that replicate natively become replicas of the cluster.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::MemberStatus;

use crate::agent::{NativeAsk as Ask, NativeDone as Done};
use crate::client::agents::{Agents, has_server};
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::terminal::output::say;

/// A replica may have to wait for the log's first record, and each search reads the log.
const WITHIN: Duration = Duration::from_secs(600);

/// Take servers over from native replication.
///
/// Each replica continues from exactly its current position, and clients keep writing. COMMITs
/// start to wait for the quorum only when all servers are attached. If the command fails or is
/// interrupted, it is safe to run again.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
}

/// If an agent fails, the members already attached stay attached, and the rest keep replicating natively.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let agents = Agents::of(args.coordinator, WITHIN)?;
    let source = agents.with_server(&agents.status.source)?;
    let ask = |member: &MemberStatus, ask: Ask| -> anyhow::Result<()> {
        let done: Done = agents
            .post(member, "/v1/native", &ask)
            .with_context(|| format!("cannot attach {}", member.name))?;
        Ok(say(done.done)?)
    };
    // The replicas find their positions in the source's log. If the source is gone, one of them may be promoted.
    let shipped = ask(source, Ask::Take);
    if let Err(error) = &shipped
        && error.downcast_ref::<Coded>().is_none_or(|why| why.code != Code::PEER_UNREACHABLE)
    {
        return shipped.map(|()| ExitCode::SUCCESS);
    }
    let others = agents.status.members.iter().filter(|member| has_server(member));
    for member in others.filter(|member| member.name != source.name) {
        ask(member, Ask::Take)?;
    }
    shipped?;
    ask(source, Ask::Hold)?;
    Ok(ExitCode::SUCCESS)
}
