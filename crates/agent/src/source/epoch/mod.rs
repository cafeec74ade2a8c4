//! One epoch at the source: transactions are stamped, appended to the log and sent to the other members.

mod connection;
mod context;
mod membership;
mod read_ahead;
pub(crate) mod run;
mod senders;
mod ship;
mod space;
mod start;
mod timestamps;
