//! `plimsoll protect on|off`, `plimsoll pause` and `plimsoll resume`.

use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::de::IgnoredAny;

use super::api::{Api, CoordinatorAddress};
use crate::coordinator::Status;
use crate::explain::{Code, Coded};
use crate::report::Protection;

const POLL: Duration = Duration::from_millis(50);

/// Make COMMITs wait for the quorum (on), or only observe the source (off).
///
/// Clients keep writing during the switch.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Whether to protect commits.
    #[arg(value_enum)]
    switch: Switch,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// How long to wait for the source to confirm, in seconds or as a duration such as 5m. The
    /// change stays in effect after a timeout.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = super::wait::seconds)]
    wait: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    /// COMMITs wait for the quorum, and a failed source can be replaced without loss.
    On,
    /// Observe mode: COMMITs never wait, and there is no automatic failover.
    Off,
}

/// Stores the mode and waits until the source has switched.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let api = Api::new(args.coordinator)?;
    let on = args.switch == Switch::On;
    api.post_json::<IgnoredAny>(if on { "/v1/protect/on" } else { "/v1/protect/off" })?;
    let began = Instant::now();
    loop {
        let Status { source, protection, reasons, members, .. } = api.get_json("/v1/status")?;
        if on && protection == Protection::Protected {
            return say(&format!(
                "protection is on: COMMITs at {source} wait for the quorum. Run `plimsoll doctor --fix` there, \
                 so that the server starts read-only"
            ));
        }
        if !on && reasons.iter().any(|reason| reason.code == Code::OBSERVE_MODE) {
            return say(&format!(
                "protection is off: COMMITs at {source} do not wait, and there is no automatic failover"
            ));
        }
        let absent = members.iter().any(|member| member.name == source && member.state == "gone");
        if absent || began.elapsed().as_secs() >= args.wait {
            let reasons: Vec<&str> = reasons.iter().map(|reason| &*reason.text).collect();
            let hint = match on {
                true => "It switches when it can; `plimsoll protect off` cancels that",
                false => "If COMMITs wait, run `plimsoll release --config FILE` on its host",
            };
            let text = format!(
                "the mode is stored, but {source} has not switched yet: {}. {hint}",
                reasons.join("; ")
            );
            return Err(Coded::new(Code::OBSERVE_MODE, text).into());
        }
        std::thread::sleep(POLL);
    }
}

/// Suspends automatic failover.
pub fn pause(coordinator: CoordinatorAddress) -> anyhow::Result<ExitCode> {
    Api::new(coordinator)?.post_json::<IgnoredAny>("/v1/pause")?;
    say("automatic failover is paused until `plimsoll resume`; `plimsoll switchover` still works")
}

/// Ends [`pause`].
pub fn resume(coordinator: CoordinatorAddress) -> anyhow::Result<ExitCode> {
    Api::new(coordinator)?.post_json::<IgnoredAny>("/v1/resume")?;
    say("automatic failover is no longer paused")
}

fn say(text: &str) -> anyhow::Result<ExitCode> {
    writeln!(std::io::stdout(), "{text}")?;
    Ok(ExitCode::SUCCESS)
}
