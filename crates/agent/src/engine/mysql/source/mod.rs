//! A MySQL or MariaDB server as the source.
//!
//! `server` implements the interface, with `prepare` before each epoch and `dump` for the binlog. A promoted replica
//! first applies its backlog (`drain`). `enable_writes` makes the server writable, and `read_only` ends that for a
//! switchover. An `external` source is only read, until a `cutover`.
//!
//! One commit: `Dump::record` turns the binlog transaction into a log record, and `EpochContext::take_batch` (in
//! `crate::source::epoch::ship`) sends it to the members' logs. Once a quorum has it, `AckTask::advance` (in
//! `crate::source::acknowledge`) sends the semi-sync ACK through the `Ack` implementation in `dump`.

mod backlog;
mod binlog_end;
mod commit_probe;
pub(crate) mod confirm;
mod cutover;
mod drain;
pub(crate) mod dump;
mod enable_writes;
mod executed;
mod external;
mod own_read_only;
mod own_rows;
mod prepare;
mod read_only;
mod rotation;
mod save_baseline;
pub(crate) mod server;
pub(crate) mod shutdown;
mod table_definitions;
mod visibility;
