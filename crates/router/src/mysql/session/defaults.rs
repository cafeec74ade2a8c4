//! A session begins with the source's defaults of that moment, and has them on every server.

use std::time::Duration;

use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::protocol::Error;
use plimsoll_mysql::server::Flavor;

use super::Session;
use crate::defaults::{CHARSETS, Variables};
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::backend::{Backend, query};

impl Session {
    /// At a login or a reset. `age`: how old the router's knowledge of the source may be.
    pub(super) async fn take_defaults(&mut self, age: Duration) {
        let (shared, user) = (&self.shared, &self.client.user);
        self.state.defaults = shared.catalogs.of(user).defaults(&shared.connector, user, age).await;
        let Some(wanted) = self.wanted_defaults() else { return };
        for name in ["sql_mode", "wait_timeout"] {
            if let Some(value) = wanted.get(name) {
                self.facts.note_variable(name, value);
                self.state.reported(name, value);
            }
        }
        self.status = self.state.defaults.as_ref().map_or(self.status, |defaults| defaults.status);
        self.facts.autocommit = self.status.autocommit();
    }

    /// The defaults, with what the client's login changes in them.
    fn wanted_defaults(&self) -> Option<Variables> {
        let (defaults, mut wanted) = (self.state.defaults.as_ref()?, self.state.initial()?.clone());
        if self.state.was_reset() {
            return Some(wanted.without(if self.facts.flavor == Flavor::Mariadb {
                &CHARSETS
            } else {
                &[]
            }));
        }
        if self.client.login_options.capabilities.contains(CapabilityFlags::CLIENT_INTERACTIVE)
            && wanted.get("wait_timeout") == defaults.global.get("wait_timeout")
            && let Some(seconds) = defaults.global.get("interactive_timeout")
        {
            wanted.set("wait_timeout", seconds);
        }
        Some(wanted.without(&CHARSETS))
    }

    /// Gives the defaults to a connection that has just logged in or been reset. Sends nothing if it has them.
    ///
    /// # Errors
    /// The connection is lost, or a replica refuses a value. The source serves the session in any case.
    pub(super) async fn apply_defaults(
        &mut self,
        backend: &mut Backend,
        outcome: &mut Outcome,
    ) -> Result<(), Error> {
        let Some((mut found, mut wanted)) = backend.initial.take().zip(self.wanted_defaults())
        else {
            return Ok(());
        };
        if self.client.login_options.capabilities.contains(CapabilityFlags::CLIENT_IGNORE_SPACE)
            && found.get("sql_mode").is_some_and(|mode| mode.contains(IGNORE_SPACE))
        {
            add_ignore_space(&mut found);
            add_ignore_space(&mut wanted);
        }
        let Some(sql) = wanted.statement(&found, backend.dialect()) else { return Ok(()) };
        let is_source = self.shared.fleet.source().is_ok_and(|source| source == backend.target);
        match backend.run(&[query(sql.as_bytes(), self.client.has_attributes())]).await {
            Ok(set) => outcome.variables.extend(set.variables),
            Err(Error::Server { .. }) if is_source => {}
            Err(error @ Error::Server { .. }) => {
                tracing::debug!(server = %backend.target.name, %error, "a replica refuses the source's defaults");
                self.state.refused_defaults.push(backend.target.name.clone());
                return Err(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

const IGNORE_SPACE: &str = "IGNORE_SPACE";

/// Puts it last, so that two modes can be compared.
fn add_ignore_space(variables: &mut Variables) {
    let modes = variables.get("sql_mode").unwrap_or_default().split(',');
    let modes = modes.filter(|mode| !["", IGNORE_SPACE].contains(mode)).chain([IGNORE_SPACE]);
    let mode = modes.collect::<Vec<_>>().join(",");
    variables.set("sql_mode", &mode);
}
