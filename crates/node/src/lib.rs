//! What every Plimsoll process is made of: configuration, error codes, tokens, metrics, and the
//! authenticated connections (wire protocol and HTTP) between processes.
//!
//! Knows no database server. Programs should depend on the `plimsoll` crate, which re-exports the public API.

pub mod backoff;
#[doc(hidden)]
pub mod blocking;
pub mod certificate;
pub mod cluster;
#[doc(hidden)]
pub mod cluster_ca;
pub mod crypto;
#[doc(hidden)]
pub mod dns;
#[doc(hidden)]
pub mod descriptors;
pub mod explain;
#[doc(hidden)]
pub mod poll;
pub mod config;
pub mod lag;
pub mod metrics;
#[doc(hidden)]
pub mod server_tls;
mod text_file;
pub mod token;
#[doc(hidden)]
pub mod token_list;
#[doc(hidden)]
pub mod cut;
mod verifier;
pub mod wall_clock;
pub mod wire;
pub mod http;
#[doc(hidden)]
pub mod openapi;
pub mod private;
pub mod renewal;
#[doc(hidden)]
pub mod rotation;
pub mod freshness;
#[doc(hidden)]
pub mod hook;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub mod simulation;
