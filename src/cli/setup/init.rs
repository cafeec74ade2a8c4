//! `plimsoll init`: a new cluster, with one existing server as its source.

use std::process::ExitCode;

use plimsoll_node::config::Config;

use crate::client::discovery::dashboard;
use crate::cluster::MemberName;
use crate::doctor::Verdict;
use crate::server;
use crate::server::startup::Startup;
use crate::setup::external::{self, REPLICA_PASSWORD};
use crate::setup::host::address::Address;
use crate::setup::host::client_ports;
use crate::setup::host::config_text::{self, Host, Keys};
use crate::setup::host::coordinator_table::{DEFAULT_PORT, Ports};
use crate::setup::host::file_names::{PASSWORD, READ_TOKEN, SECRET, TOKEN};
use crate::setup::host::files::{Layout, disk_size};
use crate::setup::mysql::login::{Admin, is_same_server};
use crate::setup::mysql::prepare::{Member, Preparation};
use crate::setup::mysql::{accounts, startup};
use crate::setup::postgres_source;
use crate::setup::postgres_source::local_server::LocalServer;
use crate::setup::postgres_source::source::{self, NewSource};
use crate::setup::url::{AdminUrl, ExternalUrl, PostgresUrl, ServerUrl};
use crate::setup::{HostArgs, confirm, first_port, host_refused, random_secret, server_refused};
use crate::terminal::failure::Usage;
use crate::terminal::output::{say, say_lines};

/// Create a cluster, with the server on this host or an external one as its source.
///
/// Shows the settings and accounts that the server needs, asks, applies them, and writes the
/// configuration and the secrets. If the server must be restarted, it says so: restart it and run the
/// command again. The cluster begins in observe mode, in which commits never wait for Plimsoll.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The server and an administrator's account: `mysql://USER@localhost` for the default socket,
    /// `mysql://USER@HOST:PORT`, or `mysql://USER@localhost?socket=PATH`. `mariadb://` is the same.
    /// For PostgreSQL, a superuser: `postgres://USER@localhost` for the default socket,
    /// `postgres://USER@HOST:PORT/DATABASE`, or `postgres://USER@localhost:PORT?host=SOCKET_DIRECTORY`.
    #[arg(long, value_name = "URL")]
    source: String,
    /// The source is a MySQL or MariaDB server that others administer, on any host. Plimsoll changes nothing
    /// there, and keeps the URL's account, which needs SELECT, REPLICATION SLAVE and REPLICATION CLIENT. For
    /// TLS with a verified certificate, add `?ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE` to the URL.
    #[arg(long, conflicts_with_all = ["option_file", "replica_binlog", "router_port"])]
    external: bool,
    /// The cluster's name.
    #[arg(long, value_name = "NAME", default_value = "plimsoll")]
    cluster: String,
    /// The coordinator's port for agents. The dashboard and HTTP API get the next port,
    /// `plimsoll join` the port after that, and etcd two more.
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT, value_parser = first_port())]
    coordinator_port: u16,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    postgres: postgres_source::Options,
}

enum Source {
    Mysql(ServerUrl),
    External(ExternalUrl),
    Postgres(AdminUrl),
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let url = match PostgresUrl::is_meant(&args.source) {
        _ if args.external => ExternalUrl::parse(&args.source).and_then(|url| match url.database {
            Some(_) => Err("the URL must not name a database: all are replicated".to_owned()),
            None => Ok(Source::External(url)),
        }),
        true => AdminUrl::parse(&args.source).map(Source::Postgres),
        false => ServerUrl::parse(&args.source).map(Source::Mysql),
    };
    let url = url.map_err(|why| Usage(format!("--source: {why}")))?;
    args.postgres.check(matches!(url, Source::Postgres(_)), &args.host)?;
    MemberName::new(args.cluster.as_str()).map_err(|bad| Usage(format!("--cluster: {bad}")))?;
    if args.coordinator_port.abs_diff(args.host.agent_port) < 3 {
        return Err(
            Usage("--agent-port and --coordinator-port must be at least 3 apart".into()).into()
        );
    }
    let layout = Layout::of(&args.host)?;
    if layout.is_configured()? {
        crate::setup::block_on(check_repeated(&url, &layout))?;
        say(format!("{} is already set up; nothing was changed.", layout.config.display()))?;
    } else {
        crate::setup::block_on(init(&args, &url, &layout))?;
        say_lines(format!("\nWrote {}. The cluster is in observe mode.", layout.config.display()))?;
    }
    let start = layout.start_command();
    say(format!("Start Plimsoll with {start}. Then add hosts with `plimsoll invite`."))?;
    let config = Config::load(&layout.config)?;
    if let Some(router) = config.router {
        say(format!("Point your applications at the router, {}.", router.listen))?;
    }
    if let Some(coordinator) = config.coordinator {
        let (url, token) = (dashboard(&coordinator), layout.beside_config(TOKEN));
        say(format!(
            "The dashboard is then at {url}. Sign in with the token in {}.",
            token.display()
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn check_repeated(url: &Source, layout: &Layout) -> anyhow::Result<()> {
    let config = Config::load(&layout.config)?;
    let first = config.coordinator.as_ref().is_some_and(|table| table.is_first_host());
    let agent = config.agent.as_ref().filter(|_| first);
    let mysql = agent.and_then(|agent| agent.server());
    let same = match (url, mysql, agent.and_then(|agent| agent.postgres_server())) {
        (Source::Mysql(url), Some(server), _) => is_same_server(url, &server.connection).await?,
        (Source::External(url), Some(server), _) => {
            external::is_same_server(url, &server.connection)?
        }
        (Source::Postgres(url), _, Some(server)) => postgres_source::is_same_server(url, server),
        _ => false,
    };
    if same {
        return Ok(());
    }
    Err(host_refused(format!(
        "{} already configures another member or server; to set up a second one on this host, pass \
         --config with a file in another directory",
        layout.config.display()
    ))
    .into())
}

async fn init(args: &Args, url: &Source, layout: &Layout) -> anyhow::Result<()> {
    let (cluster, name) = (args.cluster.as_str(), &args.host.member_name()?);
    let address =
        &args.host.address.as_deref().map_or_else(|| Ok(Address::detect()), Address::named)?;
    let host = Host { cluster, name, address, agent_port: args.host.agent_port };
    match url {
        Source::Mysql(url) => Box::pin(init_mysql(args, url, &host, layout)).await,
        Source::External(url) => Box::pin(init_external(args, url, &host, layout)).await,
        Source::Postgres(url) => Box::pin(init_postgres(args, url, &host, layout)).await,
    }
}

async fn init_mysql(
    args: &Args,
    url: &ServerUrl,
    host: &Host<'_>,
    layout: &Layout,
) -> anyhow::Result<()> {
    let mut admin = Admin::log_in(url, args.host.password_file.as_deref()).await?;
    accounts::check_no_member(&mut admin.session).await?;
    if layout.secret(PASSWORD)?.is_none() {
        accounts::check_no_account(&mut admin.session, accounts::USER).await?;
    }
    if server::is_read_only(&mut admin.session).await? {
        let text = "this server is read-only: name the server that takes your writes, or pass --external to only read it";
        return Err(server_refused(text).into());
    }
    let ports = check_host(args, host, layout)?;
    let Host { cluster, name, address, .. } = *host;
    let member = Member { cluster, name, address, source: None, server_tls: false };
    let server = Preparation::inspect(&mut admin, &args.host, &member).await?;
    server.show(accounts::USER)?;
    say_lines(
        "\nThe flush settings, semi-sync and GTIDs stay as they are until `plimsoll protect on`.",
    )?;
    confirm(args.host.yes, "\nMake these changes?", "--yes")?;

    let _lock = layout.create(true)?;
    server.apply(&mut admin, &layout.config).await?;
    let password = keep_secrets(layout)?;
    accounts::create(&mut admin, &server.connection, (accounts::USER, &password)).await?;
    let as_before = Startup::AsConfigured { scheduler_was_off: false };
    startup::install(&mut admin.session, &server.option_file.path, as_before, false).await?;
    admin.session.close().await;
    let table = config_text::server(
        &server.connection,
        accounts::USER,
        &server.option_file.path,
        server.replica_binlog,
    ) + &config_text::binlog(server.binlog.as_deref());
    let coordinators = [host.address.with_port(ports.first)];
    let router =
        layout.router_table(server.router.as_ref(), &coordinators, &server.connection.tls)?;
    write_config(ports, host, layout, table + &router)
}

async fn init_external(
    args: &Args,
    url: &ExternalUrl,
    host: &Host<'_>,
    layout: &Layout,
) -> anyhow::Result<()> {
    let source = external::Source::inspect(url, args.host.password_file.as_deref()).await?;
    let ports = check_host(args, host, layout)?;
    // Other hosts could log in through it at a server that they cannot reach otherwise.
    let binlog = client_ports::binlog(&args.host, host.address, false)?;
    say(format!("Server:  {}. Nothing is changed there.", source.description))?;
    if let Some(listen) = &binlog {
        say(format!(
            "Whoever reaches {listen} can log in to that server there, with any of its accounts."
        ))?;
    }
    source.warn(Verdict::Note);

    let _lock = layout.create(true)?;
    let server_id = external::server_id(&layout.keep_secret(SECRET, random_secret)?);
    layout.keep_secret(TOKEN, random_secret)?;
    layout.keep_secret(REPLICA_PASSWORD, accounts::new_password)?;
    layout.write_secret(PASSWORD, source.connection.password.reveal())?;
    source.write_ca(layout)?;
    let table = config_text::external(&source.connection, &config_text::password_file(), server_id)
        + &config_text::binlog(binlog.as_deref());
    write_config(ports, host, layout, table)
}

async fn init_postgres(
    args: &Args,
    url: &AdminUrl,
    host: &Host<'_>,
    layout: &Layout,
) -> anyhow::Result<()> {
    let password_file = args.host.password_file.as_deref();
    let server = LocalServer::log_in(url, password_file, &args.postgres).await?;
    source::check(&server, layout).await?;
    let ports = check_host(args, host, layout)?;
    let source = NewSource::inspect(server, url, (&args.postgres, host.address), layout).await?;
    source.plan.show()?;
    confirm(args.host.yes, "\nMake these changes?", "--yes")?;

    let layout = &source.plan.layout;
    let _lock = layout.create(true)?;
    source.apply().await?;
    let table = source.finish(&keep_secrets(layout)?).await?;
    write_config(ports, host, layout, table)
}

/// Checks the directories and ports, and prints this member's identity.
fn check_host(args: &Args, host: &Host<'_>, layout: &Layout) -> anyhow::Result<Ports> {
    let Host { cluster, name, address, .. } = host;
    layout.check_unused(false)?;
    address.check_ports(args.host.agent_port, 2, "--agent-port")?;
    let ports = Ports::check(host, args.coordinator_port)?;
    say(format!("Member:  {name}, the source of the new cluster {cluster}"))?;
    say(format!("Address: {} (other hosts connect here; --address changes it)", address.host))?;
    ports.warn();
    Ok(ports)
}

/// Returns the agents' password.
fn keep_secrets(layout: &Layout) -> anyhow::Result<String> {
    layout.keep_secret(SECRET, random_secret)?;
    layout.keep_secret(TOKEN, random_secret)?;
    layout.keep_secret(PASSWORD, accounts::new_password)
}

/// `server` has the tables that depend on the server.
fn write_config(
    ports: Ports,
    host: &Host<'_>,
    layout: &Layout,
    server: String,
) -> anyhow::Result<()> {
    // For monitoring, and for applications that ask the agents for roles and timestamps.
    layout.keep_secret(READ_TOKEN, random_secret)?;
    let http = format!("read_token_file = \"{READ_TOKEN}\"\n");
    let coordinator = host.address.with_port(ports.first);
    let data = layout.agent_dir();
    let text = [
        host.agent((&data, disk_size(&data)?), &[coordinator], &Keys { http, ..Keys::default() }),
        server,
        ports.first_table(host, &layout.coordinator_dir()),
    ];
    layout.write_config(&text.concat())
}
