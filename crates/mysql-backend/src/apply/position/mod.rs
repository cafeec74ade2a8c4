//! Where a server stands in the log, and how that is recorded and found.

pub mod adopt;
pub mod backup;
pub mod checkpoint;
pub mod fingerprint;
pub mod history;
pub mod intent;
pub mod locate;
pub mod lock;
pub mod logged_batch;
pub mod names;
pub mod parked;
pub mod rest;
