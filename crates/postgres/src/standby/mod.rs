//! Serves the committed log to a hot standby, as a primary's WAL sender would (I4).
//!
//! `connection` answers the standby's commands. `stream` turns records into WAL messages, and the standby's replay
//! position into the record that it has applied. `segment` makes a whole WAL file of them. `origin` finds a standby
//! that has written WAL itself.

pub mod connection;
pub mod origin;
pub mod segment;
pub mod stream;
