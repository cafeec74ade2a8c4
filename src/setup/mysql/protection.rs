//! Repairs the option file of this host's MySQL or MariaDB server at `plimsoll protect`. The agent cannot write that file.

use std::path::PathBuf;

use plimsoll_coordinator::Status;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::{AgentPart, AgentServer, ConfigFile};

use super::login::TIMEOUT;
use super::startup;
use crate::server::Session;
use crate::server::startup::Startup;
use crate::setup::block_on;
use crate::terminal::output::note;

/// A member's server with `manage_settings`.
pub(crate) struct ManagedServer {
    server: AgentServer,
    member: String,
    option_file: PathBuf,
    scheduler_was_off: bool,
}

impl ManagedServer {
    /// Warns if this host has such a server, but its configuration cannot be read.
    pub fn on_this_host(file: Option<&ConfigFile>, status: &Status) -> Option<ManagedServer> {
        let option_file = file?.option_file().ok()??;
        let agent = file?.agent(&[AgentPart::Server]).inspect_err(|error| {
            note(format!(
                "warning: this host's option file is not checked; repeat this as root: {}",
                causes(error)
            ));
        });
        let agent = agent.ok()?;
        let server = agent.server().filter(|own| own.connection.manage_settings)?.clone();
        let member = agent.name.to_string();
        let scheduler_was_off = crate::agent::scheduler_ran(&agent.data_dir) == Some(false);
        let own = ManagedServer { server, member, option_file, scheduler_was_off };
        (agent.cluster.name == status.name).then_some(own)
    }

    /// Repairs an option file that does not obey the agent (PLM257).
    pub fn install_startup(&self, status: &Status, protected: bool) -> anyhow::Result<()> {
        let is_replica = self.member != status.source;
        let wanted = match protected || is_replica {
            true => Startup::ReadOnly,
            false => Startup::AsConfigured { scheduler_was_off: self.scheduler_was_off },
        };
        block_on(async {
            let mut session = Session::open(&self.server.connection, TIMEOUT).await?;
            startup::install(&mut session, &self.option_file, wanted, is_replica).await?;
            session.close().await;
            Ok(())
        })
    }
}
