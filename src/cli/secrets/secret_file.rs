//! A file with one secret on each line, the newest first.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use plimsoll_node::config::{ConfigFile, Secret};
use plimsoll_node::rotation::Subject;

use super::refused;
use crate::cluster::causes;
use crate::explain::Coded;

/// As many as the configuration accepts.
const VALUES_MAX: usize = 3;

/// It is rewritten in place. The service may write the file, but not the directory, which has its configuration.
pub(super) struct SecretFile {
    pub path: PathBuf,
    file: File,
}

impl SecretFile {
    /// Fails unless it can be written.
    pub fn open(config: &ConfigFile, subject: Subject) -> Result<SecretFile, Coded> {
        let files = config.secret_files().map_err(|error| refused(causes(&error)))?;
        let (path, key) = match subject {
            Subject::Secret | Subject::Encryption | Subject::Invitation | Subject::Coordinator => {
                (files.cluster, "cluster.secret_file")
            }
            Subject::Token => (files.token, "http.token_file"),
            Subject::Password => (files.password, "password_file for the agent's server"),
        };
        let config = config.path().display();
        let path = path
            .ok_or_else(|| refused(format!("{config} has no {key}; change the value by hand")))?;
        SecretFile::at(path)
    }

    fn at(path: PathBuf) -> Result<SecretFile, Coded> {
        match File::options().write(true).open(&path) {
            Ok(file) => Ok(SecretFile { path, file }),
            Err(error) => Err(refused(format!(
                "cannot write {} ({error}): run `chmod g+w` on it, and under systemd name its directory in ReadWritePaths=",
                path.display()
            ))),
        }
    }

    fn values(&self) -> Result<Vec<String>, Coded> {
        let text = Secret::from_password_file(&self.path).map_err(|error| self.failed(&error))?;
        Ok(text
            .reveal()
            .lines()
            .filter(|line| !line.trim().is_empty())
            .map(str::to_owned)
            .collect())
    }

    /// The new value of a change that has begun.
    pub fn unfinished(&self) -> Result<Option<String>, Coded> {
        let values = self.values()?;
        Ok(values.first().filter(|_| values.len() > 1).cloned())
    }

    pub fn add(&self, value: &str) -> Result<(), Coded> {
        let mut values = self.values()?;
        values.retain(|old| old != value);
        values.insert(0, value.to_owned());
        if values.len() > VALUES_MAX {
            let path = self.path.display();
            return Err(refused(format!(
                "{path} has the values of two unfinished changes: run this command on that host, which finishes the last"
            )));
        }
        self.write(&values.join("\n"))
    }

    pub fn finish(&self, value: &str) -> Result<(), Coded> {
        if !self.values()?.iter().any(|one| one == value) {
            return Err(refused(format!(
                "{} lacks the new value; run the command again",
                self.path.display()
            )));
        }
        self.write(value)
    }

    /// The line ends cover all of the old text, in case the host fails before the file is shortened.
    fn write(&self, text: &str) -> Result<(), Coded> {
        let write = || {
            let mut bytes = format!("{text}\n").into_bytes();
            let (new, old) =
                (bytes.len(), usize::try_from(self.file.metadata()?.len()).unwrap_or(0));
            bytes.resize(new.max(old), b'\n');
            self.file.write_all_at(&bytes, 0)?;
            self.file.set_len(new as u64)?;
            self.file.sync_all()
        };
        write().map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &std::io::Error) -> Coded {
        refused(format!("cannot update {}: {error}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_can_be_repeated_and_no_accepted_value_is_dropped_early() {
        let temporary = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&temporary, "old one\r\n\r\n").unwrap();
        let file = SecretFile::at(temporary.path().into()).unwrap();
        let text = || std::fs::read_to_string(&temporary).unwrap();
        assert_eq!(file.unfinished().unwrap(), None);
        assert!(file.finish("new").is_err());
        for value in ["abandoned", "new", "new"] {
            file.add(value).unwrap();
        }
        assert!(file.add("a fourth").is_err());
        assert_eq!(text(), "new\nabandoned\nold one\n");
        assert_eq!(file.unfinished().unwrap().as_deref(), Some("new"));
        for step in [SecretFile::finish, SecretFile::add, SecretFile::finish] {
            step(&file, "new").unwrap();
            assert_eq!(text(), "new\n");
        }
    }
}
