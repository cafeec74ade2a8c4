//! The log's errors, and how a caller may react to them.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::{ClusterId, Epoch, Lsn, Timestamp};

/// What a supervisor does about an error of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// Transient, and the log is consistent: retry after a pause.
    Retry,
    /// Received bytes or frames are invalid: request them from the sender again.
    Reconnect,
    /// Continuing would risk data, or cannot work until an operator acts.
    Fatal,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call failed.
    #[error("cannot {what} {path}")]
    Io {
        /// Verb phrase: `read`, `write`, `create`.
        what: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// No space (or quota) for more. The log is as it was before the call.
    #[error("no space left for {path}: free some disk space; writing then resumes automatically")]
    Full {
        /// The file that could not grow.
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// An fsync failed: what was written may be lost although it reads back. Never retried.
    #[error("fsync of {path} failed: the latest writes may be lost; restart to recover")]
    Sync {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// An earlier failure left this `Log` unusable; open the folder again.
    #[error("the log at {0} stopped after an earlier failure; restart to recover")]
    Poisoned(PathBuf),
    /// Another process writes this log.
    #[error("the log at {0} is in use by another process")]
    Locked(PathBuf),
    /// `create` found a file, or a directory that is not empty.
    #[error("{0} exists already and is not empty")]
    Exists(PathBuf),
    /// `open` found no log there.
    #[error("{0} is not a log directory")]
    NotALog(PathBuf),
    /// The bytes on disk are corrupt (I13). They are never repaired by guessing.
    #[error("{segment} is corrupt at offset {offset}: {fault}")]
    Damaged {
        /// File name in the log folder.
        segment: String,
        /// Byte offset in the file of what was being read.
        offset: u64,
        fault: Fault,
    },
    /// The given bytes are not a valid frame.
    #[error("bad frame: {0}")]
    BadFrame(Fault),
    /// The frame is valid, but is not the next one of this log.
    #[error("refused frame: {0}")]
    Refused(Fault),
    /// The frame would be larger than [`crate::MAX_FRAME_RAW`].
    #[error("a frame of {bytes} bytes is over the limit of {limit}")]
    TooLarge {
        /// Uncompressed size asked for.
        bytes: u64,
        limit: u64,
    },
    /// The record is not the last of a frame, so the log cannot be truncated after it.
    #[error("no frame ends at LSN {0}")]
    NotABoundary(Lsn),
    /// An adoption has truncated the log before the cursor's position. Create a new cursor.
    #[error("the log was truncated before LSN {0}")]
    Cut(Lsn),
    /// The requested records have been deleted.
    #[error("the log starts at LSN {first}")]
    Gone {
        /// The first record that the log still has.
        first: Lsn,
    },
    /// The log has no format description up to this record.
    #[error("no format description in the log at or before LSN {0}")]
    NoFormat(Lsn),
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Full { .. } | Error::Cut(_) | Error::Locked(_) => ErrorClass::Retry,
            Error::BadFrame(_) | Error::Refused(_) => ErrorClass::Reconnect,
            _ => ErrorClass::Fatal,
        }
    }

    pub(crate) fn io(what: &'static str, path: &Path, source: io::Error) -> Error {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Error::Full { path, source }
            }
            _ => Error::Io { what, path, source },
        }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    pub(crate) fn sync(path: &Path, source: io::Error) -> Error {
        Error::Sync { path: path.to_owned(), source }
    }

    pub(crate) fn damaged(path: &Path, offset: u64, fault: Fault) -> Error {
        let segment = path.file_name().unwrap_or(path.as_os_str());
        Error::Damaged { segment: segment.to_string_lossy().into_owned(), offset, fault }
    }
}

/// What is wrong with a frame, segment or file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("expected {expected} bytes, found {found}")]
    Short { expected: u64, found: u64 },
    #[error("{0} bytes too many")]
    Trailing(u64),
    /// Zeros, or other bytes, where a frame or segment starts.
    #[error("expected the magic bytes of a {0}")]
    Magic(&'static str),
    /// A format version that this program cannot read.
    #[error("format version {0} is not readable by this program")]
    Version(u16),
    /// A codec that this program does not know.
    #[error("unknown codec {0}")]
    Codec(u8),
    /// Flags that this program does not know, or that the content contradicts.
    #[error("unexpected flags {0:#04x}")]
    Flags(u8),
    #[error("{what} checksum is {found:08x}, expected {expected:08x}")]
    Checksum {
        /// `header` or `body`.
        what: &'static str,
        /// As computed from the bytes.
        expected: u32,
        /// As stored.
        found: u32,
    },
    /// A length or count outside its bounds.
    #[error("{what} of {found} is out of bounds")]
    Bounds {
        /// Name of the field.
        what: &'static str,
        found: u64,
    },
    /// The body does not decompress to the length in the header.
    #[error("the body does not decompress to {0} bytes")]
    Compression(u32),
    /// A record is malformed.
    #[error("record {index} of the frame: bad {what}")]
    Record {
        /// From 0.
        index: u32,
        /// The field.
        what: &'static str,
    },
    /// The frame or segment does not start at the log's next LSN.
    #[error("expected LSN {expected}, found {found}")]
    Lsn { expected: Lsn, found: Lsn },
    /// The frame or segment does not continue the log's running checksum.
    #[error("expected chain {expected:08x}, found {found:08x}")]
    Chain { expected: u32, found: u32 },
    /// Epochs never decrease along a log, and a segment holds only one.
    #[error("expected epoch {expected}, found {found}")]
    Epoch { expected: Epoch, found: Epoch },
    /// Timestamps grow strictly with LSN (I1).
    #[error("timestamp {found} does not follow {previous}")]
    Timestamp { previous: Timestamp, found: Timestamp },
    /// The data belongs to another cluster.
    #[error("expected cluster {expected}, found {found}")]
    Cluster { expected: ClusterId, found: ClusterId },
    /// Records that the log is known to have flushed are missing.
    #[error("flushed records up to LSN {0} are missing")]
    Missing(Lsn),
    /// An intact frame follows the invalid bytes, so they are not a torn tail.
    #[error("{fault}; an intact frame follows at offset {follows}")]
    Hole {
        /// What is wrong with the invalid bytes.
        fault: Box<Fault>,
        /// The offset of the intact frame.
        follows: u64,
    },
    /// A field of a segment header or of the folder's own files is malformed.
    #[error("bad {0}")]
    Field(&'static str),
}

impl fmt::Display for ErrorClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ErrorClass::Retry => "retry",
            ErrorClass::Reconnect => "reconnect",
            ErrorClass::Fatal => "fatal",
        })
    }
}
