//! `plimsoll join`: adds this host to a cluster, with an invitation.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;

use super::address::Address;
use super::channel::{self, Channel, Offer, Request};
use super::config_text::{self, Host};
use super::files::{JOIN_KEY, Layout, PASSWORD, SECRET, TOKEN, cannot};
use super::invitation::Invitation;
use super::login::{Admin, is_same_server};
use super::prepare::{Member, Preparation};
use super::url::ServerUrl;
use super::{
    HostArgs, accounts, confirm, host_refused, invitation_refused, random_secret, server_refused,
    sha256, startup,
};
use crate::cli::failure::Usage;
use crate::cli::output::{note, say};
use crate::cli::status::clean;
use crate::cluster::DomainName;
use crate::config::{Config, Secret};

/// Add this host to a cluster, as a replica or a witness.
///
/// Needs an invitation from `plimsoll invite`. Prepares the server as `plimsoll init` does, receives
/// the cluster's secrets over TLS, and writes the configuration. Once `plimsoll up` runs here, the
/// server is seeded from the cluster, and the member becomes a voter when it has caught up.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("role").required(true).args(["server", "witness"]))]
pub struct Args {
    /// The server on this host and an administrator's account, as for `plimsoll init --source`.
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
    /// Let seeding delete the data on this server without asking. --yes does not imply this.
    #[arg(long)]
    overwrite: bool,
    /// Failure domain, such as a rack or zone.
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    #[command(flatten)]
    host: HostArgs,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let url = args.server.as_deref().map(ServerUrl::parse).transpose();
    let url = url.map_err(|why| Usage(format!("--server: {why}")))?;
    let join = Join { invitation: invitation(&args)?, layout: Layout::of(&args.host)?, url, args };
    let file = join.layout.config.display();
    if join.layout.is_configured()? {
        super::block_on(join.check_repeated())?;
        say(format!("{file} is already set up; nothing was changed."))?;
    } else {
        super::block_on(join.join())?;
        say(format!("\nWrote {file}."))?;
    }
    let seeds = if join.url.is_some() { "seeds the server, and " } else { "" };
    say(format!(
        "Start Plimsoll with {}. It {seeds}becomes a voter when it has caught up; `plimsoll status` \
         shows the progress.",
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

struct Join {
    args: Args,
    /// `None` for a witness.
    url: Option<ServerUrl>,
    invitation: Invitation,
    layout: Layout,
}

/// A server whose changes were confirmed.
struct Replica {
    admin: Admin,
    preparation: Preparation,
    user: String,
    /// The databases that the user agreed to delete.
    confirmed: Vec<String>,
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
        let same = match (&self.url, agent.and_then(|agent| agent.server)) {
            _ if self.earlier_key()?.is_none() => false,
            (Some(url), Some(server)) => is_same_server(url, &server.connection).await?,
            (url, server) => url.is_none() && server.is_none(),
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
        let admin = self.log_in().await?;
        layout.check_unused(true)?;
        let channel = Channel::open(invitation).await?;
        if named.as_ref().is_some_and(|named| named.ip.is_loopback())
            && !channel.local_ip.is_loopback()
        {
            return Err(host_refused(
                "--address is a loopback address, which the other hosts cannot reach",
            )
            .into());
        }
        let address = &named.unwrap_or(Address::of(channel.local_ip));
        let mut request = Request {
            secret: invitation.secret,
            key: self.earlier_key()?.unwrap_or_else(random_secret),
            name: name.clone(),
            listen: address.with_port(args.host.agent_port),
            witness: args.witness,
            domain,
            commit: false,
        };
        let offer = channel.ask(&request).await?;
        address.check_ports(args.host.agent_port, 2, "--agent-port")?;
        check_coordinators(&offer).await?;
        let cluster = offer.cluster.as_str();
        let role = if args.witness { "witness" } else { "replica" };
        say(format!("Member:  {name}, a {role} in the cluster {}", clean(cluster)))?;
        say(format!("Address: {} (other hosts connect here; --address changes it)", address.host))?;
        let mut replica = None;
        if let Some(admin) = admin {
            let (user, source) =
                offer.server.as_ref().context("the reply lacks the source's settings")?;
            let member = Member { cluster, name, address, source: Some(source) };
            replica = Some(self.confirm_server(admin, user, &member).await?);
        }

        let _lock = layout.create(false)?;
        if let Some(Replica { admin, preparation, .. }) = &mut replica {
            preparation.apply(admin, &layout.config).await?;
        }
        layout.write_secret(JOIN_KEY, &format!("{} {}", self.invitation_hash(), request.key))?;
        request.commit = true;
        let offer = Channel::open(invitation).await?.ask(&request).await?;
        let host = Host { cluster, name, address, agent_port: args.host.agent_port };
        self.finish(&host, offer, replica).await
    }

    async fn log_in(&self) -> anyhow::Result<Option<Admin>> {
        let Some(url) = &self.url else { return Ok(None) };
        let mut admin = Admin::log_in(url, self.args.host.password_file.as_deref()).await?;
        accounts::check_no_member(&mut admin.session).await?;
        Ok(Some(admin))
    }

    async fn confirm_server(
        &self,
        mut admin: Admin,
        user: &str,
        member: &Member<'_>,
    ) -> anyhow::Result<Replica> {
        if self.layout.secret(PASSWORD)?.is_none() {
            accounts::check_no_account(&mut admin.session, user).await?;
        }
        let preparation = Preparation::inspect(&mut admin, &self.args.host, member).await?;
        preparation.show(user)?;
        say("\nThe server becomes read-only, and gets the source's data and accounts.")?;
        let data = plimsoll_mysql_backend::seed::user_data(&mut admin.session).await?;
        if !data.is_empty() {
            say(format!("Seeding DELETES these databases on it: {}", clean(&data.join(", "))))?;
            confirm(self.args.overwrite, "\nDelete these databases?", "--overwrite")?;
        }
        confirm(self.args.host.yes, "\nMake these changes?", "--yes")?;
        Ok(Replica { admin, preparation, user: user.to_owned(), confirmed: data })
    }

    /// With the invitation used: writes what the agent needs.
    async fn finish(
        &self,
        host: &Host<'_>,
        offer: Offer,
        replica: Option<Replica>,
    ) -> anyhow::Result<()> {
        let layout = &self.layout;
        let secrets = offer.secrets.context("the reply lacks the secrets")?;
        layout.write_secret(SECRET, &secrets.cluster)?;
        layout.write_secret(TOKEN, &secrets.http)?;
        let mut text = host.agent(&layout.agent_dir(), &offer.coordinators);
        if let Some(Replica { mut admin, preparation, user, confirmed }) = replica {
            let password = secrets.password.context("the reply lacks the agents' password")?;
            layout.write_secret(PASSWORD, &password)?;
            accounts::create(&mut admin, &preparation.connection, (&user, &password)).await?;
            crate::server::set_read_only(&mut admin.session, true).await?;
            let data = plimsoll_mysql_backend::seed::user_data(&mut admin.session).await?;
            admin.session.close().await;
            if let Some(new) = data.iter().find(|name| !confirmed.contains(name))
                && !self.args.overwrite
            {
                return Err(server_refused(format!(
                    "the database {} appeared after the confirmation, and seeding would delete it. The \
                     server is now read-only; run this command again to confirm",
                    clean(new)
                ))
                .into());
            }
            startup::set_read_only(&preparation.option_file.path, true)?;
            layout.request_seed(self.args.overwrite || !data.is_empty())?;
            text +=
                &config_text::server(&preparation.connection, &user, &preparation.option_file.path);
        }
        if offer.archives {
            note(
                "warning: the cluster has an archive; copy agent.archive and its credentials to this host",
            );
        }
        layout.write_config(&text)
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
