//! Resolves the paths that a configuration file names, and reads its secrets.

use std::path::{Path, PathBuf};

use super::error::Problem;
use super::{ClusterConfig, Secret};
use crate::text_file;

/// Guessing 16 random bytes is out of reach; an attacker who sees a handshake can guess off-line.
const SECRET_BYTES_MIN: usize = 16;
/// No password or secret is longer, so a longer file must be the wrong file.
const SECRET_BYTES_MAX: usize = 4096;
/// The old and the new secret, and a third if a rotation starts before the previous one has finished.
const SECRETS_MAX: usize = 3;

/// Where relative paths start, and where secrets come from.
pub(super) struct Files<'a> {
    /// The configuration file.
    pub config: &'a Path,
    pub env: &'a dyn Fn(&str) -> Option<String>,
}

impl Files<'_> {
    /// `path`, relative to the directory of the configuration file.
    pub fn path(&self, path: PathBuf) -> PathBuf {
        self.config.parent().unwrap_or(Path::new("")).join(path)
    }

    /// The secret in `file` or in the variable `env`; exactly one of them. `keys` are their names.
    pub fn secret(
        &self,
        file: Option<PathBuf>,
        env: Option<String>,
        keys: (&'static str, &'static str),
    ) -> Result<Secret, Problem> {
        let text = match (file, env) {
            (Some(path), None) => read_secret(self.path(path))?,
            (None, Some(name)) => (self.env)(&name).ok_or(Problem::SecretEnv(name))?,
            _ => {
                return Err(Problem::SecretChoice { file: keys.0, env: keys.1 });
            }
        };
        if text.len() > SECRET_BYTES_MAX {
            return Err(Problem::SecretLong(SECRET_BYTES_MAX));
        }
        Ok(Secret::new(text))
    }

    /// As [`Files::secret`], with one secret per line, because a shared secret cannot be changed on all hosts at once.
    /// Returns at least one, each of at least [`SECRET_BYTES_MIN`] bytes.
    pub fn secrets(
        &self,
        file: Option<PathBuf>,
        env: Option<String>,
        keys: (&'static str, &'static str),
    ) -> Result<Vec<Secret>, Problem> {
        let text = self.secret(file, env, keys)?;
        let lines = text.reveal().split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
        // A line that is long enough is a secret, whatever it consists of.
        let blank = |line: &Secret| {
            line.reveal().len() < SECRET_BYTES_MIN && line.cleaned().reveal().is_empty()
        };
        let secrets: Vec<Secret> = lines.map(Secret::new).filter(|line| !blank(line)).collect();
        if secrets.is_empty() {
            return Err(Problem::SecretShort { bytes: 0, least: SECRET_BYTES_MIN });
        }
        secrets.iter().try_for_each(check_length)?;
        if secrets.len() > SECRETS_MAX {
            return Err(Problem::SecretCount { lines: secrets.len(), most: SECRETS_MAX });
        }
        Ok(secrets)
    }
}

pub(super) fn check_length(secret: &Secret) -> Result<(), Problem> {
    match secret.reveal().len() {
        bytes @ ..SECRET_BYTES_MIN => Err(Problem::SecretShort { bytes, least: SECRET_BYTES_MIN }),
        _ => Ok(()),
    }
}

impl ClusterConfig {
    /// The secrets for handshakes: each as written, then without stray invisible characters. So a file
    /// with a BOM matches both a clean copy and an older version that reads the same file.
    pub(crate) fn handshake_secrets(&self) -> Vec<Secret> {
        let mut all = self.secrets.clone();
        for cleaned in self.secrets.iter().map(Secret::cleaned) {
            let known = all.iter().any(|secret| secret.reveal() == cleaned.reveal());
            if check_length(&cleaned).is_ok() && !known {
                all.push(cleaned);
            }
        }
        all
    }
}

/// Without the line end that editors and `echo` add; other white space may be part of it.
pub(super) fn read_secret(path: PathBuf) -> Result<String, Problem> {
    let text = text_file::read(&path).map_err(|error| Problem::SecretFile { path, error })?;
    let line_end = text.strip_suffix("\r\n").or(text.strip_suffix('\n'));
    Ok(line_end.unwrap_or(&text).to_owned())
}
