//! Removes Plimsoll's role, slots and settings from a PostgreSQL source or standby.

use std::path::Path;

use plimsoll_node::config::{AgentConfig, PostgresServerConfig};
use plimsoll_postgres::Kind;
use plimsoll_postgres::facts::State;
use plimsoll_postgres::session::Session;

use super::refused;
use crate::setup::host::files::Layout;
use crate::setup::postgres_source::altered::Altered;
use crate::setup::postgres_source::hba;
use crate::terminal::output::note;

pub(super) struct Cleanup<'a> {
    agent: &'a AgentConfig,
    server: &'a PostgresServerConfig,
    is_source: bool,
    /// Empty if they stay.
    settings: Altered,
    /// A source whose COMMITs wait for the agent.
    pub needs_release: bool,
    /// A primary that is not the source, and whose COMMITs wait for nobody.
    pub is_replaced_but_writable: bool,
}

impl<'a> Cleanup<'a> {
    /// Changes nothing. `None` for a member without such a server, or with nothing left that can be removed.
    pub async fn plan(
        agent: Option<&'a AgentConfig>,
        config: &Path,
        is_source: bool,
        keep_settings: bool,
    ) -> anyhow::Result<Option<Cleanup<'a>>> {
        let Some((agent, server)) = agent.and_then(|agent| Some((agent, agent.postgres_server()?)))
        else {
            return Ok(None);
        };
        let session = match Session::connect(server).await {
            // The source has left, and has dropped the role on its native standbys too.
            Err(error)
                if error.kind == Kind::Login
                    && crate::agent::is_detached_standby(&agent.data_dir) =>
            {
                note(format!(
                    "warning: remove the lines for the role {} from pg_hba.conf yourself",
                    server.connection.user
                ));
                return Ok(None);
            }
            session => session?,
        };
        let text = "the source has restarted as a standby; run `plimsoll release` first";
        let state = State::read(&session).await?;
        anyhow::ensure!(!(is_source && state.in_recovery), refused(text));
        let needs_release = is_source && state.names_agent();
        let commits = !state.in_recovery && (!state.names_agent() || state.is_bypassed());
        let is_replaced_but_writable =
            commits && !is_source && !crate::agent::is_detached_standby(&agent.data_dir);
        let has_readers =
            "SELECT EXISTS(SELECT FROM pg_stat_replication WHERE usename <> current_user)";
        let keeps = keep_settings
            || crate::agent::is_detached_standby(&agent.data_dir)
            || session.holds(has_readers).await?;
        let layout = Layout::in_directory(config.parent().unwrap_or(config));
        let settings = if keeps { Altered::default() } else { Altered::read(&layout)? };
        Ok(Some(Cleanup {
            agent,
            server,
            is_source,
            settings,
            needs_release,
            is_replaced_but_writable,
        }))
    }

    pub fn changes(&self) -> Vec<String> {
        let role = &self.server.connection.user;
        let first = match (self.is_source, crate::agent::is_detached_standby(&self.agent.data_dir))
        {
            (true, _) => format!(
                "The server stays writable, and its COMMITs wait for nobody. Drop the role {role}."
            ),
            (false, true) => "The server stays a native standby.".to_owned(),
            (false, false) => "The server keeps its data, but GETS NO MORE WAL.".to_owned(),
        };
        vec![
            first,
            format!(
                "Drop the agent's slots, restore the settings that it changed, and remove {role} from pg_hba.conf."
            ),
            match &self.settings.names()[..] {
                [] => "Keep what init or join has set with ALTER SYSTEM, such as listen_addresses."
                    .to_owned(),
                names => format!(
                    "Restore these settings, some from the server's next restart on (--keep-settings keeps them): {}",
                    names.join(", ")
                ),
            },
        ]
    }

    pub async fn run(&self) -> anyhow::Result<()> {
        let session = Session::connect(self.server).await?;
        Box::pin(crate::agent::restore_postgres(self.agent, self.server, &session, self.is_source))
            .await?;
        self.settings.restore(&session).await?;
        hba::remove(Path::new(&session.value("SHOW hba_file").await?), &self.server.connection)?;
        session.value("SELECT pg_reload_conf()").await?;
        if self.is_source {
            session.drop_own_role().await?;
        }
        Ok(())
    }
}
