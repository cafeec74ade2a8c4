//! `plimsoll rejoin`: shows the transactions that keep a former source out, and replays or drops them.

mod replay;

use plimsoll_coordinator::MemberStatus;
use plimsoll_node::explain::MysqlOnly;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::agent::held_tail::{Request, Summary};
use crate::agent::replay::Step;
use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;
use crate::terminal::escape;
use crate::terminal::escape::clean;
use crate::terminal::output::{say, say_lines};

const PATH: &str = "/v1/rejoin";
/// For a request, and for the agent to undo the transactions.
const WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// Show, replay or drop the transactions that keep a former source from rejoining.
///
/// These are transactions that the former source has and the cluster lacks (PLM744, PLM755). Changes
/// nothing without --replay or --drop. Both keep a copy of the transactions and of the server's
/// binlogs in the agent's data_dir.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// The former source.
    #[arg(long, value_name = "NAME")]
    replica: String,
    /// Repeat them at the current source, all or none, then let the former source rejoin.
    #[arg(long, conflicts_with = "drop", requires_all = ["user", "password_file"])]
    replay: bool,
    /// Undo them at the former source and let it rejoin. The cluster will not have them.
    #[arg(long)]
    drop: bool,
    /// End the alarm PLM270, after you have checked the native replicas and CDC tools that it names.
    #[arg(long, conflicts_with_all = ["replay", "drop"])]
    readers_checked: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    login: replay::Login,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let agents = Agents::of_mysql(MysqlOnly::Rejoin, args.coordinator, WITHIN)?;
    let (member, name) = (agents.with_server(&args.replica)?, &args.replica);
    if args.readers_checked {
        say(match agents.post::<Vec<String>>(member, PATH, &Request::ReadersChecked)? {
            readers if readers.is_empty() => format!("{name} has no alarm about binlog readers"),
            readers => format!("{name} no longer warns of {}", clean(&readers.join(", "))),
        })?;
        return Ok(ExitCode::SUCCESS);
    }
    let Some(tail) = agents.post::<Option<Summary>>(member, PATH, &Request::Show)? else {
        say(format!("{name} has no transactions that wait for a decision"))?;
        if !member.serving {
            say(
                "It does not replicate, and its agent may be unable to read what only its server has. Read its alarms in `plimsoll status` before you rebuild it",
            )?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    show(name, &tail)?;
    let source = &agents.status.source;
    let question = match (args.replay, args.drop) {
        (true, _) => format!("Repeat these transactions at {source}?"),
        (_, true) => "Drop these transactions? The cluster will not have them.".to_owned(),
        _ => return Ok(ExitCode::SUCCESS),
    };
    if let Some(why) = tail.cannot_replay.as_ref().filter(|_| args.replay) {
        return Err(refused(format!("cannot replay: {why}. Repeat the transactions by hand")));
    }
    if !args.yes && !confirmed(&question)? {
        return Err(refused("not confirmed, so nothing was changed; --yes confirms".to_owned()));
    }
    if args.replay {
        let steps = steps(&agents, member, &tail)?;
        match replay::run(&args.login, agents.with_server(source)?, &tail.id, &steps)? {
            true => say(format!("replayed {} row changes at {source}", steps.len()))?,
            false => say("an earlier run has replayed them already")?,
        }
    }
    agents.post::<()>(member, PATH, &Request::Drop { id: tail.id.clone() })?;
    let until = Instant::now() + WITHIN;
    while agents
        .post::<Option<Summary>>(member, PATH, &Request::Show)?
        .is_some_and(|next| next.id == tail.id)
    {
        if Instant::now() > until {
            return Err(refused(format!(
                "the decision is stored, but {name} has not rejoined yet: see `plimsoll status`"
            )));
        }
        std::thread::sleep(POLL);
    }
    say(match agents.post::<Option<Summary>>(member, PATH, &Request::Show)? {
        Some(_) => {
            format!("{name} has more transactions that wait for a decision: run this command again")
        }
        None => format!("{name} has rejoined"),
    })?;
    Ok(ExitCode::SUCCESS)
}

fn refused(text: String) -> anyhow::Error {
    Coded::new(Code::REJOIN_REFUSED, text).into()
}

fn show(name: &str, tail: &Summary) -> std::io::Result<()> {
    let Summary { sql, transactions, from, up_to, file, .. } = tail;
    let shown = escape::sql(sql);
    say_lines(&shown)?;
    if shown != *sql {
        say("-- control characters are shown escaped; the file named below has the exact SQL")?;
    }
    if tail.sql_truncated {
        say_lines("-- cut short here; the file named below has the rest\n")?;
    }
    say(format!("Transactions that only {name} has: {transactions}, from {from} to {up_to}."))?;
    say(format!("Its agent has saved them in {file:?}."))?;
    if let Some(why) = &tail.doubt {
        say(format!("Clients may have received OK for them: {why}."))?;
    }
    match &tail.cannot_replay {
        Some(why) => say(format!("--replay is not possible: {why}."))?,
        None => say("--replay --user USER --password-file FILE repeats them at the source.")?,
    }
    match &tail.cannot_undo {
        Some(why) => say(format!("{name} must be rebuilt (PLM744): {why}.")),
        None => say("--drop discards them."),
    }
}

fn steps(agents: &Agents, member: &MemberStatus, tail: &Summary) -> anyhow::Result<Vec<Step>> {
    let mut steps = Vec::new();
    loop {
        let request = Request::Steps { id: tail.id.clone(), skip: steps.len() };
        let page: Vec<Step> = agents.post(member, PATH, &request)?;
        if page.is_empty() {
            return Ok(steps);
        }
        steps.extend(page);
    }
}
