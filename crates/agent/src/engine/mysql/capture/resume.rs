//! Decides where a shipper resumes in its server's binlog. Pure.
//!
//! This is the first half of I17. The shipper resumes at *this server's* last position in the log. The last logged
//! transaction is reread and compared, because a RESET reuses file names. If the binlog has rotated since, the new
//! file's header is compared instead: the old file may be purged.

use plimsoll_node::Error;
use plimsoll_node::explain::Code;
use wal::{BinlogPosition, Gtid, SourceContext, Transaction};

use crate::error;

/// Where to start, and what must be found there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resume {
    /// The log has nothing from any server: start where the configuration says.
    First,
    /// At the end of the binlog of a server that becomes the source.
    At(BinlogPosition),
    /// After this server's last record in the log.
    After {
        /// Start the dump here.
        from: BinlogPosition,
        /// The first transaction that comes must be this one, and is not logged again.
        known: Option<Known>,
        /// The log's end in this server's binlog.
        end: BinlogPosition,
    },
}

/// The last logged transaction or file header, which the binlog must match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Known {
    pub end: BinlogPosition,
    /// Of the last logged transaction.
    pub gtid: Option<Gtid>,
    /// The transaction's [`crc`], or that of the header's format description, which holds the
    /// time when the file was created.
    pub end_crc: u32,
    /// A file header ends at `end`.
    pub header: bool,
}

/// Decides from the recovered log's context, its last transaction from that server, and the local server's identity.
///
/// # Errors
/// The log follows another server.
pub(crate) fn resume(
    context: Option<&SourceContext>,
    last: Option<&Transaction>,
    here: &str,
) -> Result<Resume, Error> {
    let Some(context) = context else {
        return Ok(Resume::First);
    };
    if context.server_uuid != here {
        let logged = context.server_uuid.clone();
        return Err(Error::fatal(
            Code::OTHER_SERVER,
            format!(
                "the log was captured from server {logged}, but this agent's server is {here}, which was \
             never a replica of it and cannot become the source"
            ),
        ));
    }
    let end = context.position.clone();
    Ok(match last {
        Some(last) => {
            let (from, known) = Known::at_log_end(context, last);
            Resume::After { from, known: Some(known), end }
        }
        None => Resume::After { from: end.clone(), known: None, end },
    })
}

/// The first event of the file that holds `position`.
pub(crate) fn file_start(position: &BinlogPosition) -> BinlogPosition {
    BinlogPosition::new(position.file.clone(), BinlogPosition::FIRST_OFFSET)
}

/// The CRC32 of its last event. Without checksums, the commit time tells it from a transaction that has got the same
/// position and GTID after a RESET.
fn crc(transaction: &Transaction) -> u32 {
    match transaction.end_crc {
        0 => crc32fast::hash(&transaction.commit_micros.to_le_bytes()),
        crc => crc,
    }
}

impl Known {
    /// What the binlog must contain for `last`.
    pub(crate) fn of(last: &Transaction) -> Known {
        let (end, gtid) = (last.end.clone(), last.gtid.clone());
        Known { end, gtid, end_crc: crc(last), header: false }
    }

    /// What the log ends with, and where that starts.
    pub(crate) fn at_log_end(
        context: &SourceContext,
        last: &Transaction,
    ) -> (BinlogPosition, Known) {
        match context.end_crc.filter(|_| context.position.file != last.end.file) {
            Some(end_crc) => {
                let (end, gtid) = (context.position.clone(), last.gtid.clone());
                (file_start(&end), Known { end, gtid, end_crc, header: true })
            }
            None => (last.start.clone(), Known::of(last)),
        }
    }

    /// Compares with the server's binlog; `Some` describes the difference.
    pub(crate) fn differs(&self, found: &Transaction) -> Option<String> {
        if found.gtid != self.gtid {
            let name = found.gtid.as_ref().map_or("no GTID".to_owned(), ToString::to_string);
            return Some(format!("at that position its binlog has a transaction with {name}"));
        }
        if found.end != self.end {
            return Some(format!("in its binlog that transaction ends at {}", found.end));
        }
        (crc(found) != self.end_crc).then(|| match found.end_crc {
            0 => "in its binlog that transaction has another commit time".to_owned(),
            crc => format!(
                "in its binlog that transaction has CRC {crc:08x}, not {:08x}",
                self.end_crc
            ),
        })
    }

    /// The error that refuses the server.
    pub(crate) fn lost(&self, server: &str, found: String) -> Error {
        let gtid = self.gtid.as_ref().map_or(String::new(), |gtid| format!(" ({gtid})"));
        error::LostTransactions {
            server: server.to_owned(),
            position: self.end.clone(),
            gtid,
            found,
        }
        .into()
    }
}

#[cfg(test)]
mod tests {
    use wal::{Lsn, TransactionClass};

    use super::*;

    fn context() -> SourceContext {
        SourceContext {
            member: "s1".to_owned(),
            server_uuid: "uuid-1".to_owned(),
            server_version: "10.11".to_owned(),
            epoch_start: Lsn::FIRST,
            format_lsn: Lsn::FIRST,
            position: BinlogPosition::new("bin.000002", 900),
            last_gtid: "0-1-7".parse().ok(),
            end_crc: Some(0xabcd),
            last_transaction: Some((Lsn::FIRST.next(), BinlogPosition::new("bin.000002", 700))),
        }
    }

    fn found() -> Transaction {
        Transaction {
            class: TransactionClass::Rows,
            start: BinlogPosition::new("bin.000002", 700),
            end: BinlogPosition::new("bin.000002", 900),
            gtid: "0-1-7".parse().ok(),
            commit_micros: 0,
            end_crc: 0xabcd,
            events: bytes::Bytes::new(),
        }
    }

    #[test]
    fn the_last_transaction_is_read_again_and_must_be_the_same() {
        let Ok(Resume::After { from, known: Some(known), .. }) =
            resume(Some(&context()), Some(&found()), "uuid-1")
        else {
            panic!("resumes behind the log")
        };
        assert_eq!(from.offset, 700);
        assert_eq!(known.differs(&found()), None);
        let other_gtid = Transaction { gtid: "0-1-8".parse().ok(), ..found() };
        let other_end = Transaction { end: BinlogPosition::new("bin.000002", 901), ..found() };
        let other_crc = Transaction { end_crc: 1, ..found() };
        for other in [other_gtid, other_end, other_crc] {
            assert!(known.differs(&other).is_some());
        }
    }

    #[test]
    fn without_checksums_the_commit_time_is_compared() {
        let at = |commit_micros| Transaction { end_crc: 0, commit_micros, ..found() };
        assert_eq!(Known::of(&at(1)).differs(&at(1)), None);
        assert!(Known::of(&at(1)).differs(&at(2)).is_some());
    }

    #[test]
    fn after_a_rotation_only_the_new_file_is_needed() {
        let end = BinlogPosition::new("bin.000003", 330);
        let context = SourceContext { position: end.clone(), end_crc: Some(7), ..context() };
        let known = Some(Known { end: end.clone(), gtid: found().gtid, end_crc: 7, header: true });
        let expected = Resume::After { from: BinlogPosition::new("bin.000003", 4), known, end };
        assert_eq!(resume(Some(&context), Some(&found()), "uuid-1").unwrap(), expected);
    }

    #[test]
    fn another_server_is_refused_and_an_empty_log_starts_as_configured() {
        assert!(
            matches!(resume(Some(&context()), None, "uuid-2"), Err(error) if error.code() == Code::OTHER_SERVER)
        );
        assert!(matches!(resume(None, None, "uuid-2"), Ok(Resume::First)));
    }
}
