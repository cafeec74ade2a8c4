//! `plimsoll join --router`: a router on a host of its own, or beside a member.

use std::process::ExitCode;

use anyhow::Context;
use plimsoll_node::config::{Config, ConfigFile, RouterConfig};
use plimsoll_node::explain::MysqlOnly;

use super::{Args, Join, Role, check_coordinators, own_address};
use crate::setup::host::address::Address;
use crate::setup::host::client_ports::{ROUTER_PORT, RouterListeners};
use crate::setup::host::config_text;
use crate::setup::host::file_names::{JOIN_KEY, SECRET, TOKEN};
use crate::setup::host::files::{Layout, create_role_dir, edit_config};
use crate::setup::host::inherited::Inherited;
use crate::setup::invitations::channel::{Channel, Offer, Request};
use crate::setup::{block_on, host_refused};
use crate::terminal::output::say_lines;

const RELOAD: &str = "`systemctl reload plimsoll`, or with SIGHUP to `plimsoll up`";

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (layout, port) = (Layout::of(&args.host)?, args.port.unwrap_or(ROUTER_PORT));
    let (file, start) = (layout.config.display().to_string(), layout.start_command());
    let connect = format!(
        "Applications then connect to port {port}, with their accounts on the servers. Those accounts must admit this host."
    );
    let config = layout.is_configured()?.then(|| Config::load(&layout.config)).transpose()?;
    let summary = match config {
        None => {
            let join =
                Join { invitation: super::invitation(&args)?, layout, role: Role::Witness, args };
            block_on(set_up(&join, port))?;
            format!("Wrote {file}. Start Plimsoll with {start}.\n{connect}")
        }
        Some(config) => match &config.router {
            None => {
                add_to_member(&layout, config, port)?;
                format!("Added [router] to {file}. Start it with {RELOAD}.\n{connect}")
            }
            Some(router)
                if args.port.is_some() && !router.listen.ends_with(&format!(":{port}")) =>
            {
                change_port(&layout, router, port)?;
                format!("Changed the router's port in {file}. Apply that with {RELOAD}.\n{connect}")
            }
            Some(_) => repeat(args, layout, &config)?,
        },
    };
    say_lines(summary)?;
    Ok(ExitCode::SUCCESS)
}

/// A router without an agent beside it takes a new invitation as a request for the current secrets.
fn repeat(args: Args, layout: Layout, config: &Config) -> anyhow::Result<String> {
    let unchanged =
        format!("{} has a router already; nothing was changed.", layout.config.display());
    let given = config.agent.is_none().then(|| super::given_invitation(&args, false));
    let Some(invitation) = given.transpose()?.flatten() else { return Ok(unchanged) };
    let join = Join { invitation, layout, role: Role::Witness, args };
    if join.earlier_key()?.is_some() {
        return Ok(unchanged);
    }
    block_on(renew_secrets(&join, config))?;
    Ok(format!("This router has the cluster's current secrets again. Apply them with {RELOAD}."))
}

fn change_port(layout: &Layout, router: &RouterConfig, port: u16) -> anyhow::Result<()> {
    let file = ConfigFile::read(&layout.config)?;
    let new = RouterListeners::check(&Address::of_listener(&router.listen), port, "--port")?;
    let mut config: toml_edit::DocumentMut = file.text().parse()?;
    config["router"]["listen"] = toml_edit::value(new.clients);
    if router.http.is_some() {
        config["router"]["http"] = toml_edit::value(new.http);
    }
    edit_config(&layout.config, &config.to_string())
}

/// The host has the cluster's secrets already, so it needs no invitation.
fn add_to_member(layout: &Layout, config: Config, port: u16) -> anyhow::Result<()> {
    let (agent, file) = (config.into_agent()?, ConfigFile::read(&layout.config)?);
    let view = crate::agent::last_view(&wal::Disk::system(), &agent.data_dir);
    let is_postgres =
        agent.postgres_server().is_some() || view.is_some_and(|view| view.log_format.is_postgres());
    anyhow::ensure!(!is_postgres, MysqlOnly::Router.refusal());
    let listeners = RouterListeners::check(&Address::of_listener(&agent.listen), port, "--port")?;
    let tls = agent.server().map(|server| server.connection.tls.clone()).unwrap_or_default();
    let coordinators = crate::client::discovery::wire_addresses(&file)?;
    let directory = create_role_dir(&agent.data_dir, "router")?;
    let table = config_text::router(&listeners, &coordinators, &directory, &tls);
    edit_config(&layout.config, &format!("{}\n{table}", file.text().trim_end()))
}

/// Checks the invitation without using it. Also returns this host's address.
async fn ask(join: &Join) -> anyhow::Result<(Request, Offer, Address)> {
    anyhow::ensure!(!join.invitation.postgres_source, MysqlOnly::Router.refusal());
    let named = join.args.host.address.as_deref().map(Address::named).transpose()?;
    let channel = Channel::open(&join.invitation).await?;
    let address = own_address(named, &channel)?;
    let request = join.request(&address)?;
    let offer = channel.ask(&request).await?;
    Ok((request, offer, address))
}

/// Uses the invitation, and writes the cluster secret and the token. Returns the read-only token.
async fn fetch_secrets(join: &Join, request: &Request) -> anyhow::Result<String> {
    let commit = Request { commit: true, ..request.clone() };
    let offer = Channel::open(&join.invitation).await?.ask(&commit).await?;
    let secrets = offer.secrets.context("the reply lacks the secrets")?;
    join.layout.write_secret(SECRET, &secrets.cluster)?;
    join.layout.write_secret(TOKEN, &secrets.http)?;
    Ok(secrets.read_token)
}

fn save_key(join: &Join, request: &Request) -> anyhow::Result<()> {
    join.layout.write_secret(JOIN_KEY, &format!("{} {}", join.invitation_hash(), request.key))
}

async fn set_up(join: &Join, port: u16) -> anyhow::Result<()> {
    let Join { args, layout, .. } = join;
    layout.check_unused(true)?;
    let (request, offer, address) = ask(join).await?;
    check_coordinators(&offer).await?;
    let inherited = Inherited::new(&offer.settings, &args.certificates, &address.host, layout)?;
    let listeners = RouterListeners::check(&address, port, "--port")?;

    let _lock = layout.create_config_directory()?;
    let table =
        layout.router_table(Some(&listeners), &offer.coordinators, &inherited.server_tls)?;
    save_key(join, &request)?;
    let keys = inherited.write(layout, &fetch_secrets(join, &request).await?, "")?;
    layout.write_config(&(config_text::cluster(&offer.cluster, &keys) + &table))
}

/// For a router that was stopped during `plimsoll rotate`.
async fn renew_secrets(join: &Join, config: &Config) -> anyhow::Result<()> {
    let (request, offer, _) = ask(join).await?;
    let text = format!(
        "this router belongs to the cluster {}; run `plimsoll leave` first",
        config.cluster.name
    );
    anyhow::ensure!(offer.cluster == config.cluster.name, host_refused(text));
    fetch_secrets(join, &request).await?;
    save_key(join, &request)
}
