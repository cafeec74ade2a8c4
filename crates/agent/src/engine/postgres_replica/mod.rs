//! The role of a member that applies to PostgreSQL. It is a replica in every epoch.

pub(crate) mod http;
pub(crate) mod role;
