//! Reading and searching, beside the writer or from another process, and the checks for opening a log.

pub(crate) mod chunk_frames;
pub(crate) mod cursor;
pub(crate) mod find;
mod indexing;
pub(crate) mod names;
pub(crate) mod reader;
pub(crate) mod recover;
pub(crate) mod survey;
pub(crate) mod verify;
pub(crate) mod view;
