//! The agent's HTTP server, with the routes for status and tokens. `engine` adds the others.

mod metrics;
pub(crate) mod openapi;
pub(crate) mod response;
pub(crate) mod server;
mod status;
mod throttle;
mod token;
