//! The open invitations: one file each in the coordinator's directory, named by the secret's SHA-256.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::tls;
use crate::cluster::MemberName;
use crate::setup::host::files::{self, Owner, cannot};
use crate::setup::sha256;
use crate::wall_clock::Time;

const CERTIFICATE: &str = "certificate.pem";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Microseconds since 1970 UTC.
    pub expires: i64,
    /// A witness is not given the database password.
    pub witness: bool,
    /// The host that has used the invitation. Only that host may use it again.
    pub used_by: Option<Joiner>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Joiner {
    pub name: MemberName,
    /// SHA-256 of the random key that the host keeps.
    pub key_hash: String,
}

#[derive(Debug, Clone)]
pub(crate) struct InvitationStore {
    directory: PathBuf,
}

impl InvitationStore {
    /// `data_dir` is the coordinator's.
    pub fn new(data_dir: &Path) -> InvitationStore {
        InvitationStore { directory: data_dir.join("invitations") }
    }

    /// Creates the store if necessary. Others wait until the result is dropped.
    pub fn lock(&self) -> anyhow::Result<File> {
        files::create_dir(&self.directory, self.owner())?;
        let lock = File::open(&self.directory).and_then(|file| file.lock().map(|()| file));
        lock.with_context(|| cannot("read", &self.directory))
    }

    /// Root writes for the coordinator's user.
    fn owner(&self) -> Option<Owner> {
        let found = self.directory.parent()?.metadata().ok()?;
        let owner = Owner { user: found.uid(), group: found.gid() };
        rustix::process::geteuid().is_root().then_some(owner)
    }

    /// The certificate and its key.
    pub fn certificate(&self) -> std::io::Result<String> {
        fs::read_to_string(self.directory.join(CERTIFICATE))
    }

    /// The certificate's hash. The first call creates the certificate, under the lock.
    pub fn pin(&self) -> anyhow::Result<[u8; 32]> {
        let path = self.directory.join(CERTIFICATE);
        if self.certificate().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            files::replace(&path, &tls::generate()?, 0o600, self.owner())?;
        }
        let pin = self.certificate().map_err(anyhow::Error::new).and_then(|pem| tls::pin(&pem));
        pin.with_context(|| cannot("read", &path))
    }

    fn path(&self, secret: &[u8]) -> PathBuf {
        self.directory.join(format!("{}.json", hex::encode(sha256(secret))))
    }

    pub fn save(&self, secret: &[u8], record: &Record) -> anyhow::Result<()> {
        files::replace(&self.path(secret), &serde_json::to_string(record)?, 0o600, self.owner())
    }

    /// `None` for an unknown or expired invitation.
    pub fn find(&self, secret: &[u8]) -> Option<Record> {
        unexpired(&self.path(secret))
    }

    /// How many invitations have not expired.
    pub fn count(&self) -> usize {
        let files = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let is_record = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "json");
        files.map(|file| file.path()).filter(is_record).filter_map(|path| unexpired(&path)).count()
    }
}

/// Deletes an expired record.
fn unexpired(path: &Path) -> Option<Record> {
    let record: Record = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    if record.expires <= Time::now().micros() {
        drop(fs::remove_file(path));
        return None;
    }
    Some(record)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::super::invitation::Invitation;
    use super::*;

    #[test]
    fn an_invitation_of_release_4017f12_is_still_open() {
        let dir = tempfile::tempdir().unwrap();
        let archive =
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compatibility/4017f12/postgresql.tar.xz");
        let tar = Command::new("tar").args(["-xJf", archive, "-C"]).arg(dir.path()).status();
        assert!(tar.unwrap().success());
        let expected = fs::read(dir.path().join("expected.json")).unwrap();
        let expected: serde_json::Value = serde_json::from_slice(&expected).unwrap();
        let invitation = Invitation::parse(expected["invitation"].as_str().unwrap()).unwrap();
        let store = InvitationStore::new(&dir.path().join("coordinator-1"));
        assert_eq!(invitation.address, "127.0.0.1:7102");
        assert_eq!(store.pin().unwrap(), invitation.pin);
        let record = store.find(&invitation.secret).unwrap();
        assert!(record.witness && record.used_by.is_none());
    }
}
