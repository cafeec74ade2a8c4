//! Looks after the log's files: retention, repair, recompression and the archive.
//!
//! No COMMIT waits for any of this.

pub(crate) mod archive_restore;
pub(crate) mod archive_upload;
pub(crate) mod maintenance;
pub(crate) mod recompression;
pub(crate) mod repair;
pub(crate) mod retention;
