//! `plimsoll invite`: creates invitations.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use plimsoll_node::config::{self, Config, ConfigFile, JoinConfig};
use plimsoll_node::explain::MysqlOnly;

use super::processes::remote_invitation;
use crate::setup::invitation_refused;
use crate::setup::invitations::invitation::Invitation;
use crate::setup::invitations::service::check_joinable;
use crate::setup::invitations::store::{InvitationStore, Record};
use crate::terminal::default_config;
use crate::terminal::failure::Usage;
use crate::terminal::output::note;
use crate::wall_clock::Time;

/// The coordinator reads all of them for each connection.
const OPEN_MAX: usize = 64;
const VALID_MAX: Duration = Duration::from_secs(24 * 3600);

/// Print `plimsoll join` commands for new hosts, each with a single-use invitation.
///
/// Run it on a host with a coordinator. Whoever has an invitation can get the cluster's secrets, so
/// treat it as a password until it is used or has expired. A PostgreSQL replica of a MySQL source can
/// use either kind.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// How many hosts with a server to invite. Default: 1, or 0 with --witnesses or --routers.
    #[arg(long, value_name = "COUNT")]
    replicas: Option<u8>,
    /// How many witnesses to invite. A witness stores the log and has no server.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    witnesses: u8,
    /// How many hosts to invite that run only a router.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    routers: u8,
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
    let (witnesses, routers) = (usize::from(args.witnesses), usize::from(args.routers));
    let replicas = args.replicas.map_or(usize::from(witnesses + routers == 0), usize::from);
    if replicas + witnesses + routers == 0 {
        return Err(Usage(
            "pass --replicas, --witnesses or --routers with a count above 0".to_owned(),
        )
        .into());
    }
    let path = default_config::or(args.config)?;
    let (config, valid) = (Config::load(&path)?, config::duration_text(args.valid_for));
    let mut invitations = Vec::new();
    if lacks_password(&config) {
        for _ in 0..replicas {
            let text = remote_invitation(&ConfigFile::read(&path)?, &valid)?;
            invitations.push(Invitation::parse(&text).map_err(invitation_refused)?);
        }
    }
    let postgres_source =
        has_postgres_server(&config) || invitations.iter().any(|one| one.postgres_source);
    anyhow::ensure!(routers == 0 || !postgres_source, MysqlOnly::Router.refusal());
    let own = (replicas - invitations.len(), witnesses + routers);
    invitations.extend(issue(&config, own, args.valid_for)?);

    note(format!(
        "Run each command as root on one new host, in bash or zsh. Each works once, within {valid}."
    ));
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
    for (index, invitation) in invitations.iter().enumerate() {
        let role = match index {
            _ if index >= replicas + witnesses => "--router",
            _ if index >= replicas => "--witness",
            _ if postgres_source => "--server postgres://postgres@localhost",
            _ => "--server mysql://root@localhost",
        };
        // An argument would be in the process list.
        writeln!(std::io::stdout(), "plimsoll join {role} <<< {}", invitation.encode())?;
    }
    Ok(ExitCode::SUCCESS)
}

/// A replica's invitation, for `plimsoll invite` on a host that has no server.
pub(super) fn for_another_host(config: &Config, valid_for: &str) -> anyhow::Result<String> {
    let issued = issue(config, (1, 0), validity(valid_for).map_err(invitation_refused)?)?;
    Ok(issued.iter().map(Invitation::encode).collect())
}

/// Whether this host has joined without a server.
fn lacks_password(config: &Config) -> bool {
    config.coordinator.as_ref().is_some_and(|table| table.managed_etcd.is_some())
        && config.agent.as_ref().is_some_and(|agent| agent.server_connection().is_none())
}

fn has_postgres_server(config: &Config) -> bool {
    config.agent.as_ref().is_some_and(|agent| agent.postgres_server().is_some())
}

/// Stores the invitations for replicas, and then those for hosts that get no database password.
fn issue(
    config: &Config,
    (replicas, others): (usize, usize),
    valid_for: Duration,
) -> anyhow::Result<Vec<Invitation>> {
    let join = config.coordinator.as_ref().and_then(|coordinator| coordinator.join.clone());
    let Some(JoinConfig { listen: address, data_dir, .. }) = join else {
        return Err(invitation_refused(format!(
            "{} has no coordinator.join: run this on a host with a coordinator, or add that key there \
             and restart the coordinator",
            config.path.display()
        ))
        .into());
    };
    check_joinable(config, replicas == 0)?;
    let store = InvitationStore::new(&data_dir);
    let _lock = store.lock()?;
    if store.count() + replicas + others > OPEN_MAX {
        let text = format!(
            "at most {OPEN_MAX} invitations can be open: ask for fewer, or wait until some expire"
        );
        return Err(invitation_refused(text).into());
    }
    let (pin, expires) =
        (store.pin()?, Time::now().micros() + i64::try_from(valid_for.as_micros())?);
    let postgres_source = has_postgres_server(config);
    let one = |index| {
        let invitation =
            Invitation { address: address.clone(), pin, secret: rand::random(), postgres_source };
        store.save(
            &invitation.secret,
            &Record { expires, witness: index >= replicas, used_by: None },
        )?;
        Ok(invitation)
    };
    (0..replicas + others).map(one).collect()
}
