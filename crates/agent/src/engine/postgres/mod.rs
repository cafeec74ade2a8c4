//! A member's server in a cluster whose source is PostgreSQL (I23).
//!
//! `source` and `replica` are its roles, and `probe` checks another member's server. `verdict` decides whether a
//! server must be rewound or seeded, `discarded` reports the commits that this removes, and `crashed` starts a server that has died.
//! `restart` serves `plimsoll restart`, and `shutdown` lets a primary stop without the quorum. `server`, `stored` and `former_settings` are the state that they share.

mod crashed;
pub(crate) mod discarded;
pub(crate) mod former_settings;
pub(crate) mod leave;
pub(crate) mod native;
pub(crate) mod probe;
pub(crate) mod rehearsal;
pub(crate) mod replica;
pub(crate) mod restart;
pub(crate) mod server;
pub(crate) mod shutdown;
pub(crate) mod source;
pub(crate) mod stored;
mod verdict;
