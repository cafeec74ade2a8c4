//! `plimsoll join`: adds this host to a cluster, with an invitation.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;

use super::address::Address;
use super::certificates::CertificateArgs;
use super::channel::{self, Channel, Offer, Request};
use super::config_text::Host;
use super::files::{JOIN_KEY, Layout, SECRET, TOKEN, cannot};
use super::inherited::Inherited;
use super::invitation::Invitation;
use super::login::is_same_server;
use super::postgres::{self, Database, Tables};
use super::postgres_url::PostgresUrl;
use super::prepare::Member;
use super::replica::{self, Replica};
use super::url::ServerUrl;
use super::{HostArgs, host_refused, invitation_refused, random_secret, sha256};
use crate::cli::failure::Usage;
use crate::cli::output::say;
use crate::cli::status::clean;
use crate::cluster::DomainName;
use crate::config::{Config, Secret, TlsMode};
use crate::explain::Coded;

/// Add this host to a cluster, as a replica or a witness.
///
/// Needs an invitation from `plimsoll invite`. Prepares the server as `plimsoll init` does, receives
/// the cluster's secrets over TLS, and writes the configuration. Once `plimsoll up` runs here, the
/// server is seeded from the cluster, and the member becomes a voter when it has caught up.
///
/// A PostgreSQL replica is only checked here. It votes like a witness, and is never promoted.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("role").required(true).args(["server", "witness"]))]
pub struct Args {
    /// The server on this host and an administrator's account, as for `plimsoll init --source`. Or
    /// `postgres://USER@HOST:PORT/DATABASE` with the agent's own role, which needs only CREATE on the
    /// database; for TLS, add `?sslmode=verify-full&sslrootcert=FILE`.
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Join without a server, only to store the log and vote.
    #[arg(long, conflicts_with_all = ["overwrite", "password_file", "option_file"])]
    witness: bool,
    /// The invitation. Default: $PLIMSOLL_INVITATION.
    #[arg(long, value_name = "TEXT")]
    invitation: Option<String>,
    /// File with the invitation, which keeps it out of the process list.
    #[arg(long, value_name = "FILE", conflicts_with = "invitation")]
    invitation_file: Option<PathBuf>,
    /// Let seeding delete the databases that this server has now, without asking. --yes does not imply this.
    #[arg(long)]
    overwrite: bool,
    /// Failure domain, such as a rack or zone.
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    #[command(flatten)]
    tables: Tables,
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    certificates: CertificateArgs,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let role = Role::of(&args)?;
    let join = Join { invitation: invitation(&args)?, layout: Layout::of(&args.host)?, role, args };
    let file = join.layout.config.display();
    if join.layout.is_configured()? {
        super::block_on(join.check_repeated())?;
        say(format!("{file} is already set up; nothing was changed."))?;
    } else {
        super::block_on(join.join())?;
        say(format!("\nWrote {file}."))?;
    }
    let seeds = match join.role {
        Role::Replica(_) => "seeds the server, and ",
        Role::Postgres(_) => "copies the tables, and ",
        Role::Witness => "",
    };
    say(format!(
        "Start Plimsoll with {}. It {seeds}becomes a voter when it has caught up; `plimsoll status \
         --watch` shows the progress.",
        join.layout.start_command()
    ))?;
    Ok(ExitCode::SUCCESS)
}

fn invitation(args: &Args) -> anyhow::Result<Invitation> {
    let text = match (&args.invitation, &args.invitation_file) {
        (Some(text), _) => text.clone(),
        (None, Some(file)) => Secret::from_password_file(file)
            .with_context(|| cannot("read", file))?
            .reveal()
            .to_owned(),
        (None, None) => std::env::var("PLIMSOLL_INVITATION").map_err(|_| {
            let text = "pass --invitation or --invitation-file, or set PLIMSOLL_INVITATION; \
                 `plimsoll invite` on the coordinator's host prints one";
            Usage(text.to_owned())
        })?,
    };
    Ok(Invitation::parse(&text).map_err(invitation_refused)?)
}

enum Role {
    Replica(ServerUrl),
    Postgres(PostgresUrl),
    Witness,
}

impl Role {
    fn of(args: &Args) -> Result<Role, Usage> {
        let role = match args.server.as_deref() {
            Some(url) if PostgresUrl::is_meant(url) => PostgresUrl::parse(url).map(Role::Postgres),
            Some(url) => ServerUrl::parse(url).map(Role::Replica),
            None => Ok(Role::Witness),
        };
        let unused = match role.map_err(|why| Usage(format!("--server: {why}")))? {
            Role::Postgres(_) if args.overwrite || args.host.option_file.is_some() => {
                "--overwrite and --option-file are not for PostgreSQL, where no table or setting is changed"
            }
            Role::Replica(_) | Role::Witness if args.tables != Tables::default() => {
                "--include and --exclude are only for a PostgreSQL replica"
            }
            role => return Ok(role),
        };
        Err(Usage(unused.to_owned()))
    }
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

    async fn check_repeated(&self) -> anyhow::Result<()> {
        let agent = Config::load(&self.layout.config)?.agent;
        let database = agent.as_ref().and_then(|agent| agent.postgres());
        let server = agent.as_ref().and_then(|agent| agent.server.as_ref());
        let same = match (&self.role, server, database) {
            _ if self.earlier_key()?.is_none() => false,
            (Role::Replica(url), Some(server), _) => {
                is_same_server(url, &server.connection).await?
            }
            (Role::Postgres(url), _, Some(own))
                if !postgres::is_configured_as(own, url, &self.args.tables) =>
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
        let domain = args.domain.clone().map(DomainName::new).transpose()?;
        let (role, admin, database) = match &self.role {
            Role::Replica(url) => ("replica", Some(replica::log_in(url, &args.host).await?), None),
            Role::Postgres(url) => {
                let database = Database::inspect(url, &args.tables, &args.host).await?;
                ("PostgreSQL replica", None, Some(database))
            }
            Role::Witness => ("witness", None, None),
        };
        layout.check_unused(true)?;
        let channel = Channel::open(invitation).await?;
        let address = &own_address(named, &channel)?;
        let mut request = Request {
            secret: invitation.secret,
            key: self.earlier_key()?.unwrap_or_else(random_secret),
            name: name.clone(),
            listen: address.with_port(args.host.agent_port),
            witness: admin.is_none(),
            postgres: database.is_some(),
            domain,
            commit: false,
        };
        let offer = channel.ask(&request).await?;
        address.check_ports(args.host.agent_port, 2, "--agent-port")?;
        check_coordinators(&offer).await?;
        let inherited = Inherited::new(&offer.settings, &args.certificates, &address.host, layout)?;
        let cluster = offer.cluster.as_str();
        say(format!("Member:  {name}, a {role} in the cluster {}", clean(cluster)))?;
        say(format!("Address: {} (other hosts connect here; --address changes it)", address.host))?;
        if let Some(database) = &database {
            let facts = offer.postgres.as_ref();
            let old =
                || invitation_refused("the coordinator is too old for PostgreSQL: upgrade it");
            database.check(facts.ok_or_else(old)?, name, address)?;
        }
        let mut replica = None;
        if let Some(admin) = admin {
            let (user, source) =
                offer.server.as_ref().context("the reply lacks the source's settings")?;
            let server_tls = inherited.server_tls != TlsMode::Disabled;
            let member = Member { cluster, name, address, source: Some(source), server_tls };
            let flags = (&args.host, args.overwrite);
            replica = Some(Replica::confirm(admin, (user, &member), flags, layout).await?);
        }

        let _lock = layout.create(false)?;
        if let Some(replica) = &mut replica {
            replica.apply_settings(layout).await?;
        }
        layout.write_secret(JOIN_KEY, &format!("{} {}", self.invitation_hash(), request.key))?;
        request.commit = true;
        let offer = Channel::open(invitation).await?.ask(&request).await?;
        let host = Host { cluster, name, address, agent_port: args.host.agent_port };
        self.finish(&host, offer, inherited, replica, database).await
    }

    /// With the invitation used: writes what the agent needs.
    async fn finish(
        &self,
        host: &Host<'_>,
        offer: Offer,
        inherited: Inherited,
        replica: Option<Replica>,
        database: Option<Database>,
    ) -> anyhow::Result<()> {
        let (layout, server_tls) = (&self.layout, inherited.server_tls.clone());
        let secrets = offer.secrets.context("the reply lacks the secrets")?;
        layout.write_secret(SECRET, &secrets.cluster)?;
        layout.write_secret(TOKEN, &secrets.http)?;
        let keys = inherited.write(layout, &secrets.read_token, &secrets.archive_credentials)?;
        let mut text = host.agent(&layout.agent_dir(), &offer.coordinators, &keys);
        if let Some(replica) = replica {
            let password = secrets.password.context("the reply lacks the agents' password")?;
            text += &replica.finish(&password, (&host.address.host, server_tls), layout).await?;
        }
        if let Some(database) = database {
            text += &database.finish(layout)?;
        }
        layout.write_config(&text)
    }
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
