//! One epoch at the source: transactions are stamped, appended to the log and sent to the other members.

pub(crate) mod membership;
pub(crate) mod run;
pub(crate) mod senders;
pub(crate) mod start;
pub(crate) mod timestamps;
