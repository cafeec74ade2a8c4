//! The cluster's executed GTID set (I24).
//!
//! The shipper writes the set into the log at intervals (`record`). `lookup` derives it for any LSN from the nearest
//! such record. `server` gives it to a server, whose own set lacks what it applied without a binlog. `recovery` finds
//! what a cluster lost before its log had these records. `mode` switches MySQL's GTIDs on.

pub mod lookup;
pub mod mode;
pub mod record;
pub mod recovery;
pub mod server;
