//! `plimsoll invite`: creates invitations, on the coordinator's host.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use plimsoll_node::config::{self, Config, JoinConfig};

use super::invitation::Invitation;
use super::invitation_refused;
use super::invitation_store::{InvitationStore, Record};
use super::service::check_joinable;
use crate::cli::terminal::default_config;
use crate::cli::terminal::failure::Usage;
use crate::cli::terminal::output::note;
use crate::wall_clock::Time;

/// The coordinator reads all of them for each connection.
const OPEN_MAX: usize = 64;
const VALID_MAX: Duration = Duration::from_secs(24 * 3600);

/// Print `plimsoll join` commands for new hosts, each with a single-use invitation.
///
/// Run it on a host with a coordinator; for a replica, that host also needs a server. Whoever has an invitation can get the cluster's secrets, so
/// treat it as a password until it is used or has expired. A PostgreSQL replica of a MySQL source can
/// use either kind.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// How many hosts with a server to invite. Default: 1, or 0 with --witnesses.
    #[arg(long, value_name = "COUNT")]
    replicas: Option<u8>,
    /// How many witnesses to invite. A witness stores the log and has no server.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    witnesses: u8,
    /// How long the invitations are valid, at most 24h.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = validity)]
    valid_for: Duration,
    /// The coordinator's configuration file. Default: $PLIMSOLL_CONFIG, or
    /// /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

fn validity(text: &str) -> Result<Duration, String> {
    let valid = config::duration(text)?;
    match valid.is_zero() || valid > VALID_MAX {
        true => Err("expected a duration above 0 and up to 24h".to_owned()),
        false => Ok(valid),
    }
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let replicas = usize::from(args.replicas.unwrap_or(u8::from(args.witnesses == 0)));
    let count = replicas + usize::from(args.witnesses);
    if count == 0 {
        return Err(Usage("pass --replicas or --witnesses with a count above 0".to_owned()).into());
    }
    let config = Config::load(&default_config::or(args.config)?)?;
    let join = config.coordinator.as_ref().and_then(|coordinator| coordinator.join.clone());
    let Some(JoinConfig { listen: address, data_dir, .. }) = join else {
        return Err(invitation_refused(format!(
            "{} has no coordinator.join: run this on the coordinator's host, or add that key there \
             and restart the coordinator",
            config.path.display()
        ))
        .into());
    };
    check_joinable(&config, replicas == 0)?;
    let postgres_source =
        config.agent.as_ref().is_some_and(|agent| agent.postgres_server().is_some());
    let store = InvitationStore::new(&data_dir);
    let _lock = store.lock()?;
    if store.count() + count > OPEN_MAX {
        let text = format!(
            "at most {OPEN_MAX} invitations can be open: ask for fewer, or wait until some expire"
        );
        return Err(invitation_refused(text).into());
    }
    let (pin, expires) =
        (store.pin()?, Time::now().micros() + i64::try_from(args.valid_for.as_micros())?);
    let valid = config::duration_text(args.valid_for);
    note(format!("Run each command as root on one new host. Each works once, within {valid}."));
    if config.cluster.tls.is_some() || config.http.is_some_and(|http| http.tls.is_some()) {
        note(
            "The cluster uses your own certificates: add --cert and --key with that host's certificate.",
        );
    }
    if replicas > 0 && postgres_source {
        note("On a host without a running server, give --data-directory DIR in place of --server.");
    } else if replicas > 0 {
        note("For a PostgreSQL replica, give --server postgres://USER@HOST/DATABASE instead.");
    }
    for witness in (0..count).map(|index| index >= replicas) {
        let invitation =
            Invitation { address: address.clone(), pin, secret: rand::random(), postgres_source };
        store.save(&invitation.secret, &Record { expires, witness, used_by: None })?;
        let role = match (witness, postgres_source) {
            (true, _) => "--witness",
            (false, true) => "--server postgres://postgres@localhost",
            (false, false) => "--server mysql://root@localhost",
        };
        writeln!(std::io::stdout(), "plimsoll join {role} --invitation {}", invitation.encode())?;
    }
    Ok(ExitCode::SUCCESS)
}
