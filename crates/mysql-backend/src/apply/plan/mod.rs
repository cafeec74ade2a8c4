//! From the log's transactions to the steps and packets for the server.

pub mod changes;
pub mod claims;
pub mod compact;
pub mod dependencies;
pub mod run;
pub mod join;
mod pace;
pub mod packet;
pub mod pieces;
pub mod schedule;
pub mod single_byte;
pub mod work;
