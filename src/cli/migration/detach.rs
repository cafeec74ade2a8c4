//! `plimsoll detach`: servers go back to native replication, or a PostgreSQL replica becomes standalone.

mod postgres;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::{MemberStatus, Status};

use crate::agent::{NativeAsk as Ask, NativeDone as Done, NativePosition};
use crate::client::agents::{Agents, has_server, source_address};
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::server::Upstream;
use crate::terminal::output::{note, say};

/// Time for a replica to finish applying, and for the source to find the replica's position.
const WITHIN: Duration = Duration::from_secs(180);

/// Hand servers back to native replication, or make a PostgreSQL replica standalone.
///
/// COMMITs stop waiting for the quorum, and each replica continues from exactly its current
/// position. Clients keep writing. If the command fails or is interrupted, it is safe to
/// run again. `plimsoll attach` reverses it.
///
/// With NAME, that PostgreSQL replica catches up and stops applying for good. Its tables get their
/// sequences, defaults, unique and foreign keys and ON UPDATE timestamps in one transaction, and an SQL
/// file has what was not carried over.
/// For a migration, stop the writes to the source first.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "plimsoll detach [OPTIONS] --user <NAME> --password-file <FILE>\n       \
                            plimsoll detach [OPTIONS] <NAME>"
)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// A PostgreSQL replica.
    #[arg(conflicts_with_all = ["user", "password_file", "source", "replica", "skip_account_check"])]
    name: Option<String>,
    /// An account on the source with the REPLICATION SLAVE privilege. On PostgreSQL, a role with
    /// REPLICATION.
    #[arg(long, value_name = "NAME", required_unless_present = "name")]
    user: Option<String>,
    /// File with the account's password.
    #[arg(long, value_name = "FILE", required_unless_present = "name")]
    password_file: Option<PathBuf>,
    /// Address at which the replicas reach the source. Default: the address that the source's agent
    /// uses.
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// Detach only this replica, and leave the rest of the cluster running. Can be repeated.
    #[arg(long, value_name = "NAME")]
    replica: Vec<String>,
    /// Do not test the account from each replica's agent first. Use this if only the servers can
    /// log in with it.
    #[arg(long)]
    skip_account_check: bool,
    #[command(flatten)]
    postgres: postgres::Options,
}

/// If an agent fails, the members already detached stay detached.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (Some(user), Some(password_file)) = (args.user, args.password_file) else {
        return postgres::run(args.coordinator, &args.name.unwrap_or_default(), &args.postgres);
    };
    let password = plimsoll_node::config::Secret::from_password_file(&password_file)
        .with_context(|| format!("--password-file {}", password_file.display()))?;
    let agents = Agents::of(args.coordinator, WITHIN)?;
    let source = agents.with_server(&agents.status.source)?;
    let (host, port) = source_address(source, args.source.as_deref())?;
    let password = password.reveal().to_owned();
    let upstream = Upstream { host, port, user, password };
    let others = agents.status.members.iter().filter(|member| has_server(member));
    let others = others.filter(|member| member.name != source.name);
    let replicas: Vec<&MemberStatus> = match args.replica.as_slice() {
        [] => others.collect(),
        names => names.iter().map(|name| agents.with_server(name)).collect::<Result<_, _>>()?,
    };
    let ask = |member: &MemberStatus, ask: Ask| -> anyhow::Result<()> {
        let done: Done = agents
            .post(member, "/v1/native", &ask)
            .with_context(|| format!("cannot detach {}", member.name))?;
        Ok(say(done.done)?)
    };
    if !args.skip_account_check {
        replicas.iter().try_for_each(|replica| check_account(&agents, replica, &upstream))?;
    }
    let all = args.replica.is_empty();
    if all {
        // First: whatever was acknowledged by then is in each replica that goes.
        ask(source, Ask::Release)?;
    }
    let from: Option<NativePosition> = agents.post(source, "/v1/native", &Ask::Place)?;
    match from {
        Some(from) => {
            check_appliers(&agents.status, &replicas, from.appliers)?;
            for replica in replicas {
                ask(replica, Ask::Follow { upstream: upstream.clone(), from: from.clone() })?;
            }
        }
        None if all => {}
        None => {
            let text = "all servers are already detached; configure native replication on this replica \
                 manually";
            return Err(Coded::new(Code::NATIVE_REFUSED, text).into());
        }
    }
    if all {
        ask(source, Ask::Leave)?;
        say(if agents.status.log_format.is_postgres() {
            "now stop the agents and coordinators"
        } else {
            "now stop Plimsoll on all hosts. No agent makes the source writable after a restart, so remove \
             read_only from its option files if it is there"
        })?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs before anything changes: a wrong account would leave the source unprotected and no replica detached.
fn check_account(
    agents: &Agents,
    replica: &MemberStatus,
    upstream: &Upstream,
) -> anyhow::Result<()> {
    let checked = agents.post::<Done>(replica, "/v1/native/check", upstream);
    let code =
        checked.as_ref().err().and_then(|error| error.downcast_ref::<Coded>()).map(|why| why.code);
    if code == Some(Code::HTTP_REQUEST) {
        note(format!("warning: the agent of {} is too old to check the account", replica.name));
        return Ok(());
    }
    checked.map(drop).with_context(|| {
        let name = &replica.name;
        format!("nothing was changed: the account check at {name} failed (--skip-account-check omits it)")
    })
}

/// With `ack = "applied"`, COMMITs would wait forever if too few applying servers remained in the cluster.
fn check_appliers(status: &Status, leave: &[&MemberStatus], needed: usize) -> Result<(), Coded> {
    let stays = |member: &&MemberStatus| !leave.iter().any(|other| other.name == member.name);
    let serving = status.members.iter().filter(|member| member.serving && has_server(member));
    let left = serving.filter(stays).count();
    if left >= needed {
        return Ok(());
    }
    let text = format!(
        "with ack = \"applied\" a COMMIT waits for {needed} servers, and native replicas do not \
         count: only {left} would be left. Add a replica first, or detach all servers"
    );
    Err(Coded::new(Code::NATIVE_REFUSED, text))
}
