//! The servers' own replication, failover and routing, to compare with.

pub(crate) mod clients;
pub(crate) mod group;
pub(crate) mod mysql_router;
pub(crate) mod native;
