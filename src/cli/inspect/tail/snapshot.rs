//! How far `plimsoll tail --snapshot` has got. Without checkpoints a snapshot cannot continue, only start again.

use crate::explain::{Code, Coded};

/// Whether the token is from within a resumable snapshot.
pub(super) fn is_checkpoint(token: &str) -> bool {
    token.contains('.')
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Snapshot {
    /// None was asked for, none has started, it is resumable, or the consumer had one already.
    #[default]
    None,
    /// The first line is held back, so that the snapshot can still restart unnoticed.
    Started(Vec<u8>),
    Printing,
    Complete,
}

impl Snapshot {
    /// Notes a line. Returns `None` to hold it back, or else what to print before it.
    pub fn take(&mut self, op: Option<&str>, line: &[u8]) -> Option<Vec<u8>> {
        let next = match (op, &*self) {
            (Some("snapshot_start"), _) => {
                *self = Snapshot::Started(line.to_vec());
                return None;
            }
            (Some("snapshot_end"), _) => Snapshot::Complete,
            (_, Snapshot::Started(_)) => Snapshot::Printing,
            _ => return Some(Vec::new()),
        };
        match std::mem::replace(self, next) {
            Snapshot::Started(first) => Some(first),
            _ => Some(Vec::new()),
        }
    }

    /// The feed has ended. Another one would print rows twice.
    pub fn interrupted(&mut self, why: &str) -> Result<(), Coded> {
        match self {
            Snapshot::Printing => {
                let text = format!(
                    "the snapshot is incomplete: {why}. Discard its rows, and run the command again"
                );
                return Err(Coded::new(Code::FEED_SNAPSHOT, text));
            }
            Snapshot::Started(_) => *self = Snapshot::None,
            Snapshot::None | Snapshot::Complete => {}
        }
        Ok(())
    }
}
