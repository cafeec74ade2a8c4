//! A member of the simulation: the product's agent beside a server that knows the replication protocol and no SQL.
//!
//! Real are log, shipping, quorum, acknowledging, timestamps, the epoch and the link to the coordinators. Of the
//! simulation are: the server's rows, its applier, and the way from one role to the next.

mod applied;
mod dump;
mod events;
mod node;
mod probe;
mod server;
mod source;
mod strong_reads;

pub use node::{Host, run};
pub use server::{CLIENTS, Server};
pub use strong_reads::StrongReads;
