//! The address of a server.

use plimsoll_node::cluster::MemberName;

/// A server that can be connected to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Target {
    /// The member that the server belongs to.
    pub name: MemberName,
    pub host: String,
    pub port: u16,
}
