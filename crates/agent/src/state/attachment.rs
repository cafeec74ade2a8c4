//! Whether the server is attached to the cluster, detached, or in between (`plimsoll attach`, `detach`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_node::config::AgentConfig;
use tokio::sync::{Mutex, MutexGuard, watch};
use wal::Disk;

use crate::error::Error;

/// Beside the log of a source whose COMMITs do not wait for the quorum.
const FILE: &str = "native";

/// How the source's server is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Grip {
    /// Its COMMITs wait for the quorum.
    Firm,
    /// It is shipped, and its COMMITs wait for nobody.
    Loose,
    /// It was handed back.
    Gone,
}

impl Grip {
    const LOOSE: &'static str = "loose";

    fn read(file: &Path) -> Grip {
        match std::fs::read_to_string(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Grip::Firm,
            Ok(text) if text == Grip::LOOSE => Grip::Loose,
            // Whatever it is: a server that is left alone is not opened by mistake.
            _ => Grip::Gone,
        }
    }
}

/// Who has this member's server.
#[derive(Clone)]
pub(crate) struct Custody {
    /// The applier is to keep off for a moment.
    off: watch::Sender<bool>,
    pub grip: watch::Sender<Grip>,
    file: PathBuf,
    /// One at a time. Counts the steps.
    pub turn: Arc<Mutex<u64>>,
    /// Whoever switches semi-sync has it: an epoch that begins, or a verb.
    switch: Arc<Mutex<()>>,
}

/// Lets the applier begin again when it is dropped.
pub(crate) struct KeptOff<'a>(&'a Custody);

impl Drop for KeptOff<'_> {
    fn drop(&mut self) {
        self.0.off.send_replace(false);
    }
}

impl Custody {
    /// As it was left.
    pub fn new(config: &AgentConfig) -> Custody {
        let file = config.data_dir.join(FILE);
        let grip = watch::Sender::new(Grip::read(&file));
        let (turn, switch) = Default::default();
        Custody { off: watch::Sender::new(false), grip, file, turn, switch }
    }

    /// How the source is held now.
    pub fn grip(&self) -> Grip {
        *self.grip.borrow()
    }

    /// Hears when that changes.
    pub fn watch(&self) -> watch::Receiver<Grip> {
        self.grip.subscribe()
    }

    /// Until it is dropped nobody else switches the source's semi-sync.
    pub async fn switches(&self) -> MutexGuard<'_, ()> {
        self.switch.lock().await
    }

    /// Returns when the applier is to keep off, or no longer.
    pub async fn keeps_off(&self, off: bool) {
        let mut now = self.off.subscribe();
        if now.wait_for(|now| *now == off).await.is_err() {
            std::future::pending().await
        }
    }

    pub fn keep_off(&self) -> KeptOff<'_> {
        self.off.send_replace(true);
        KeptOff(self)
    }

    /// Durable on return. The role that the agent plays begins anew.
    ///
    /// # Errors
    /// The agent's folder cannot be written: nothing has changed.
    pub fn take(&self, grip: Grip) -> Result<(), Error> {
        self.write(grip)?;
        self.grip.send_replace(grip);
        Ok(())
    }

    /// Another server is the source: what was agreed with this one is over.
    ///
    /// # Errors
    /// The agent's folder cannot be written.
    pub fn forget(&self) -> Result<(), Error> {
        if self.grip() == Grip::Firm { Ok(()) } else { self.take(Grip::Firm) }
    }

    /// Durable on return, for the agent's next start.
    pub fn write(&self, grip: Grip) -> Result<(), Error> {
        let text = match grip {
            Grip::Firm => return self.remove(),
            Grip::Loose => Grip::LOOSE,
            Grip::Gone => "gone",
        };
        let written = Disk::system().replace(&self.file, text.as_bytes());
        Ok(written.map_err(plimsoll_replication::log::Error::Log)?)
    }

    fn remove(&self) -> Result<(), Error> {
        match std::fs::remove_file(&self.file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Error::Tenure(error));
            }
            _ => {}
        }
        let folder = self.file.parent().unwrap_or(&self.file);
        std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(Error::Tenure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_a_source_is_held_outlives_its_agent() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        let grip = watch::Sender::new(Grip::read(&file));
        let (turn, switch) = Default::default();
        let custody =
            Custody { off: watch::Sender::new(false), grip, file: file.clone(), turn, switch };
        assert_eq!(custody.grip(), Grip::Firm);
        for grip in [Grip::Loose, Grip::Gone, Grip::Loose, Grip::Firm, Grip::Firm, Grip::Gone] {
            custody.take(grip).unwrap();
            assert_eq!((custody.grip(), Grip::read(&file)), (grip, grip));
        }
        custody.forget().unwrap();
        assert_eq!((custody.grip(), Grip::read(&file)), (Grip::Firm, Grip::Firm));
    }
}
