//! The server's side of the protocol, for the router and the binlog port: a client's login, its commands, and a real
//! server's answers on their way to it.

pub mod answer;
pub mod attributes;
pub mod command;
pub mod compressed;
pub mod handshake;
pub mod ok;
pub mod pipe;
pub mod relay;
pub mod rsa_key;
pub mod table;
pub mod tls;
mod proof;
