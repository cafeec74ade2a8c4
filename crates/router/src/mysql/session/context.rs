//! What routing needs to know about a command. [pure]

use plimsoll_mysql::protocol::server::answer::Expected;

use crate::mysql::backend::ConnectionNumber;
use crate::mysql::prepared::statements::Execution;
use crate::statement::{Destination, Trace, Why};

#[derive(Debug, Clone, Copy)]
pub struct CommandContext {
    pub expected: Expected,
    /// A prepared statement's id, as the client knows it: each server has its own.
    pub statement: Option<u32>,
    /// Set if the statement is being executed.
    pub execution: Option<Execution>,
    /// The only connection that has its cursor or long data.
    pub only_at: Option<ConnectionNumber>,
    /// The session state that it may leave at the source.
    pub trace: Trace,
    /// It may wait for its COMMIT, which a source that was replaced never answers.
    pub may_write: bool,
    pub effect: Effect,
}

impl CommandContext {
    /// For a command without a prepared statement or classified SQL.
    pub fn new(expected: Expected) -> CommandContext {
        let (statement, execution, only_at) = (None, None, None);
        CommandContext {
            expected,
            statement,
            execution,
            only_at,
            trace: Trace::None,
            may_write: true,
            effect: Effect::None,
        }
    }

    /// Adds the classification of its SQL.
    pub fn with_destination(self, destination: &Destination) -> CommandContext {
        let effect = Effect::of(destination);
        match destination {
            Destination::Source { why, trace } => {
                CommandContext { trace: *trace, may_write: why.may_write(), effect, ..self }
            }
            _ => CommandContext { effect, ..self },
        }
    }
}

/// What a command's text says about commits. The end of a result may acknowledge one without carrying a GTID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It writes nothing itself. `SET autocommit=1` still commits an open transaction.
    None,
    /// It may write, and commits unless a transaction is open afterwards.
    Writes,
    /// BEGIN or COMMIT: it may commit the open transaction and begin another.
    Boundary,
}

impl Effect {
    pub fn of(destination: &Destination) -> Effect {
        match destination {
            Destination::Begin { .. } | Destination::End => Effect::Boundary,
            Destination::Source { why: Why::Write, .. } => Effect::Writes,
            Destination::Source { trace, .. } if *trace >= Trace::Unknown => Effect::Writes,
            _ => Effect::None,
        }
    }

    /// By whether a transaction was open before the result, and is open after it.
    pub fn may_have_committed(self, before: bool, after: bool) -> bool {
        match self {
            Effect::None => before && !after,
            Effect::Writes => !after,
            Effect::Boundary => before,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::{Facts, classify};
    use plimsoll_mysql::server::Flavor;

    #[test]
    fn reads_and_open_transactions_need_no_confirmation() {
        for (sql, before, after, commits) in [
            ("INSERT INTO t VALUES (1) RETURNING id", false, false, true),
            ("INSERT INTO t VALUES (1)", true, true, false),
            ("SELECT next_id()", false, false, true),
            ("CALL p()", false, false, true),
            ("COMMIT AND CHAIN", true, true, true),
            ("SET autocommit=1", true, false, true),
            ("BEGIN", false, true, false),
            ("SELECT @@version, LAST_INSERT_ID()", false, false, false),
        ] {
            let destination =
                classify(sql.as_bytes(), &Facts::new(Flavor::Mariadb)).unwrap().destination;
            assert_eq!(
                Effect::of(&destination).may_have_committed(before, after),
                commits,
                "{sql}"
            );
        }
    }
}
