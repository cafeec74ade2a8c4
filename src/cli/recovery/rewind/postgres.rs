//! `plimsoll rewind` for a PostgreSQL server: lets its agent run `pg_rewind` although that may lose transactions.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_replication::report::phase::NOT_REPLICATING;
use serde::Deserialize;

use super::{EVERY, answer_of};
use crate::explain::{Code, Coded};
use crate::http::Client;
use crate::terminal::confirm::confirmed;
use crate::terminal::escape::clean;
use crate::terminal::output::{note, say};

/// The agent notices the consent within this time, and then withdraws the alarm that asked for it.
const NOTICED: Duration = Duration::from_secs(10);

/// Part of the agent's `/v1/status`.
#[derive(Deserialize)]
struct AgentStatus {
    phase: String,
    serving: bool,
    alarms: BTreeMap<String, Coded>,
}

/// `addresses` are those at which this host's agent may answer.
pub(super) fn run(client: &Client, addresses: &[String], yes: bool) -> anyhow::Result<ExitCode> {
    let status = |agent: &str| answer_of::<AgentStatus>(agent, client.get(agent, "/v1/status"));
    let agent = addresses.iter().find(|agent| status(agent).is_ok()).or(addresses.first());
    let agent = agent.context("the agent has no address")?;
    let before = failure(status(agent)?);
    if let Some(alarm) = &before {
        note(clean(&alarm.text));
    }
    say(
        "pg_rewind removes the transactions that only this server has, even those that its clients saw succeed. Copy \
         them out first if you need them.",
    )?;
    if !yes && !confirmed("Rewind the server?")? {
        return Err(
            Coded::new(Code::REWIND, "not confirmed, so nothing was changed; pass --yes").into()
        );
    }
    answer_of::<serde::de::IgnoredAny>(agent, client.post(agent, "/v1/rewind", None::<&()>))?;
    let (began, mut last_phase) = (Instant::now(), String::new());
    loop {
        std::thread::sleep(EVERY);
        let now = status(agent)?;
        if now.serving {
            say("the server is a standby of the source, and replicates")?;
            return Ok(ExitCode::SUCCESS);
        }
        if now.phase != last_phase {
            note(clean(&now.phase));
            last_phase.clone_from(&now.phase);
        }
        // While the agent works, the old alarm stays.
        let has_stopped = now.phase == NOT_REPLICATING;
        match failure(now).filter(|_| has_stopped) {
            Some(alarm) if before.as_ref() != Some(&alarm) || began.elapsed() > NOTICED => {
                return Err(alarm.into());
            }
            _ => {}
        }
    }
}

/// The alarm that needs an operator.
fn failure(status: AgentStatus) -> Option<Coded> {
    let codes =
        [Code::WAL_DIVERGED, Code::WAL_MISSING, Code::POSTGRES_PROGRAM, Code::POSTGRES_UNFIT];
    status.alarms.into_values().find(|alarm| codes.contains(&alarm.code))
}
