//! `plimsoll cutover`: makes a replica the source in place of an external one, and this host a witness.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use plimsoll_coordinator::{MemberStatus, Status};
use plimsoll_mysql_backend::doctor::missing_to_see_all;
use plimsoll_node::config::{Config, ConfigFile, ServerConfig};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::cli::inspect::verify;
use crate::cli::source::switchover::opens;
use crate::client::agents::{Agents, has_server};
use crate::client::api::{Api, CoordinatorAddress};
use crate::explain::{Code, Coded};
use crate::server::Session;
use crate::setup::external::{IS_REPLICA, REPLICA_PASSWORD, replicates};
use crate::setup::host::config_text;
use crate::setup::host::file_names::PASSWORD;
use crate::setup::host::files;
use crate::setup::mysql::login::TIMEOUT;
use crate::setup::{block_on, confirm, list};
use crate::terminal::default_config;
use crate::terminal::durations::seconds;
use crate::terminal::escape::clean;
use crate::terminal::failure::Usage;
use crate::terminal::output::{note, say};

const POLL: Duration = Duration::from_millis(100);
const OPENS_WITHIN_SECONDS: u64 = 60;

/// Move from an external source to a replica, which becomes the source of an ordinary cluster.
///
/// Run it on the host of `init --external`. It compares the replica with the source, waits until you have
/// stopped all writes, and makes the replica writable. This host becomes a witness. The external server is not
/// changed, and later writes there are not replicated.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The replica to promote. Needed if there are several.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// How long the source must have had no write, in seconds or as a duration such as 1m.
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = seconds)]
    quiet: u64,
    /// How long to wait for that, in seconds or as a duration such as 1h.
    #[arg(long, default_value_t = 600, value_name = "SECONDS", value_parser = seconds)]
    wait: u64,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// The configuration file. Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(args.quiet >= 2, Usage("--quiet must be at least 2 seconds".to_owned()));
    let path = std::path::absolute(default_config::or(args.config.clone())?)?;
    let config = Config::load(&path)?;
    let own = config.agent.as_ref().and_then(|agent| Some((&agent.name, agent.server()?)));
    let (name, server) = own.filter(|(_, server)| server.connection.external).ok_or_else(|| {
        refused("this host has no external source: run this on the host of `init --external`")
    })?;
    let coordinator = CoordinatorAddress::of(&path);
    let agents = Agents::of(coordinator.clone(), TIMEOUT)?;
    // Otherwise an earlier run was interrupted.
    if agents.status.source == name.as_str() {
        let to = target(&agents.status, args.to.as_deref())?;
        check_source(&server.connection)?;
        let same = verify::run(verify::Args::of_replica(coordinator.clone(), to.to_owned()))?;
        let text = format!(
            "{to} is not proven equal to the source. `plimsoll member rebuild {to}` copies it again"
        );
        anyhow::ensure!(same == ExitCode::SUCCESS, refused(text));
        let changes = [
            format!("Wait until the source has had no write for {} s.", args.quiet),
            format!(
                "Make {to} the source. LATER WRITES AT THE EXTERNAL SERVER ARE NOT REPLICATED."
            ),
            "Make this host a witness, which has no binlog port.".to_owned(),
        ];
        list("Changes", &changes)?;
        confirm(args.yes, "\nMake these changes?", "--yes")?;
        wait_until_quiet(&agents, agents.with_database(name.as_str())?, &args)?;
        let (api, began) = (Api::new(coordinator)?, Instant::now());
        api.post_json::<IgnoredAny>(&format!("/v1/cutover?to={to}"))?;
        opens(&api, name.as_str(), to, began, OPENS_WITHIN_SECONDS)?;
        say(format!(
            "Point your applications at {to}, and stop the external server or make it read-only. If you have stopped \
             the event scheduler, start it on {to}."
        ))?;
    }
    become_witness(&path)?;
    say(
        "Restart Plimsoll on this host. Then add members with `plimsoll invite` on the source's host, and run `plimsoll protect on`.",
    )?;
    Ok(ExitCode::SUCCESS)
}

fn refused(text: impl Into<String>) -> Coded {
    Coded::new(Code::CUTOVER, text)
}

fn target<'a>(status: &'a Status, named: Option<&str>) -> Result<&'a str, Coded> {
    let replicas = status.members.iter().filter(|one| one.name != status.source && has_server(one));
    let names: Vec<&str> = replicas.map(|one| one.name.as_str()).collect();
    match (&names[..], named) {
        ([], _) => {
            Err(refused("there is no MySQL or MariaDB replica: add one with `plimsoll invite`"))
        }
        ([only], None) => Ok(only),
        _ => names.iter().copied().find(|name| Some(*name) == named).ok_or_else(|| {
            refused(clean(&format!("pass --to with one of the replicas: {}", names.join(", "))))
        }),
    }
}

/// A server hides what an account may not see, so `verify` would find nothing missing.
fn check_source(server: &ServerConfig) -> anyhow::Result<()> {
    let (missing, is_replica) = block_on(async {
        let mut session = Session::open(server, TIMEOUT).await?;
        let missing = missing_to_see_all(&mut session).await?;
        let is_replica = replicates(&mut session).await?;
        session.close().await;
        Ok((missing, is_replica))
    })?;
    anyhow::ensure!(!is_replica, refused(IS_REPLICA));
    let text = format!(
        "the source's account {} cannot see all views, triggers and events, so the replica may lack some. \
         Grant it {} ON *.*, without partial revokes on the schemas that hold data",
        server.user,
        missing.join(", ")
    );
    anyhow::ensure!(missing.is_empty(), refused(text));
    Ok(())
}

fn wait_until_quiet(agents: &Agents, source: &MemberStatus, args: &Args) -> anyhow::Result<()> {
    #[derive(Deserialize)]
    struct AgentStatus {
        quiet_ms: Option<u64>,
    }
    note("waiting until writes at the source have stopped; stop your applications now");
    let began = Instant::now();
    loop {
        let AgentStatus { quiet_ms } = agents.get(source, "/v1/status")?;
        let quiet = Duration::from_millis(quiet_ms.unwrap_or(0));
        if quiet.as_secs() >= args.quiet {
            return Ok(());
        }
        let text = "the source still takes writes, or cannot be read; see `plimsoll tail` and `plimsoll status`";
        anyhow::ensure!(began.elapsed().saturating_sub(quiet).as_secs() < args.wait, refused(text));
        std::thread::sleep(POLL);
    }
}

fn become_witness(path: &Path) -> anyhow::Result<()> {
    let file = ConfigFile::read(path)?;
    let by_hand = "the cutover is done; remove [agent.server] and [agent.binlog] from the configuration yourself";
    let mut config: toml_edit::DocumentMut = file.text().parse().context(refused(by_hand))?;
    let agent = config["agent"].as_table_like_mut().context(refused(by_hand))?;
    agent.remove("server");
    agent.remove("binlog");
    files::edit_config(path, &config.to_string()).context(refused(by_hand))?;
    for name in [PASSWORD, REPLICA_PASSWORD] {
        if file.text().starts_with(config_text::HEADER) {
            drop(std::fs::remove_file(path.with_file_name(name)));
        }
    }
    Ok(())
}
