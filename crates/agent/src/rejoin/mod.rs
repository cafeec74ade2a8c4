//! Makes a former source a replica again (I8, I20).
//!
//! `fence` disconnects its clients, and `demote` compares its binlog with the log. `undo` removes extra
//! transactions if the `evidence` shows that no client heard OK for them; otherwise they wait for an
//! operator in `held_tail`.

pub(crate) mod binlog_backup;
pub(crate) mod commit_watch;
pub(crate) mod demote;
pub mod evidence;
pub(crate) mod fence;
pub mod held_tail;
pub mod replay;
pub(crate) mod source_marker;
pub(crate) mod tail_export;
pub(crate) mod undo;
