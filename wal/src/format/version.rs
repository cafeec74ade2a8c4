//! The versions of the format, which a segment header names.

/// The version of a log's first segments. A later one is written once a frame needs it (`Codec::version`,
/// `Trace::version`), and from then on.
pub(crate) const FIRST_VERSION: u16 = 1;

/// The newest version that is read, and written.
pub(crate) const LAST_VERSION: u16 = 3;

/// The first version with PostgreSQL's WAL.
pub(crate) const WAL_VERSION: u16 = 3;

/// The first version whose segments may be rewritten.
pub(crate) const REWRITTEN_VERSION: u16 = 2;
