//! The router's users, and what it knows of their accounts on the servers.

pub(super) mod directory;
pub(super) mod repeats;
pub(super) mod users;
