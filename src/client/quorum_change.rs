//! Requests a joint change of the voters or the quorum policy, and waits for it.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::Status;
use plimsoll_coordinator::bodies::Change;

use super::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::terminal::output::say;

/// How often the change is looked at.
const EVERY: Duration = Duration::from_millis(250);
const WAIT_SECONDS: u64 = 60;

/// Whom to ask, and how long to wait.
#[derive(Debug, clap::Args)]
pub(crate) struct ChangeOptions {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// How long to wait, in seconds or as a duration such as 5m. The change continues after a
    /// timeout.
    #[arg(long, default_value_t = WAIT_SECONDS, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
}

impl ChangeOptions {
    pub(crate) fn usual(coordinator: CoordinatorAddress) -> ChangeOptions {
        ChangeOptions { coordinator, wait: WAIT_SECONDS }
    }

    pub(crate) fn coordinator(&self) -> CoordinatorAddress {
        self.coordinator.clone()
    }
}

/// Requests the change at `path`, and waits until it is committed under both the old and the new quorum policy. `what`
/// names the change in messages.
pub(crate) fn change(what: &str, path: &str, options: ChangeOptions) -> anyhow::Result<ExitCode> {
    let api = Api::new(options.coordinator)?;
    let until = Instant::now() + Duration::from_secs(options.wait);
    let mut waiting = Waiting { until, last_printed: String::new() };
    let generation = loop {
        match api.post_json(path)? {
            Change::Joining { generation } => break generation,
            Change::Counts { generation } => {
                say(format!("{what}: nothing to change, generation {generation} is active"))?;
                return Ok(ExitCode::SUCCESS);
            }
            Change::Expected { why } if waiting.goes_on(&why)? => {}
            Change::Expected { why } => {
                let text = format!(
                    "{what}: nothing has changed after {} s: {why}; then run the command again",
                    options.wait
                );
                return Err(Coded::new(Code::CHANGE_REFUSED, text).into());
            }
        }
    };
    say(format!("{what}: the change to generation {generation} has begun"))?;
    loop {
        // The coordinator may be away for a moment; the change is in its store.
        let now = match api.status() {
            Ok(status) if status.generation >= Some(generation) => {
                say(format!("{what}: generation {generation} is active: {}", status.rule))?;
                return Ok(ExitCode::SUCCESS);
            }
            Ok(status) => why(&status),
            Err(_) => format!("{} does not answer", api.name()),
        };
        if !waiting.goes_on(&now)? {
            let text = format!(
                "the change to generation {generation} is not committed after {} s: {now}. It \
                 continues in the background; check `{}`",
                options.wait,
                api.status_command()
            );
            return Err(Coded::new(Code::CHANGE_NOT_COMMITTED, text).into());
        }
    }
}

struct Waiting {
    until: Instant,
    last_printed: String,
}

impl Waiting {
    /// Says `why`, once, and waits a little; `false`: it has been long enough.
    fn goes_on(&mut self, why: &str) -> std::io::Result<bool> {
        if why != self.last_printed {
            say(format!("waiting: {why}"))?;
            why.clone_into(&mut self.last_printed);
        }
        let goes_on = Instant::now() < self.until;
        if goes_on {
            std::thread::sleep(EVERY);
        }
        Ok(goes_on)
    }
}

/// Describes what the change is waiting for.
fn why(status: &Status) -> String {
    if !status.complete {
        format!(
            "for the source {} to start shipping and commit the change under the old and the new quorum policy",
            status.source
        )
    } else if status.waiting_for.is_empty() {
        "for the change to commit under the old and the new quorum policy".to_owned()
    } else {
        format!("for {}", status.waiting_for.join(", "))
    }
}
