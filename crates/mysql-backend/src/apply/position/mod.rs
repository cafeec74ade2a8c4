//! Records and finds a server's position in the log.

pub mod adopt;
pub mod at;
pub mod backup;
pub mod checkpoint;
pub mod fingerprint;
pub mod history;
pub mod intent;
pub mod locate;
pub mod lock;
pub mod logged_batch;
pub mod names;
pub mod open_xa;
pub mod parked;
pub mod rest;
