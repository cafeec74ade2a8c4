//! Invitations: their text, their store, and both ends of the connection over which a host joins.

pub(crate) mod channel;
pub(crate) mod invitation;
pub(crate) mod service;
pub(crate) mod store;
pub(crate) mod tls;
