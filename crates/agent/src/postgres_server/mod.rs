//! A member's server in a cluster whose source is PostgreSQL (I23).
//!
//! As the source: `primary` implements the source interface, with `promote` or `without_login`, `protection`, `switchover` and the slots'
//! `upkeep`. As a replica: `feed` serves the committed log, and `standby` watches the server, after `rejoin` or `seed`
//! if `verdict` says so; both wait for `copied` WAL, and `copy_config` adapts a seeded server's configuration.
//! `takeover` ends a standby's native replication, and `backlog` archives a former primary's last WAL.
//! `probe` looks at another member's server.
//! `server`, `stored` and `former_settings` are what they share.

mod backlog;
mod copied;
mod copy_config;
pub(crate) mod feed;
pub(crate) mod former_settings;
pub(crate) mod primary;
pub(crate) mod probe;
mod promote;
mod protection;
mod rejoin;
pub(crate) mod seed;
pub(crate) mod server;
pub(crate) mod standby;
pub(crate) mod stored;
mod switchover;
pub(crate) mod takeover;
mod upkeep;
mod verdict;
mod without_login;
