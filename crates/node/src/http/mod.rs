//! HTTP code shared by the agent, the coordinator and the subcommands: a bounded listener, credentials and a client.
//!
//! In: `[http]` of the configuration, and a router. Out: a served port, or responses for the subcommands.
//!
//! Invariants: without the configured credential, only `/healthz`, `/readyz` and the dashboard's static files are
//! served. Tokens are compared in constant time. Connections are limited in number and closed when idle between
//! requests, so an unauthenticated client cannot hold a slot. Credentials and certificates can be renewed without
//! closing connections.
//!
//! [`read_only`] limits the read-only token, and [`cross_site`] protects against other sites' pages.

mod access;
mod client;
mod cross_site;
mod described;
mod error;
mod listener;
mod own_certificate;
mod read_only;
mod refusal;
mod secrets;
mod serve;
mod throttle;
mod under_way;

#[cfg(test)]
mod tests;

pub use access::Access;
pub use access::HttpAuth;
pub use client::{Answer, Client, Credentials, Stream, client_tls};
pub use described::refuse_unknown_input;
pub use error::tls as tls_error;
pub use listener::BoundedListener;
pub use refusal::{Refusal, refuse};
pub(crate) use secrets::change_secret;
pub use serve::serve;
pub use throttle::MaxLag;
pub use under_way::Busy;
