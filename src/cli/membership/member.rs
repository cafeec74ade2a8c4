//! `plimsoll member`: changes which members are voters.

use std::process::ExitCode;

use plimsoll_coordinator::MemberStatus;
use plimsoll_node::config::check_address;
use plimsoll_replication::report::MemberRole;

use crate::client::api::Api;
use crate::client::quorum_change::{ChangeOptions, change};
use crate::cluster::{DomainName, MemberName};
use crate::explain::{Code, Coded};
use crate::terminal::output::note;

/// Add, remove, replace or rebuild cluster members.
///
/// A change of membership waits until it is committed under both the old and the new quorum policy.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Add a member, which becomes a voter once its log has caught up.
    ///
    /// Start its agent before or during this command.
    Add {
        /// The member's `agent.name`.
        name: String,
        /// Address at which the other members reach it (its `agent.listen`).
        #[arg(long, value_name = "HOST:PORT")]
        listen: String,
        /// The member is a witness: it stores the log and has no server. Also pass this for a PostgreSQL
        /// replica.
        #[arg(long)]
        witness: bool,
        /// Failure domain, such as a rack or zone.
        #[arg(long, value_name = "NAME")]
        domain: Option<String>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove a member. Stop its agent afterwards.
    ///
    /// To keep its server as a native replica, first run `plimsoll detach --replica NAME`.
    Remove {
        /// The member's `agent.name`.
        name: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Make a member that lost its log a voter again, with its new log. Start its agent first.
    Replace {
        /// The member's `agent.name`.
        name: String,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Replace a replica's data and accounts with a snapshot of the source or of another replica.
    ///
    /// For a replica that is empty or has diverged, and for a former source that cannot rejoin. The
    /// donor keeps taking writes. The agent goes on if this command is interrupted. A PostgreSQL replica
    /// copies its tables again, and keeps those that the agent did not create.
    Rebuild(crate::cli::recovery::rebuild::Args),
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (name, path, options) = match args.what {
        What::Add { name, listen, witness, domain, options } => {
            check_address(&listen)
                .map_err(|bad| Coded::new(Code::CONFIG_ADDRESS, format!("--listen: {bad}")))?;
            let mut path = format!("add?listen={listen}&witness={witness}");
            if let Some(domain) = domain.map(DomainName::new).transpose()? {
                path += &format!("&domain={domain}");
            }
            (name, path, options)
        }
        What::Rebuild(args) => return crate::cli::recovery::rebuild::run(args),
        What::Remove { name, options } => {
            warn_of_replica(&name, &options);
            (name, "remove".to_owned(), options)
        }
        What::Replace { name, options } => (name, "replace".to_owned(), options),
    };
    let name = MemberName::new(name)?;
    change(name.as_str(), &format!("/v1/members/{name}/{path}"), options)
}

/// Routers and `/v1/role` stop offering the server, but it goes on answering its direct clients.
fn warn_of_replica(name: &str, options: &ChangeOptions) {
    let status = Api::new(options.coordinator()).and_then(|api| api.status());
    // The removal itself reports a coordinator that does not answer.
    let Ok(status) = status else { return };
    let is_native = |member: &MemberStatus| {
        member.alarms.iter().any(|alarm| alarm.code == Code::NATIVE_REPLICATION)
    };
    let is_fed = |member: &MemberStatus| {
        member.role == MemberRole::Replica && member.server.is_some() && !is_native(member)
    };
    if status.members.iter().any(|member| member.name == name && is_fed(member)) {
        note(format!(
            "warning: the server of {name} gets no more changes, and answers direct clients with old data. Stop it, or let \
             it replicate natively from the source"
        ));
    }
}
