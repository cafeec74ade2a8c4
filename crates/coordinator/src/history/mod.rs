//! The history of failovers and operator actions, for `/v1/events`.
//!
//! Events are derived from changes of the stored state ([`facts`]), by a task that the engine never waits for.
//! The history is stored apart from that state, together with the facts that it has seen. So older versions
//! ignore it, and a change that a dying leader did not record is recorded by the next one.

pub(crate) mod facts;

use std::collections::VecDeque;

use plimsoll_node::wall_clock::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::facts::Facts;

/// With [`TEXT_MAX`], far below etcd's limit of 1.5 MiB for a request.
const EVENTS_MAX: usize = 500;
/// Bytes of an event's text.
const TEXT_MAX: usize = 400;
/// Kinds of events that a full history drops first.
const ROUTINE: [&str; 2] = ["consumer", "coordinator"];

/// A failover, an operator's action or a change of the leading coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryEvent {
    /// RFC 3339 in UTC, by the coordinator's clock.
    pub time: String,
    /// `failover`, `switchover`, `forced`, `promoted`, `protection`, `pause`, `member`, `quorum`,
    /// `timestamps`, `upgrade`, `consumer` or `coordinator`.
    pub kind: String,
    /// What happened.
    pub text: String,
}

impl HistoryEvent {
    pub(crate) fn new(time: Time, kind: &str, mut text: String) -> HistoryEvent {
        text.truncate(text.floor_char_boundary(TEXT_MAX));
        HistoryEvent { time: time.to_string(), kind: kind.to_owned(), text }
    }
}

/// The reasons that only this leader knows, each with the `SourceTransition::at` of its change of source.
#[derive(Debug, Clone, Default)]
pub(crate) struct Causes {
    /// Why the last change was decided.
    pub decided: Option<(i64, String)>,
    /// Why the last switchover was canceled.
    pub canceled: Option<(i64, String)>,
}

/// The stored history.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    /// The state that `events` lead up to.
    seen: Facts,
    /// Oldest first.
    events: VecDeque<HistoryEvent>,
}

impl History {
    /// The last `limit` events, oldest first.
    pub fn last(&self, limit: usize) -> Vec<HistoryEvent> {
        self.events.iter().skip(self.events.len().saturating_sub(limit)).cloned().collect()
    }

    pub(crate) fn push(&mut self, event: HistoryEvent) {
        // A coordinator that keeps restarting is listed once.
        self.events.pop_back_if(|last| last.kind == "coordinator" && last.text == event.text);
        while self.events.len() >= EVENTS_MAX {
            let routine = self.events.iter().position(|old| ROUTINE.contains(&old.kind.as_str()));
            self.events.remove(routine.unwrap_or(0));
        }
        self.events.push_back(event);
    }

    /// Records the changes up to `now`; returns whether there were any.
    pub(crate) fn follow(&mut self, now: Facts, causes: &Causes, time: Time) -> bool {
        if self.seen == now {
            return false;
        }
        if self.seen.cluster != now.cluster {
            *self = History { seen: now.baseline(), events: VecDeque::new() };
        }
        for event in self.seen.changes(&now, causes, time) {
            self.push(event);
        }
        self.seen = now;
        true
    }
}

#[cfg(test)]
mod tests;
