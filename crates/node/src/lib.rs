//! Code that every Plimsoll process shares: configuration, error codes, tokens, metrics, and the authenticated
//! connections (wire protocol and HTTP) between processes.
//!
//! Knows no database server.

pub mod address;
pub mod backoff;
pub mod blocking;
pub mod certificate;
pub mod cluster;
pub mod cluster_ca;
pub mod crypto;
pub mod dns;
pub mod descriptors;
mod error;
pub mod explain;
pub mod poll;
pub mod config;
pub mod lag;
pub mod metrics;
pub mod server_tls;
pub mod text_file;
pub mod token;
pub mod token_list;
pub mod cut;
mod verifier;
pub mod wall_clock;
pub mod wire;
pub mod http;
pub mod openapi;
pub mod private;
pub mod renewal;
pub mod rotation;
pub mod freshness;
pub mod hook;
#[cfg(feature = "sim")]
pub mod simulation;

pub use error::Error;
