//! Checks of a server: is it down, shutting down, filtered, or committing without its agent?
//!
//! The results go to the coordinator, which decides on a failover.

pub(crate) mod filters;
pub(crate) mod port_check;
pub(crate) mod quiesced;
pub(crate) mod disks;
pub(crate) mod rehearsal;
pub(crate) mod source_probe;
pub(crate) mod version;
