//! `plimsoll reader`, and the binlog readers in `plimsoll status`.

use std::num::NonZeroU32;
use std::process::ExitCode;
use std::time::Duration;

use plimsoll_binlog_server::consumer_name;
use plimsoll_coordinator::Status;
use plimsoll_node::explain::MysqlOnly;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::client::agents::Agents;
use crate::client::api::CoordinatorAddress;
use crate::client::discovery::of_member;
use crate::explain::{Code, Coded};
use crate::terminal::output::say;

const TIMEOUT: Duration = Duration::from_secs(15);

/// Make retention wait for a native replica or CDC tool that reads a binlog port.
///
/// `plimsoll status` lists the connected readers.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Keep the transactions that this reader has not received, on every member.
    ///
    /// Creates the consumer `binlog-SERVER_ID`, whose offset follows the reader. `agent.keep_free` still applies.
    Keep(Reader),
    /// Stop keeping transactions for this reader.
    Forget(Reader),
}

#[derive(Debug, clap::Args)]
struct Reader {
    /// The reader's `server_id`.
    server_id: NonZeroU32,
    #[command(flatten)]
    coordinator: CoordinatorAddress,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let keep = matches!(args.action, Action::Keep(_));
    let (Action::Keep(reader) | Action::Forget(reader)) = args.action;
    let agents = Agents::of_mysql(MysqlOnly::ChangeFeed, reader.coordinator, TIMEOUT)?;
    let (id, name) = (reader.server_id, consumer_name(reader.server_id.get()));
    if !keep && !agents.status.consumers.iter().any(|consumer| consumer.name == name.as_str()) {
        let text =
            format!("nothing is kept for the reader {id}; `plimsoll status` lists the consumers");
        return Err(Coded::new(Code::CONSUMER, text).into());
    }
    let member = agents.status.members.iter().find(|member| member.live);
    let member =
        member.ok_or_else(|| Coded::new(Code::MEMBER_AWAY, "no agent is connected; start one"))?;
    agents.post::<IgnoredAny>(
        member,
        "/v1/binlog/retention",
        &json!({ "server_id": id, "keep": keep }),
    )?;
    say(match keep {
        true => format!("Retention now waits for the reader {id}, as the consumer {name}."),
        false => format!("Retention no longer waits for the reader {id}."),
    })?;
    Ok(ExitCode::SUCCESS)
}

/// The binlog ports, and a line for each reader.
pub(super) fn status_lines(status: &Status) -> Vec<(&'static str, String)> {
    let (mut ports, mut readers) = (Vec::new(), Vec::new());
    for member in &status.members {
        let Some(binlog) = &member.binlog else { continue };
        ports.push(of_member(&binlog.listen, &member.listen));
        readers.extend(binlog.readers.iter().map(|reader| {
            let text = format!(
                "server_id {} ({}@{}) on {} at {}: {} records, {:.1} s behind",
                reader.server_id,
                reader.user,
                reader.address,
                member.name,
                reader.position,
                reader.lag_records,
                Duration::from_millis(reader.lag_ms).as_secs_f64()
            );
            ("reader", text)
        }));
    }
    let ports = (!ports.is_empty()).then(|| ("binlog ports", ports.join(", ")));
    ports.into_iter().chain(readers).collect()
}
