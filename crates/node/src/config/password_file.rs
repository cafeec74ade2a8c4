//! An agent's database password, which can change while the agent runs.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::load::read_secret;
use super::{Secret, ServerConfig};

/// The file that a password came from. During a rotation it has the new password, and the old one on the next line.
#[derive(Debug, Clone)]
pub struct PasswordFile {
    path: PathBuf,
    /// A copy of the configuration with another password is for another account.
    loaded: Secret,
    /// The password of the last successful login. Clones share it.
    accepted: Arc<Mutex<Secret>>,
}

impl PartialEq for PasswordFile {
    fn eq(&self, other: &PasswordFile) -> bool {
        self.path == other.path
    }
}

impl Eq for PasswordFile {}

impl PasswordFile {
    fn accepted(&self) -> MutexGuard<'_, Secret> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The passwords in a file's text, in the order to try them. A password may itself contain a line break.
fn passwords(text: &str) -> Vec<Secret> {
    let lines: Vec<Secret> =
        text.lines().filter(|line| !line.is_empty()).map(Secret::new).collect();
    let whole = [Secret::new(text)];
    if lines.len() > 1 { [&lines[..], &whole].concat() } else { whole.into() }
}

impl ServerConfig {
    /// With `password` read from the file at `path`, if there is one.
    pub(super) fn with_password_file(self, path: Option<PathBuf>) -> ServerConfig {
        let Some(path) = path else { return self };
        let password = passwords(self.password.reveal()).swap_remove(0);
        let accepted = Arc::new(Mutex::new(password.clone()));
        let file = PasswordFile { path, loaded: password.clone(), accepted };
        ServerConfig { password, password_file: Some(file), ..self }
    }

    fn own_file(&self) -> Option<&PasswordFile> {
        self.password_file.as_ref().filter(|file| file.loaded == self.password)
    }

    /// The password of the last successful login, for a login that cannot be repeated.
    pub fn last_password(&self) -> Secret {
        self.own_file().map_or_else(|| self.password.clone(), |file| file.accepted().clone())
    }

    /// Runs `attempt` with that password. If the server refuses it, tries the others that the file has now.
    ///
    /// # Errors
    /// The first refusal, or the first other error.
    pub async fn log_in<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        is_refusal: fn(&E) -> bool,
        attempt: impl Fn(ServerConfig) -> F,
    ) -> Result<T, E> {
        let with = |password| ServerConfig { password, password_file: None, ..self.clone() };
        let first = self.last_password();
        let (refusal, file) = match (Box::pin(attempt(with(first.clone()))).await, self.own_file())
        {
            (Err(error), Some(file)) if is_refusal(&error) => (error, file),
            (done, _) => return done,
        };
        let Ok(text) = read_secret(file.path.clone()) else { return Err(refusal) };
        for password in passwords(&text).into_iter().filter(|password| *password != first) {
            match Box::pin(attempt(with(password.clone()))).await {
                Err(error) if is_refusal(&error) => {}
                done => return done.inspect(|_| *file.accepted() = password),
            }
        }
        Err(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The passwords that were tried at a server that accepts `right`.
    async fn tried(config: &ServerConfig, right: &str) -> Vec<String> {
        let all = Mutex::new(Vec::new());
        let attempt = |login: ServerConfig| {
            all.lock().unwrap().push(login.password.reveal().to_owned());
            std::future::ready(if login.password.reveal() == right { Ok(()) } else { Err(()) })
        };
        let done = config.log_in(|()| true, attempt).await;
        let all = all.into_inner().unwrap();
        assert_eq!(done.is_ok(), all.last().is_some_and(|last| last == right));
        all
    }

    #[tokio::test]
    async fn a_refused_login_tries_what_the_file_has_now() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = ServerConfig { password: Secret::new("old"), ..ServerConfig::default() }
            .with_password_file(Some(file.path().into()));
        std::fs::write(&file, "new\nold\n").unwrap();
        assert_eq!(tried(&config, "old").await, ["old"]);
        assert_eq!(tried(&config.clone(), "new").await, ["old", "new"]);
        assert_eq!(tried(&config, "new").await, ["new"]);
        assert_eq!(tried(&config, "new\nold").await, ["new", "old", "new\nold"]);
        let other_account = ServerConfig { password: Secret::new("other"), ..config };
        assert_eq!(tried(&other_account, "new").await, ["other"]);
    }
}
