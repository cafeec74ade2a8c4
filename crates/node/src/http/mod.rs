//! What the HTTP of agent, coordinator and verbs have in common: a bounded port, credentials, a client.
//!
//! In: `[http]` of the configuration, a router. Out: a served port; for the verbs, answers.
//!
//! Invariants: nothing but `/healthz`, `/readyz` and the dashboard's static files is answered to a request
//! without the credential that the configuration asks for; tokens are compared in constant time. Connections are bounded in number, and
//! closed when nothing moves on them while no request is under way: a stranger holds no place.
//! Credentials and certificates can be renewed while connections live on.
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
mod serve;
mod throttle;

#[cfg(test)]
mod tests;

pub use access::Access;
pub use access::HttpAuth;
pub use client::{Answer, Client, Credentials, Stream, client_tls};
pub use described::refuse_unknown_input;
pub use error::tls as tls_error;
pub use listener::BoundedListener;
pub use refusal::{Refusal, refuse};
pub use serve::{Busy, serve};
pub use throttle::MaxLag;
