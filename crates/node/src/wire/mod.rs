//! The protocol between a cluster's processes: authentication, and messages in both directions.
//!
//! Given an address and an [`Identity`], it yields a [`Connection`] to a peer that has proven the cluster's secret.
//! That splits into a [`Sender`] and a [`Receiver`] of whole messages. The format is in `schemas/wire.md`. Callers
//! define the message kinds, reconnect and send heartbeats.
//!
//! An unauthenticated peer costs at most [`HANDSHAKE_BYTES_MAX`] bytes, [`HANDSHAKE_DEADLINE`] and one of
//! [`UNAUTHENTICATED_MAX`] slots, and is sent nothing. Both sides prove the secret over both hellos, under different
//! labels, so neither an echo nor a replay authenticates. Every length from the wire is bounded before memory is
//! allocated for it. Receiving is cancel-safe.
//!
//! Without TLS the bytes after the handshake are neither encrypted nor authenticated. The secret protects against
//! unauthorized clients and misconfiguration. Only TLS protects against an attacker on the network path.

mod connection;
mod error;
mod handshake;
pub mod hello;
mod identity;
mod message;
mod tls;

#[cfg(test)]
mod tests;

use std::time::Duration;

pub use connection::{Connection, Incoming, Listener, connect};
pub use error::Error;
pub use hello::{PeerRole, UPGRADE_STEP, VERSIONS, Versions};
pub use identity::{Identity, Peer};
pub use message::{Message, Receiver, Sender};
pub(crate) use tls::TlsMaterial;

/// The time that an accepted connection gets to authenticate.
pub(crate) const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// Bytes of any one handshake message. A hello has at most about 200.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 4096;

/// The limit on a listener's unauthenticated connections. More wait in the kernel's queue: a cluster has a few dozen
/// processes, and each slot is freed after [`HANDSHAKE_DEADLINE`].
pub(crate) const UNAUTHENTICATED_MAX: usize = 64;

/// Largest message unless the receiver is given another limit: control messages are far smaller.
pub(crate) const MESSAGE_BYTES_DEFAULT: usize = 1 << 20;

/// The default timeout for sending one message, so that a peer that has stopped reading cannot block its sender for
/// longer.
pub const SEND_DEADLINE: Duration = Duration::from_secs(30);
