//! Whether the server is attached to the cluster, detached, or in between (`plimsoll attach`, `detach`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use plimsoll_node::Error;
use plimsoll_node::config::AgentConfig;
use tokio::sync::{Mutex, MutexGuard, watch};
use wal::Disk;

use crate::error;

/// Beside the log of a source whose COMMITs do not wait for the quorum.
const FILE: &str = "native";

/// Whether the source's server belongs to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attachment {
    /// Its COMMITs wait for the quorum.
    Attached,
    /// It is replicated, but its COMMITs do not wait: an attach or detach has not finished.
    Migrating,
    /// It has returned to native replication.
    Detached,
}

impl Attachment {
    const LOOSE: &'static str = "loose";

    fn read(file: &Path) -> Attachment {
        match std::fs::read_to_string(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Attachment::Attached,
            Ok(text) if text == Attachment::LOOSE => Attachment::Migrating,
            // Whatever it is: a server that is left alone is not opened by mistake.
            _ => Attachment::Detached,
        }
    }
}

/// The attachment, and the locks that `attach` and `detach` take.
#[derive(Clone)]
pub(crate) struct AttachmentState {
    /// The applier must pause.
    off: watch::Sender<bool>,
    pub current: watch::Sender<Attachment>,
    file: PathBuf,
    /// Serializes the steps of `attach` and `detach`, and counts them.
    pub turn: Arc<Mutex<u64>>,
    /// Held while semi-sync is switched, by a starting epoch or a subcommand.
    switch: Arc<Mutex<()>>,
}

/// Lets the applier begin again when it is dropped.
pub(crate) struct KeptOff<'a>(&'a AttachmentState);

impl Drop for KeptOff<'_> {
    fn drop(&mut self) {
        self.0.off.send_replace(false);
    }
}

impl AttachmentState {
    /// Reads the stored attachment.
    pub fn new(config: &AgentConfig) -> AttachmentState {
        let file = config.data_dir.join(FILE);
        let current = watch::Sender::new(Attachment::read(&file));
        let (turn, switch) = Default::default();
        AttachmentState { off: watch::Sender::new(false), current, file, turn, switch }
    }

    pub fn now(&self) -> Attachment {
        *self.current.borrow()
    }

    pub fn watch(&self) -> watch::Receiver<Attachment> {
        self.current.subscribe()
    }

    /// Excludes other switches of the source's semi-sync until the guard is dropped.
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

    /// Durable on return. The agent's role restarts.
    ///
    /// # Errors
    /// The agent's folder cannot be written: nothing has changed.
    pub fn take(&self, current: Attachment) -> Result<(), Error> {
        self.write(current)?;
        self.current.send_replace(current);
        Ok(())
    }

    /// Another server is the source, so this one's attachment no longer applies.
    ///
    /// # Errors
    /// The agent's folder cannot be written.
    pub fn forget(&self) -> Result<(), Error> {
        if self.now() == Attachment::Attached { Ok(()) } else { self.take(Attachment::Attached) }
    }

    /// Durable on return, for the agent's next start.
    pub fn write(&self, current: Attachment) -> Result<(), Error> {
        let text = match current {
            Attachment::Attached => return self.remove(),
            Attachment::Migrating => Attachment::LOOSE,
            Attachment::Detached => "gone",
        };
        let written = Disk::system().replace(&self.file, text.as_bytes());
        Ok(written.map_err(plimsoll_replication::log::Error::Log)?)
    }

    fn remove(&self) -> Result<(), Error> {
        match std::fs::remove_file(&self.file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(error::state_file(error));
            }
            _ => {}
        }
        let folder = self.file.parent().unwrap_or(&self.file);
        std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(error::state_file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_a_source_is_held_outlives_its_agent() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        let current = watch::Sender::new(Attachment::read(&file));
        let (turn, switch) = Default::default();
        let attachment = AttachmentState {
            off: watch::Sender::new(false),
            current,
            file: file.clone(),
            turn,
            switch,
        };
        assert_eq!(attachment.now(), Attachment::Attached);
        for current in [
            Attachment::Migrating,
            Attachment::Detached,
            Attachment::Migrating,
            Attachment::Attached,
            Attachment::Attached,
            Attachment::Detached,
        ] {
            attachment.take(current).unwrap();
            assert_eq!((attachment.now(), Attachment::read(&file)), (current, current));
        }
        attachment.forget().unwrap();
        assert_eq!(
            (attachment.now(), Attachment::read(&file)),
            (Attachment::Attached, Attachment::Attached)
        );
    }
}
