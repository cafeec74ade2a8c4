//! Progress and health of a member -> coordinator; epochs and views -> member.
//!
//! In: reports (newest wins), requests for an epoch, news that one is complete or a change committed.
//! Out: the cluster as the coordinator sees it (a `watch`), grants.
//! Never blocks the data path: a report overwrites the one before, and with the coordinator gone
//! everything but a new epoch goes on. Reconnects for ever, with backoff and jitter, to each
//! coordinator of the list in turn.
//! Does not decide anything: what a report means is the coordinator's, what a view means the agent's.

mod encoding;
mod consumer;
mod controls;
mod coordinators;
mod details;
mod error;
mod handle;
mod health;
mod knowledge;
mod link;
mod member;
mod message;
mod router;
pub mod phase;
pub mod saved_coordinators;

pub use consumer::{Consumer, ConsumerAsk, FeedStart, Subscription};
pub use controls::{Controls, Durability, ViewMessage};
pub use coordinators::{CoordinatorList, LEADER_WITHIN, REDIRECT, RELAY, Redirect, Relay, Route};
pub use details::{
    Applying, BinlogReader, BinlogServer, CommitTotals, Commits, Drift, Flushing, LongTransaction,
    PostgresServer, Probe, Rehearsal, Seeding,
};
pub use error::Error;
pub use handle::{Handle, LinkState};
pub use health::{ServerFault, SourceHealth};
pub use knowledge::Knowledge;
pub use link::CoordinatorLink;
pub use member::Report;
pub use message::{
    ANSWER, Answer, Ask, KNOWN, LogIdentity, MAX_BODY, Mark, MemberRole, MemberView, Protection,
    REPORT, REQUEST, Registration, Reply, Request, ServerAddress, VIEW, View, VoterStatus,
};
pub use router::{ROUTER_PORTS, RouterPorts};
