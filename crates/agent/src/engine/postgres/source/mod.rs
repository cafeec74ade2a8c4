//! A PostgreSQL primary as the source.
//!
//! `primary` implements the source interface, with `promote` or `without_login`, `protection`, `switchover` and the
//! slots' `upkeep`. `recover` goes on after a crashed backend, `fence` closes a primary that must take no writes, and
//! `subscriptions` and `decoding` make logical replication wait for the quorum. `skipping` covers version 16, which cannot.

mod commit_probe;
mod decoding;
pub(crate) mod fence;
pub(crate) mod primary;
mod promote;
mod protection;
mod recover;
mod skipping;
mod subscriptions;
mod switchover;
mod upkeep;
mod without_login;
