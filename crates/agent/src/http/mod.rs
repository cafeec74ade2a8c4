//! The agent's HTTP API. `server` lists the routes; the other files hold their handlers.

mod adopt;
mod applier;
mod eligibility;
mod feed;
mod feed_catalog;
mod feed_request;
mod feed_snapshot;
mod metrics;
mod mysql_only;
mod native;
pub(crate) mod openapi;
mod postgres;
mod rejoin;
mod response;
pub(crate) mod rewind;
mod seed;
pub(crate) mod server;
mod status;
mod throttle;
mod token;
mod verify;
