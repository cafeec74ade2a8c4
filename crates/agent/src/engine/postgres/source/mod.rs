//! A PostgreSQL primary as the source.
//!
//! `primary` implements the source interface, with `promote` or `without_login`, `protection`, `switchover` and the
//! slots' `upkeep`.

pub(crate) mod primary;
mod promote;
mod protection;
mod switchover;
mod upkeep;
mod without_login;
