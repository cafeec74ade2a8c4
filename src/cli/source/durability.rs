//! `plimsoll durability local|quorum`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use plimsoll_coordinator::{MemberStatus, Status};
use plimsoll_replication::report::Durability;
use serde::de::IgnoredAny;

use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::terminal::output::say_lines;

const POLL: Duration = Duration::from_millis(50);
/// For the servers to relax. One that may not do so keeps flushing, which is safe.
const RELAX_WITHIN: Duration = Duration::from_secs(3);

/// Choose whether MySQL and MariaDB flush at COMMIT, or only the quorum does.
///
/// Without an argument, it shows the setting and what each server does.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The new setting.
    #[arg(value_enum)]
    setting: Option<Setting>,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// With `local`: how long to wait until every server flushes again, in seconds or as a duration such as 5m.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
}

/// The values of the setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Setting {
    /// Each server flushes its binlog and redo log at every COMMIT, and so does the quorum. The default.
    Local,
    /// Only the quorum flushes, which is faster. After a power loss, a server that writes a binlog is seeded anew.
    Quorum,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (api, began) = (Api::new(args.coordinator)?, Instant::now());
    let within = match args.setting {
        None => Duration::ZERO,
        Some(Setting::Local) => {
            api.post_json::<IgnoredAny>("/v1/durability/local")?;
            Duration::from_secs(args.wait)
        }
        Some(Setting::Quorum) => {
            api.post_json::<IgnoredAny>("/v1/durability/quorum")?;
            RELAX_WITHIN
        }
    };
    loop {
        let status = api.status()?;
        let is_done = servers(&status).all(|member| match status.durability {
            Durability::Local => member.live && !member.flushes_relaxed,
            Durability::Quorum => member.not_relaxed.is_none(),
        });
        if is_done || began.elapsed() >= within {
            let lines = describe(&status);
            if !is_done && args.setting == Some(Setting::Local) {
                let text = format!(
                    "the setting is stored, but has not taken effect yet. durability: {}",
                    lines.join("; ")
                );
                return Err(Coded::new(Code::POWER_LOSS, text).into());
            }
            say_lines(format!("durability: {}", lines.join("\n")))?;
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(POLL);
    }
}

fn servers(status: &Status) -> impl Iterator<Item = &MemberStatus> {
    status.members.iter().filter(|member| member.engine.is_some() && member.postgres.is_none())
}

/// The setting and the relaxed servers, and then a line for each exception.
pub(crate) fn describe(status: &Status) -> Vec<String> {
    let relaxed = servers(status).filter(|member| member.live && member.flushes_relaxed);
    let relaxed: Vec<&str> = relaxed.map(|member| member.name.as_str()).collect();
    let setting = match status.durability {
        Durability::Local => "local",
        Durability::Quorum => "quorum",
    };
    let effect = match relaxed.is_empty() {
        true => "no agent reports relaxed flushes".to_owned(),
        false => format!("flushes are relaxed at {}", relaxed.join(", ")),
    };
    let exceptions = servers(status).filter_map(|member| match member.live {
        true => Some(format!("{} is not relaxed: {}", member.name, member.not_relaxed.as_ref()?)),
        false => Some(format!("{} is unknown: its agent is not reporting", member.name)),
    });
    std::iter::once(format!("{setting}; {effect}")).chain(exceptions).collect()
}
