//! `plimsoll join --router`: a router on a host of its own, or beside a member.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::ExitCode;

use anyhow::Context;
use plimsoll_node::config::{Config, ConfigFile, TlsMode};
use plimsoll_node::explain::MysqlOnly;

use super::{Args, Join, Role, check_coordinators, own_address};
use crate::cli::setup::address::Address;
use crate::cli::setup::channel::Channel;
use crate::cli::setup::files::{JOIN_KEY, Layout, SECRET, TOKEN};
use crate::cli::setup::inherited::Inherited;
use crate::cli::setup::{block_on, config_text, host_refused, invitation_refused};
use crate::cli::terminal::output::say;

/// As MySQL Router's.
pub(super) const DEFAULT_PORT: u16 = 6446;

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (layout, port) = (Layout::of(&args.host)?, args.port.unwrap_or(DEFAULT_PORT));
    let file = layout.config.display().to_string();
    let next = if !layout.is_configured()? {
        let invitation = super::invitation(&args)?;
        anyhow::ensure!(!invitation.postgres_source, MysqlOnly::Router.refusal());
        let start = layout.start_command();
        block_on(join(&Join { invitation, layout, role: Role::Witness, args }, port))?;
        format!("Wrote {file}. Start Plimsoll with {start}.")
    } else if let Some(router) = Config::load(&layout.config)?.router {
        return Ok(say(format!("{file} has a router at {} already; nothing was changed.", router.listen))?);
    } else {
        add_to_member(&layout, port)?;
        format!(
            "Added [router] to {file}. Start it with `systemctl reload plimsoll`, or with SIGHUP to `plimsoll up`."
        )
    };
    Ok(say(format!(
        "{next}\nApplications then connect to port {port}, with their accounts on the servers. Those accounts must \
         admit this host."
    ))?)
}

/// The host has the cluster's secrets already, so it needs no invitation.
fn add_to_member(layout: &Layout, port: u16) -> anyhow::Result<()> {
    let (config, file) = (Config::load(&layout.config)?, ConfigFile::read(&layout.config)?);
    let agent = config.into_agent()?;
    anyhow::ensure!(agent.postgres_server().is_none(), MysqlOnly::Router.refusal());
    let view = crate::agent::last_view(&wal::Disk::system(), &agent.data_dir);
    anyhow::ensure!(view.is_none_or(|view| !view.log_format.is_postgres()), MysqlOnly::Router.refusal());
    let host = agent.listen.rsplit_once(':').map_or("", |(host, _)| host);
    let address = Address::named(host).unwrap_or_else(|_| Address::detect());
    let tls = agent.server().map(|server| server.connection.tls.clone()).unwrap_or_default();
    let coordinators = crate::cli::client::discovery::wire_addresses(&file)?;
    let table = table(&address, port, &coordinators, &tls)?;
    layout.edit_config(&format!("{}\n{table}", file.text().trim_end()))
}

async fn join(join: &Join, port: u16) -> anyhow::Result<()> {
    let Join { args, layout, invitation, .. } = join;
    let named = args.host.address.as_deref().map(Address::named).transpose()?;
    layout.check_unused(true)?;
    let channel = Channel::open(invitation).await?;
    let address = own_address(named, &channel)?;
    let mut request = join.request(&address)?;
    let offer = channel.ask(&request).await?;
    anyhow::ensure!(offer.router, invitation_refused("the coordinator is too old for --router: upgrade it"));
    check_coordinators(&offer).await?;
    let inherited = Inherited::new(&offer.settings, &args.certificates, &address.host, layout)?;
    let table = table(&address, port, &offer.coordinators, &inherited.server_tls)?;

    let _lock = layout.create_config_directory()?;
    layout.write_secret(JOIN_KEY, &format!("{} {}", join.invitation_hash(), request.key))?;
    request.commit = true;
    let offer = Channel::open(invitation).await?.ask(&request).await?;
    let secrets = offer.secrets.context("the reply lacks the secrets")?;
    layout.write_secret(SECRET, &secrets.cluster)?;
    layout.write_secret(TOKEN, &secrets.http)?;
    let keys = inherited.write(layout, &secrets.read_token, "")?;
    layout.write_config(&(config_text::cluster(&offer.cluster, &keys) + &table))
}

/// `[router]`. Applications on this host reach it at the loopback address too.
fn table(address: &Address, port: u16, coordinators: &[String], tls: &TlsMode) -> anyhow::Result<String> {
    let http = port.checked_add(1).ok_or_else(|| host_refused("the router needs the port after --port too"))?;
    let any = Address::of(if address.ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() });
    any.check_ports(port, 2, "--port")?;
    Ok(config_text::router((&any.with_port(port), &address.with_port(http)), coordinators, tls))
}
