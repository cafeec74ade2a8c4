//! The replication slots in a data directory, and copies of the source's in that of a stopped standby.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, lchown};

use wal::postgres::lsn_text;

use super::files::sync_parent;
use super::requirements::free_bytes;
use super::{DataDirectory, failed};
use crate::session::Session;
use crate::slots::{Slot, is_agents};
use crate::timeline::Timeline;
use crate::{Error, Kind};

const SLOTS: &str = "pg_replslot";
const MAPPINGS: &str = "pg_logical/mappings";
/// Where a slot's `state` file has `restart_lsn`.
const RESTART_LSN: std::ops::Range<usize> = 96..104;
/// The standby is down while its missing WAL is copied.
const WAL_MAX: u64 = 4 << 30;

/// A logical slot's files, as read at the source.
pub struct SlotFiles {
    pub name: String,
    restart: u64,
    state: Vec<u8>,
    /// By path. Decoding from `restart` skips transactions without the snapshot, and misreads rewritten catalogs
    /// without the mappings.
    others: Vec<(String, Vec<u8>)>,
}

impl SlotFiles {
    /// `None` if the slot's `restart_lsn` has moved since it was listed.
    pub async fn read(source: &Session, slot: &Slot) -> Result<Option<SlotFiles>, Error> {
        let Some(restart) = slot.restart else { return Ok(None) };
        let sql = format!(
            "SELECT '{MAPPINGS}/'||name FROM pg_ls_dir('{MAPPINGS}') name WHERE name ~ '^map-[0-9a-fA-F_-]+$'"
        );
        let mut paths = source.column(&sql).await?;
        paths.push(format!("pg_logical/snapshots/{}.snap", lsn_text(restart).replace('/', "-")));
        let mut others = Vec::new();
        for path in paths {
            others.extend(source.read_file(&path).await?.map(|content| (path, content)));
        }
        // Read last, so that a checkpoint cannot have removed any of the other files.
        let state = source.read_file(&format!("{SLOTS}/{}/state", slot.name)).await?;
        let state =
            state.filter(|state| state.get(RESTART_LSN) == Some(&restart.to_le_bytes()[..]));
        Ok(state.map(|state| SlotFiles { name: slot.name.clone(), restart, state, others }))
    }
}

impl DataDirectory {
    /// The slots that are not the agent's.
    pub fn slot_names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path().join(SLOTS)).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| !name.contains('.') && !is_agents(name)).collect()
    }

    /// Copies the WAL that `slot` needs and the server has removed.
    pub async fn fetch_wal(
        &self,
        source: &Session,
        timeline: &Timeline,
        slot: &SlotFiles,
    ) -> Result<(), Error> {
        let (system, wal) = (&timeline.system, self.path().join("pg_wal"));
        let end = system.segment_start(self.control().await?.checkpoint);
        let starts =
            (system.segment_start(slot.restart)..end).step_by(system.segment_bytes as usize);
        let names = starts.map(|start| timeline.segment_file(start));
        let missing: Vec<String> = names.filter(|name| !wal.join(name).exists()).collect();
        let limit = WAL_MAX.min(free_bytes(&wal)? / 2);
        let bytes = missing.len() as u64 * system.segment_bytes;
        if bytes > limit {
            let why =
                format!("it needs {} MiB of WAL, and the limit is {}", bytes >> 20, limit >> 20);
            return Err(Error::new(Kind::Missing, why));
        }
        for name in missing {
            let path = format!("pg_wal/{name}");
            let removed = || Error::new(Kind::Missing, format!("the source has removed {name}"));
            let content = source.read_file(&path).await?.ok_or_else(removed)?;
            self.write(format!("pg_wal/archive_status/{name}.done"), b"")?;
            self.write(path, &content)?;
        }
        Ok(())
    }

    /// Adds the slot to the stopped server.
    pub fn install_slot(&self, slot: &SlotFiles) -> Result<(), Error> {
        for (path, content) in &slot.others {
            self.write(path, content)?;
        }
        let ((user, group), path) = (self.owner()?, self.path().join(SLOTS).join(&slot.name));
        // The server removes such a directory at its start, and would PANIC at any other without a state file.
        let unfinished = path.with_extension("tmp");
        let create = || {
            let mode = fs::metadata(self.path())?.permissions().mode() & 0o750;
            DirBuilder::new().recursive(true).mode(mode).create(&unfinished)?;
            match rustix::process::geteuid().is_root() {
                true => lchown(&unfinished, Some(user), Some(group)),
                false => Ok(()),
            }
        };
        create().map_err(failed("create", &unfinished))?;
        self.write(unfinished.join("state"), &slot.state)?;
        if self.is_running() {
            return Err(Error::new(Kind::Server, "the server was started meanwhile"));
        }
        fs::rename(&unfinished, &path)
            .and_then(|()| sync_parent(&path))
            .map_err(failed("create", &path))
    }
}
