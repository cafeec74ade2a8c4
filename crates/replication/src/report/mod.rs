//! Progress and health of a member -> coordinator; epochs and views -> member.
//!
//! In: reports (the newest wins), requests for an epoch, and notices that an epoch is complete or a change is
//! committed. Out: the coordinator's view of the cluster (a `watch`), and grants. The link never blocks the data path:
//! a report overwrites the previous one, and without a coordinator everything but a new epoch continues. It reconnects
//! indefinitely, with backoff and jitter, to each listed coordinator in turn. The coordinator interprets reports, and
//! the agent interprets views.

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
