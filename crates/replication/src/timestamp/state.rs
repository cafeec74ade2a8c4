//! The durable state of a timestamp server: one small file, replaced whole.
//!
//! Layout, little-endian: magic `PLMTIME2` (8), instance (16), configuration u64, 1 if it has an id there
//! u8, that id u8, zero (6), limit u64, CRC32 of all before it (4). 52 bytes. Written beside, fsynced,
//! renamed, the folder fsynced.

use std::path::{Path, PathBuf};

use plimsoll_node::Error;
use plimsoll_node::explain::Code;
use wal::{Disk, Incarnation};

use super::error;
use super::server_core::Kept;

const MAGIC: [u8; 8] = *b"PLMTIME2";
const LEN: usize = 52;
const FILE: &str = "timestamp.state";

/// The open state. Nobody else may have it: whoever opens it holds the lock of the folder's log.
#[derive(Debug)]
pub(super) struct State {
    disk: Disk,
    path: PathBuf,
    instance: Incarnation,
}

impl State {
    /// Opens the state in `folder`, which is there; makes a new one if it has none. A new one has an
    /// instance of its own: it is another server, which nobody counts.
    pub fn open(disk: &Disk, folder: &Path) -> Result<(State, Kept), Error> {
        let (disk, path) = (disk.clone(), folder.join(FILE));
        let unread = |error| failed(&path, "read", error);
        if let Some(bytes) = disk.read(&path).map_err(unread)? {
            let damaged = |what| error::corrupt_state(&path, what);
            let (instance, kept) = decode(&bytes).map_err(damaged)?;
            return Ok((State { disk, path, instance }, kept));
        }
        let state = State { disk, path, instance: Incarnation::from_bytes(rand::random()) };
        state.save(Kept::default())?;
        Ok((state, Kept::default()))
    }

    /// Which life of a state this is.
    pub fn instance(&self) -> Incarnation {
        self.instance
    }

    /// Makes `kept` durable. After an error the old or the new one is on disk; a fatal error must not be retried.
    pub fn save(&self, kept: Kept) -> Result<(), Error> {
        let saved = self.disk.replace(&self.path, &encode(self.instance, kept));
        saved.map_err(|error| failed(&self.path, "write", error))
    }
}

fn failed(path: &Path, action: &'static str, error: wal::Error) -> Error {
    let path = path.display();
    match error {
        // Only a restart can tell whether the write is there.
        wal::Error::Sync { source, .. } => {
            let text = format!(
                "{path}: the disk did not confirm a write; the timestamp server is stopping"
            );
            Error::fatal(Code::TIMESTAMP_SYNC, text).because(source)
        }
        other => {
            Error::retry(Code::TIMESTAMP_DISK, format!("{path}: cannot {action}")).because(other)
        }
    }
}

fn encode(instance: Incarnation, kept: Kept) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..24].copy_from_slice(instance.bytes());
    bytes[24..32].copy_from_slice(&kept.configuration.to_le_bytes());
    bytes[32] = u8::from(kept.id.is_some());
    bytes[33] = kept.id.unwrap_or(0);
    bytes[40..48].copy_from_slice(&kept.limit.to_le_bytes());
    let crc = crc32fast::hash(&bytes[..48]);
    bytes[48..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Result<(Incarnation, Kept), &'static str> {
    const SHORT: &str = "the file is not 52 bytes long";
    let bytes: &[u8; LEN] = bytes.try_into().map_err(|_| SHORT)?;
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or(SHORT)?;
    if !body.starts_with(&MAGIC) {
        return Err("not a timestamp state file of format 2");
    }
    if crc32fast::hash(body) != u32::from_le_bytes(*crc) {
        return Err("checksum mismatch");
    }
    let number = |at: usize| body[at..].first_chunk().copied().map(u64::from_le_bytes);
    let (configuration, limit) = number(24).zip(number(40)).ok_or(SHORT)?;
    let id = match (body[32], body[33], &body[34..40]) {
        (0, 0, [0, 0, 0, 0, 0, 0]) => None,
        (1, id, [0, 0, 0, 0, 0, 0]) => Some(id),
        _ => return Err("the file has a newer format"),
    };
    let instance = body[8..24].try_into().map_err(|_| SHORT)?;
    Ok((Incarnation::from_bytes(instance), Kept { configuration, id, limit }))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const KEPT: Kept = Kept { configuration: 4, id: Some(2), limit: 77 };

    #[test]
    fn what_is_saved_outlives_the_process() {
        let folder = tempfile::tempdir().unwrap();
        let (state, kept) = State::open(&Disk::system(), folder.path()).unwrap();
        assert_eq!(kept, Kept::default());
        for now in [KEPT, Kept { id: None, ..KEPT }] {
            state.save(now).unwrap();
            let (again, kept) = State::open(&Disk::system(), folder.path()).unwrap();
            assert_eq!((again.instance(), kept), (state.instance(), now));
        }
    }

    #[test]
    fn a_state_that_is_gone_comes_back_as_another_one() {
        let folder = tempfile::tempdir().unwrap();
        let (state, _) = State::open(&Disk::system(), folder.path()).unwrap();
        state.save(KEPT).unwrap();
        fs::remove_file(folder.path().join(FILE)).unwrap();
        let (other, kept) = State::open(&Disk::system(), folder.path()).unwrap();
        assert!(other.instance() != state.instance() && kept == Kept::default());
    }

    #[test]
    fn every_damaged_byte_is_seen() {
        let folder = tempfile::tempdir().unwrap();
        let (state, _) = State::open(&Disk::system(), folder.path()).unwrap();
        state.save(KEPT).unwrap();
        let good = fs::read(folder.path().join(FILE)).unwrap();
        let with = |bytes: &[u8]| {
            fs::write(folder.path().join(FILE), bytes).unwrap();
            State::open(&Disk::system(), folder.path())
        };
        for at in 0..LEN {
            let mut bytes = good.clone();
            bytes[at] ^= 0x10;
            let opened = with(&bytes);
            assert!(
                matches!(&opened, Err(error) if error.code() == Code::TIMESTAMP_STATE),
                "{at}: {opened:?}"
            );
            assert!(
                matches!(with(&good[..at]), Err(error) if error.code() == Code::TIMESTAMP_STATE),
                "{at}"
            );
        }
        assert!(
            matches!(with(&[&good[..], b"x"].concat()), Err(error) if error.code() == Code::TIMESTAMP_STATE)
        );
        assert!(with(&good).is_ok());
    }
}
