//! `plimsoll join`: adds this host to a cluster, with an invitation.

mod role;
mod router;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use plimsoll_node::config::{Config, ConfigFile, Secret, TlsMode};

use self::role::Role;
use crate::agent::SeedOptions;
use crate::cluster::DomainName;
use crate::explain::Coded;
use crate::setup::host::address::Address;
use crate::setup::host::certificates::CertificateArgs;
use crate::setup::host::config_text::Host;
use crate::setup::host::coordinator_table::{DEFAULT_PORT, Ports};
use crate::setup::host::file_names::{JOIN_KEY, SECRET, TOKEN};
use crate::setup::host::files::{Layout, cannot, disk_size};
use crate::setup::host::inherited::Inherited;
use crate::setup::invitations::channel::{self, Channel, Offer, Request};
use crate::setup::invitations::invitation::Invitation;
use crate::setup::mysql::login::{Admin, is_same_server};
use crate::setup::mysql::lost_server;
use crate::setup::mysql::prepare::Member;
use crate::setup::mysql::replica::{self, Replica};
use crate::setup::password::GivenPassword;
use crate::setup::postgres_replica::database::{self, Database, Tables};
use crate::setup::postgres_source;
use crate::setup::postgres_source::standby::Standby;
use crate::setup::postgres_source::target::Candidate;
use crate::setup::{
    DEFAULT_AGENT_PORT, HostArgs, first_port, host_refused, invitation_refused, random_secret,
    sha256,
};
use crate::terminal::escape::clean;
use crate::terminal::failure::Usage;
use crate::terminal::output::{note, say, say_lines};

/// Add this host to a cluster, as a replica, a witness or a router.
///
/// Needs an invitation from `plimsoll invite`. Prepares the server as `plimsoll init` does, receives
/// the cluster's secrets over TLS, and writes the configuration. Once `plimsoll up` runs here, the
/// server is seeded from the cluster, and the member becomes a voter when it has caught up.
///
/// If the source is PostgreSQL, an existing standby of it is kept as it is, unless it gets no WAL and
/// you pass --overwrite. Any other server, or an
/// empty --data-directory, is filled with pg_basebackup.
///
/// A PostgreSQL replica of a MySQL source is only checked here. It votes like a witness, and is never
/// promoted.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("role").required(true).args(["server", "data_directory", "witness", "router"]))]
pub struct Args {
    /// The server on this host and an administrator's account, as for `plimsoll init --source`. For a
    /// PostgreSQL replica of a MySQL source, `postgres://USER@HOST:PORT/DATABASE` with the agent's own role, which needs only CREATE on the
    /// database.
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// For a PostgreSQL source: create a standby in this empty or missing directory.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["overwrite", "password_file"])]
    data_directory: Option<PathBuf>,
    /// With --data-directory: the new standby's port. Default: 5432. With --router: the port for
    /// applications; the router's HTTP API gets the next one. Default: 6446.
    #[arg(long, value_name = "PORT", conflicts_with_all = ["server", "witness"],
          value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Join without a server, only to store the log and vote.
    #[arg(long, conflicts_with_all = ["overwrite", "password_file", "option_file", "router_port"])]
    witness: bool,
    /// Run a router here, at which applications log in with their accounts on the servers. A host
    /// that is a member already needs no invitation, and one with a MySQL or MariaDB server has a router already.
    #[arg(long, conflicts_with_all = ["overwrite", "password_file", "option_file", "replace", "domain", "coordinator_port", "router_port"])]
    router: bool,
    /// The invitation, which other users can then see in the process list. Default: $PLIMSOLL_INVITATION, or
    /// standard input.
    #[arg(long, value_name = "TEXT")]
    invitation: Option<String>,
    /// File with the invitation, which keeps it out of the process list.
    #[arg(long, value_name = "FILE", conflicts_with = "invitation")]
    invitation_file: Option<PathBuf>,
    /// Let seeding delete the databases that this server has now, without asking. --yes does not imply this.
    #[arg(long)]
    overwrite: bool,
    /// Take the place of the lost member with this name, although it had another address. Its old host must stay off.
    #[arg(long)]
    replace: bool,
    /// Failure domain, such as a rack or zone.
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    /// The first of five ports for this host's coordinator, as for `plimsoll init`. Default: 7100. If
    /// those ports are taken, or with both --agent-port and --config, the default is to run no coordinator
    /// here. With a loopback address, each member gets a coordinator, on ports that follow from --agent-port.
    #[arg(long, value_name = "PORT", value_parser = first_port())]
    coordinator_port: Option<u16>,
    #[command(flatten)]
    tables: Tables,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    certificates: CertificateArgs,
    #[command(flatten)]
    postgres: postgres_source::Options,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    if args.router {
        return router::run(args);
    }
    let invitation = invitation(&args);
    let role = match &invitation {
        Ok(invitation) if invitation.postgres_source => Role::with_postgres_source(&args)?,
        Err(_) if args.data_directory.is_some() => Role::Witness,
        _ => Role::of(&args)?,
    };
    let invitation = invitation?;
    args.postgres.check(matches!(role, Role::Standby(_)), &args.host)?;
    let join = Join { invitation, layout: Layout::of(&args.host)?, role, args };
    let file = join.layout.config.display();
    if join.layout.is_configured()? {
        if let Role::Replica(url) = &join.role {
            let (config, host) = (ConfigFile::read(&join.layout.config)?, &join.args.host);
            if lost_server::restore_accounts(
                &config,
                (url, host.password_file.as_deref()),
                host.yes,
            )? {
                say(format!("Now run `plimsoll member rebuild {}`.", config.agent(&[])?.name))?;
                return Ok(ExitCode::SUCCESS);
            }
        }
        crate::setup::block_on(join.check_repeated())?;
        say(format!("{file} is already set up; nothing was changed."))?;
    } else {
        crate::setup::block_on(join.join())?;
        say_lines(format!("\nWrote {file}."))?;
    }
    let seeds = match join.role {
        Role::Replica(_) => "seeds the server, and ",
        Role::Postgres(_) => "copies the tables, and ",
        Role::Standby(_) if SeedOptions::are_pending(&join.layout.agent_dir()) => {
            "copies the source with pg_basebackup, starts the server, and "
        }
        Role::Standby(_) | Role::Witness => "",
    };
    say(format!(
        "Start Plimsoll with {}. It {seeds}becomes a voter when it has caught up; `plimsoll status \
         --watch` shows the progress.",
        join.layout.start_command()
    ))?;
    Ok(ExitCode::SUCCESS)
}

fn invitation(args: &Args) -> anyhow::Result<Invitation> {
    let text = "give the invitation on standard input, with --invitation-file or in PLIMSOLL_INVITATION; \
         `plimsoll invite` on a host with a coordinator prints one";
    given_invitation(args, true)?.ok_or_else(|| Usage(text.to_owned()).into())
}

/// `prompts`: a terminal is asked for it.
fn given_invitation(args: &Args, prompts: bool) -> anyhow::Result<Option<Invitation>> {
    let text = match (&args.invitation, &args.invitation_file) {
        (Some(text), _) => text.clone(),
        (None, Some(file)) => Secret::from_password_file(file)
            .with_context(|| cannot("read", file))?
            .reveal()
            .to_owned(),
        (None, None) => {
            std::env::var("PLIMSOLL_INVITATION").or_else(|_| read_invitation(prompts))?
        }
    };
    let given = (!text.trim().is_empty()).then(|| Invitation::parse(&text));
    Ok(given.transpose().map_err(invitation_refused)?)
}

/// From standard input. Later questions are asked on the terminal, if there is one.
fn read_invitation(prompts: bool) -> std::io::Result<String> {
    if std::io::stdin().is_terminal() {
        return if prompts {
            rpassword::prompt_password("Invitation: ")
        } else {
            Ok(String::new())
        };
    }
    let mut text = String::new();
    std::io::stdin().read_line(&mut text)?;
    if let Ok(terminal) = std::fs::File::open("/dev/tty")
        && std::io::stderr().is_terminal()
    {
        rustix::stdio::dup2_stdin(terminal)?;
    }
    Ok(text)
}

/// The member's server, before it is compared with the cluster's.
enum Found {
    Mysql(Box<Admin>),
    Database(Box<Database>),
    Standby(Candidate),
    Nothing,
}

/// The member's server, after the user has agreed to its changes.
enum Confirmed {
    Replica(Box<Replica>),
    Database(Box<Database>),
    Standby(Box<Standby>),
    Witness,
}

struct Join {
    args: Args,
    role: Role,
    invitation: Invitation,
    layout: Layout,
}

impl Join {
    fn invitation_hash(&self) -> String {
        hex::encode(sha256(&self.invitation.secret))
    }

    /// The key of an earlier run with the same invitation.
    fn earlier_key(&self) -> anyhow::Result<Option<String>> {
        let saved = self.layout.secret(JOIN_KEY)?.unwrap_or_default();
        Ok(saved.strip_prefix(&self.invitation_hash()).map(|key| key.trim().to_owned()))
    }

    /// The first request, which only checks.
    fn request(&self, address: &Address) -> anyhow::Result<Request> {
        let Join { args, role, invitation, .. } = self;
        Ok(Request {
            secret: invitation.secret,
            key: self.earlier_key()?.unwrap_or_else(random_secret),
            name: args.host.member_name()?,
            listen: address.with_port(args.host.agent_port),
            witness: matches!(role, Role::Postgres(_) | Role::Witness),
            postgres: matches!(role, Role::Postgres(_)),
            standby: matches!(role, Role::Standby(_)),
            router: args.router,
            domain: args.domain.clone().map(DomainName::new).transpose()?,
            replace: args.replace,
            commit: false,
        })
    }

    async fn check_repeated(&self) -> anyhow::Result<()> {
        let agent = Config::load(&self.layout.config)?.agent;
        let database = agent.as_ref().and_then(|agent| agent.postgres());
        let server = agent.as_ref().and_then(|agent| agent.server());
        let standby = agent.as_ref().and_then(|agent| agent.postgres_server());
        let same = match (&self.role, server, database) {
            _ if self.earlier_key()?.is_none() => false,
            (Role::Standby(target), ..) => standby.is_some_and(|own| target.is(own)),
            _ if standby.is_some() => false,
            (Role::Replica(url), Some(server), _) => {
                is_same_server(url, &server.connection).await?
            }
            (Role::Postgres(url), _, Some(own))
                if !database::is_configured_as(own, url, &self.args.tables) =>
            {
                return Err(host_refused(format!(
                    "this host is already a PostgreSQL replica with other settings; to change them, edit \
                     [agent.postgres] in {} and restart the agent",
                    self.layout.config.display()
                ))
                .into());
            }
            (Role::Postgres(_), _, Some(_)) | (Role::Witness, None, None) => true,
            _ => false,
        };
        if same {
            return Ok(());
        }
        Err(host_refused(format!(
            "this host is already a member, as {} shows, and the invitation was not used; to set up \
             a second member here, pass --config with a file in another directory",
            self.layout.config.display()
        ))
        .into())
    }

    async fn join(&self) -> anyhow::Result<()> {
        let Join { args, layout, invitation, .. } = self;
        let name = &args.host.member_name()?;
        let named = args.host.address.as_deref().map(Address::named).transpose()?;
        let (role, found) = Box::pin(self.find_server()).await?;
        layout.check_unused(true)?;
        let channel = Channel::open(invitation).await?;
        let address = &own_address(named, &channel)?;
        let mut request = self.request(address)?;
        let offer = channel.ask(&request).await?;
        address.check_ports(args.host.agent_port, 2, "--agent-port")?;
        check_coordinators(&offer).await?;
        let inherited = Inherited::new(&offer.settings, &args.certificates, &address.host, layout)?;
        let cluster = offer.cluster.as_str();
        say(format!("Member:  {name}, a {role} in the cluster {}", clean(cluster)))?;
        say(format!("Address: {} (other hosts connect here; --address changes it)", address.host))?;
        if offer.replaces {
            say(format!("This host takes the place of the member {name}, which is down."))?;
        }
        let host = Host { cluster, name, address, agent_port: args.host.agent_port };
        let coordinator = self.coordinator_ports(&offer, &host)?;
        let mut server =
            Box::pin(self.confirm(found, &offer, &host, &inherited.server_tls)).await?;

        let layout = &match &server {
            Confirmed::Standby(standby) => standby.plan.layout.clone(),
            _ => layout.clone(),
        };
        let _lock = layout.create(coordinator.is_some())?;
        match &mut server {
            Confirmed::Replica(replica) => replica.apply_settings(layout).await?,
            Confirmed::Standby(standby) => standby.apply().await?,
            Confirmed::Database(_) | Confirmed::Witness => {}
        }
        layout.write_secret(JOIN_KEY, &format!("{} {}", self.invitation_hash(), request.key))?;
        request.commit = true;
        let offer = Channel::open(invitation).await?.ask(&request).await?;
        Box::pin(finish((&host, coordinator), layout, offer, inherited, server)).await
    }

    /// `None` if this host runs no coordinator.
    fn coordinator_ports(&self, offer: &Offer, host: &Host<'_>) -> anyhow::Result<Option<Ports>> {
        let ports = match (&offer.coordinator_keys, self.args.coordinator_port) {
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                let text = "--coordinator-port needs coordinator.managed_etcd on the inviting host";
                return Err(Usage(text.to_owned()).into());
            }
            (_, Some(port)) if port.abs_diff(host.agent_port) < 3 => {
                let text = "--agent-port and --coordinator-port must be at least 3 apart";
                return Err(Usage(text.to_owned()).into());
            }
            (_, Some(port)) => Some(Ports::check(host, port)?),
            (_, None) if host.address.ip.is_loopback() => Ports::for_trial(host),
            // That is a second member here. The first has the coordinator, running or not.
            (_, None)
                if host.agent_port != DEFAULT_AGENT_PORT && self.args.host.config.is_some() =>
            {
                None
            }
            (_, None) => Ports::check(host, DEFAULT_PORT).ok(),
        };
        match ports {
            Some(ports) => ports.warn(),
            None => note("This member runs no coordinator; --coordinator-port gives it one."),
        }
        Ok(ports.filter(|ports| ports.etcd))
    }

    /// Logs in to the member's server. Also returns the role in words.
    async fn find_server(&self) -> anyhow::Result<(&'static str, Found)> {
        let Args { host, tables, postgres, .. } = &self.args;
        Ok(match &self.role {
            Role::Replica(url) => {
                ("replica", Found::Mysql(Box::new(replica::log_in(url, host).await?)))
            }
            Role::Postgres(url) => {
                let database = Database::inspect(
                    url,
                    tables,
                    &GivenPassword::of(host.password_file.as_deref()),
                )
                .await?;
                ("PostgreSQL replica", Found::Database(Box::new(database)))
            }
            Role::Standby(target) => {
                ("standby", Found::Standby(target.open(host, postgres).await?))
            }
            Role::Witness => ("witness", Found::Nothing),
        })
    }

    /// Checks the server against the cluster, shows the changes and asks. `tls` is how agents connect to servers.
    async fn confirm(
        &self,
        found: Found,
        offer: &Offer,
        host: &Host<'_>,
        tls: &TlsMode,
    ) -> anyhow::Result<Confirmed> {
        let (Join { args, layout, .. }, Host { cluster, name, address, .. }) = (self, host);
        let (flags, lacking) =
            ((&args.host, args.overwrite), "the reply lacks the source's settings");
        Ok(match found {
            Found::Database(database) => {
                database.check(offer.postgres.as_ref().context(lacking)?, name, address)?;
                Confirmed::Database(database)
            }
            Found::Mysql(admin) => {
                let (user, source) = offer.server.as_ref().context(lacking)?;
                let server_tls = tls.is_required();
                let member = Member { cluster, name, address, source: Some(source), server_tls };
                let replica = Replica::confirm(*admin, (user, &member), flags, layout).await?;
                Confirmed::Replica(Box::new(replica))
            }
            Found::Standby(candidate) => {
                let primary = offer.primary.as_ref().context(lacking)?;
                let standby = Standby::inspect(
                    candidate,
                    (primary, tls),
                    (&args.postgres, address, args.overwrite),
                    layout,
                );
                let standby = Box::new(Box::pin(standby).await?);
                standby.confirm(args.host.yes, args.overwrite)?;
                Confirmed::Standby(standby)
            }
            Found::Nothing => Confirmed::Witness,
        })
    }
}

/// Writes the agent's files, after the invitation has been used.
async fn finish(
    (host, coordinator): (&Host<'_>, Option<Ports>),
    layout: &Layout,
    offer: Offer,
    inherited: Inherited,
    server: Confirmed,
) -> anyhow::Result<()> {
    let server_tls = inherited.server_tls.clone();
    let secrets = offer.secrets.context("the reply lacks the secrets")?;
    layout.write_secret(SECRET, &secrets.cluster)?;
    layout.write_secret(TOKEN, &secrets.http)?;
    let keys = inherited.write(layout, &secrets.read_token, &secrets.archive_credentials)?;
    let password = secrets.password.context("the reply lacks the agents' password");
    let table = match server {
        Confirmed::Replica(replica) => {
            let own = (host.address.host.as_str(), server_tls);
            replica.finish(&password?, own, &offer.coordinators, layout).await?
        }
        Confirmed::Database(database) => database.finish(layout)?,
        Confirmed::Standby(standby) => standby.finish(&password?).await?,
        Confirmed::Witness => String::new(),
    };
    if offer.replaces {
        crate::setup::host::replacement::request(&layout.agent_dir())?;
    }
    let (mut coordinators, mut own) = (offer.coordinators, String::new());
    if let Some((ports, shared)) = coordinator.zip(offer.coordinator_keys) {
        // A reinstalled host may be listed already.
        let address = host.address.with_port(ports.first);
        coordinators.retain(|other| *other != address);
        coordinators.push(address);
        own = ports.further_table(host, &layout.coordinator_dir(), &shared);
    }
    let data = layout.agent_dir();
    let agent = host.agent((&data, disk_size(&data)?), &coordinators, &keys);
    layout.write_config(&[agent, table, own].concat())
}

/// `--address`, or else this host's address on the way to the coordinator.
fn own_address(named: Option<Address>, channel: &Channel) -> Result<Address, Coded> {
    match named {
        Some(named) if named.ip.is_loopback() && !channel.local_ip.is_loopback() => {
            Err(host_refused("--address is a loopback address, which the other hosts cannot reach"))
        }
        named => Ok(named.unwrap_or(Address::of(channel.local_ip))),
    }
}

/// The agent will need one of them.
async fn check_coordinators(offer: &Offer) -> anyhow::Result<()> {
    let mut reached = Err(anyhow::anyhow!("the reply names no coordinator"));
    for address in &offer.coordinators {
        reached = channel::connect(address).await.map(drop);
        if reached.is_ok() {
            break;
        }
    }
    reached
}
