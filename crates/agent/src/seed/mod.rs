//! Fills a replica's server from a snapshot of another member's.

pub(crate) mod request;
