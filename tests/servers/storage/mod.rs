//! The log on disk and in the archive, and restores from it.

pub mod adopt;
pub mod all_disks_full;
pub mod archive;
pub mod full;
pub mod log_replacement;
pub mod recompression;
pub mod repair;
pub mod restore;
pub mod retention;
