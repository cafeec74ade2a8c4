//! `plimsoll join --router`: a router on a host of its own, or beside a member.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::ExitCode;

use anyhow::Context;
use plimsoll_node::config::{Config, ConfigFile};
use plimsoll_node::explain::MysqlOnly;

use super::{Args, Join, Role, check_coordinators, own_address};
use crate::setup::host::address::Address;
use crate::setup::host::config_text;
use crate::setup::host::files::{JOIN_KEY, Layout, SECRET, TOKEN, create_role_dir, edit_config};
use crate::setup::host::inherited::Inherited;
use crate::setup::invitations::channel::{Channel, Offer, Request};
use crate::setup::{block_on, host_refused, invitation_refused};
use crate::terminal::output::say_lines;

/// As MySQL Router's.
const DEFAULT_PORT: u16 = 6446;

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (layout, port) = (Layout::of(&args.host)?, args.port.unwrap_or(DEFAULT_PORT));
    let (file, start) = (layout.config.display().to_string(), layout.start_command());
    let reload = "`systemctl reload plimsoll`, or with SIGHUP to `plimsoll up`";
    let connect = format!(
        "Applications then connect to port {port}, with their accounts on the servers. Those accounts must admit this host."
    );
    let config = layout.is_configured()?.then(|| Config::load(&layout.config)).transpose()?;
    let unchanged = format!("{file} has a router already; nothing was changed.");
    let said = match config {
        None => {
            let join =
                Join { invitation: super::invitation(&args)?, layout, role: Role::Witness, args };
            block_on(set_up(&join, port))?;
            format!("Wrote {file}. Start Plimsoll with {start}.\n{connect}")
        }
        Some(config) if config.router.is_none() => {
            add_to_member(&layout, config, port)?;
            format!("Added [router] to {file}. Start it with {reload}.\n{connect}")
        }
        Some(config) => {
            let invitation =
                config.agent.is_none().then(|| super::invitation(&args).ok()).flatten();
            match invitation.map(|invitation| Join {
                invitation,
                layout,
                role: Role::Witness,
                args,
            }) {
                Some(join) if join.earlier_key()?.is_none() => {
                    block_on(renew_secrets(&join, &config))?;
                    format!(
                        "This router has the cluster's current secrets again. Apply them with {reload}."
                    )
                }
                _ => unchanged,
            }
        }
    };
    say_lines(said)?;
    Ok(ExitCode::SUCCESS)
}

/// The host has the cluster's secrets already, so it needs no invitation.
fn add_to_member(layout: &Layout, config: Config, port: u16) -> anyhow::Result<()> {
    let (agent, file) = (config.into_agent()?, ConfigFile::read(&layout.config)?);
    let view = crate::agent::last_view(&wal::Disk::system(), &agent.data_dir);
    let is_postgres =
        agent.postgres_server().is_some() || view.is_some_and(|view| view.log_format.is_postgres());
    anyhow::ensure!(!is_postgres, MysqlOnly::Router.refusal());
    let (listen, http) = listeners(&Address::of_listener(&agent.listen), port)?;
    let tls = agent.server().map(|server| server.connection.tls.clone()).unwrap_or_default();
    let coordinators = crate::client::discovery::wire_addresses(&file)?;
    let directory = create_role_dir(&agent.data_dir, "router")?;
    let table = config_text::router((&listen, &http), &coordinators, &directory, &tls);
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
    anyhow::ensure!(
        offer.router,
        invitation_refused("the coordinator is too old for --router: upgrade it")
    );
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
    let (listen, http) = listeners(&address, port)?;

    let _lock = layout.create_config_directory()?;
    let directory = layout.create_router_dir()?;
    let table = config_text::router(
        (&listen, &http),
        &offer.coordinators,
        &directory,
        &inherited.server_tls,
    );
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

/// `router.listen` and `router.http`. Applications on this host reach the first at the loopback address too.
fn listeners(address: &Address, port: u16) -> anyhow::Result<(String, String)> {
    let http = port
        .checked_add(1)
        .ok_or_else(|| host_refused("the router needs the port after --port too"))?;
    let any = Address::of(if address.ip.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    });
    any.check_ports(port, 2, "--port")?;
    Ok((any.with_port(port), address.with_port(http)))
}
