//! Reads the log ahead of the server.

pub mod ahead;
pub mod feed;
pub mod outlook;
