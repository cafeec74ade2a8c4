//! The agent's HTTP server, with the routes for status and tokens. `engine` adds the others.

pub mod bodies;
mod metrics;
pub(crate) mod routes;
pub(crate) mod server;
mod status;
mod throttle;
mod token;
