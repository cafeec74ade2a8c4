//! Which agents a cluster admits: those that read its log format, and whose server is of the source's engine.

use std::collections::BTreeMap;

use plimsoll_node::cluster::{LogFormat, MemberName};
use plimsoll_node::explain::{Code, Coded};
use plimsoll_replication::report::Registration;

use super::{Engine, State};
use crate::database_engine::DatabaseEngine;

/// The source's engine. `None` in a new cluster until its server is registered.
fn source_engine(
    state: &State,
    registered: &BTreeMap<MemberName, Registration>,
) -> Option<DatabaseEngine> {
    if state.log_format.is_postgres() || state.granted.is_some() {
        return Some(DatabaseEngine::of_source(state.log_format));
    }
    registered.get(&state.source).and_then(engine_of)
}

/// `None` without a server. An agent of MySQL or MariaDB does not name its `flavor`.
fn engine_of(registration: &Registration) -> Option<DatabaseEngine> {
    Some(match registration.server.as_ref()?.flavor.as_deref() {
        Some(plimsoll_node::cluster::POSTGRES_FLAVOR) => DatabaseEngine::Postgresql,
        _ => DatabaseEngine::Mysql,
    })
}

/// Why this agent cannot be a member. One that registered before the source may turn out not to fit.
pub(crate) fn refusal(
    state: &State,
    registered: &BTreeMap<MemberName, Registration>,
    registration: &Registration,
) -> Option<Coded> {
    let (member, format) = (&registration.member, state.log_format);
    let decides = *member == state.source && state.granted.is_none() && !format.is_postgres();
    let text = match (source_engine(state, registered), engine_of(registration)) {
        (Some(DatabaseEngine::Postgresql), Some(DatabaseEngine::Mysql)) if !decides => format!(
            "{member} has a MySQL or MariaDB server, but the source of this cluster is PostgreSQL: \
             give it a PostgreSQL standby in [agent.postgres_server], or no server for a witness"
        ),
        (Some(DatabaseEngine::Mysql), Some(DatabaseEngine::Postgresql)) if !decides => format!(
            "{member} has [agent.postgres_server], but the source of this cluster is MySQL or \
             MariaDB: a PostgreSQL replica of that source uses [agent.postgres]"
        ),
        _ if registration.log_formats.read(format) => return None,
        _ => {
            let text = format!(
                "{member} cannot read the active log format {format}: start its agent with the \
                 same Plimsoll version as the other members"
            );
            return Some(Coded::new(Code::LOG_FORMAT, text));
        }
    };
    Some(Coded::new(Code::NOT_FOR_POSTGRES, text))
}

impl Engine {
    /// Before the first epoch, a PostgreSQL source raises the log format, and members that do not fit the source
    /// are no longer registered. Returns whether the state must be saved.
    pub(super) fn follow_source_engine(&mut self) -> bool {
        if self.state.granted.is_some() {
            return false;
        }
        let engine = source_engine(&self.state, &self.registered);
        let raised =
            engine == Some(DatabaseEngine::Postgresql) && !self.state.log_format.is_postgres();
        if raised {
            self.state.log_format = LogFormat::WAL;
        }
        let before = self.registered.clone();
        self.registered.retain(|_, known| refusal(&self.state, &before, known).is_none());
        raised
    }
}
