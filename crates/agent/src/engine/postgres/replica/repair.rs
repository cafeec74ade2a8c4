//! Requests a rebuild of a standby that is empty or corrupt, or that neither `pg_rewind` nor the WAL archive brings back (I29).

use std::time::Duration;

use plimsoll_postgres::{Error, Kind};
use tokio::time::Instant;

use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::{Step, Tail};
use crate::replica::{ReplicaParts, repair_limit};

/// The archive may only be unreachable or behind, and an empty directory may be about to be restored.
const LASTS: Duration = Duration::from_secs(30);
/// PostgreSQL's messages when it exits because its files are corrupt.
const CORRUPT: [&str; 7] = [
    "could not locate a valid checkpoint record",
    "could not locate required checkpoint record",
    "invalid page",
    "invalid magic",
    "incorrect checksum",
    "wrong magic",
    "contains invalid data",
];

#[derive(Default)]
pub(super) struct Repair {
    /// Since when the standby has lacked WAL, or its data.
    missing_since: Option<Instant>,
}

impl Repair {
    /// The standby has advanced.
    pub fn reset(&mut self) {
        self.missing_since = None;
    }

    /// Returns `error`, with the reason if it could be repaired but is not.
    pub fn consider(&mut self, parts: &ReplicaParts, server: &Server, error: Error) -> Error {
        let directory = &server.directory;
        let is_corrupt = || {
            (CORRUPT.iter().any(|words| error.text.contains(words))
                || directory.has_blank_control())
                && !directory.is_being_restored()
        };
        let is_missing = error.kind == Kind::Missing
            || !directory.is_running()
                && (directory.is_empty().is_ok_and(|empty| empty) || is_corrupt());
        let is_due = error.kind == Kind::NeedsRebuild
            || is_missing && self.missing_since.get_or_insert_with(Instant::now).elapsed() >= LASTS;
        if !parts.config.auto_repair || parts.seed_requests.pending().is_some() {
            return error;
        }
        if !is_due {
            let Some(last) = parts.seed_requests.last_error().filter(|_| is_missing) else {
                return error;
            };
            return Error::new(
                error.kind,
                format!("{}. The last rebuild: {}", error.text, last.text),
            );
        }
        let requested = match obstacle(parts, server) {
            Some(why) => Err(why.to_owned()),
            None => repair_limit::begin(
                parts,
                &format!("the standby has stopped with {}", error.code()),
            )
            .and_then(|_| parts.seed_requests.repair(true)),
        };
        match requested {
            Ok(()) => error,
            Err(why_not) => Error::new(error.kind, repair_limit::explained(&error.text, &why_not)),
        }
    }
}

/// Why the server's data is not the agent's to replace. Also checked right before it is deleted.
pub(super) fn obstacle(parts: &ReplicaParts, server: &Server) -> Option<&'static str> {
    let (step, tail) = (server.step(), server.tail());
    let was_forced = parts.view.borrow().as_ref().is_none_or(|view| !view.given_up.is_empty());
    if matches!(step, Some(Step::Copying { .. })) {
        Some("its rebuild was canceled")
    } else if matches!(step, Some(Step::Broken(_)))
        || server.directory.is_empty().is_ok_and(|empty| empty)
    {
        None
    } else if matches!(tail, Some(Tail::Unprotected | Tail::TakenOver))
        || !server.directory.has_standby_signal()
    {
        Some("it may have commits that the cluster lacks")
    } else if was_forced && tail != Some(Tail::GivenUp) {
        Some("it may have commits that a forced promotion has given up")
    } else {
        parts
            .shared
            .now()
            .delayed
            .then_some("a delayed standby keeps a state that the source no longer has")
    }
}
