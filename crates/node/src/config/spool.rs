//! What differs for the agents inside `plimsoll tail --source` and `plimsoll mirror`. The file has no keys for it.

use std::path::PathBuf;

/// A log that only passes changes to a reader in the same process. It keeps what that reader needs, and capture
/// waits while the disk is short of space.
#[derive(Debug, Clone)]
pub struct Spool {
    /// The command's state directory.
    pub directory: PathBuf,
    /// Capture waits for the reader while fewer bytes are free.
    pub leave_free: u64,
    /// For `tail --format sql`, whose target runs the statements. Otherwise the log has them without passwords.
    pub keeps_passwords: bool,
}

impl Spool {
    /// The text of the alarm for a transaction that needs more space than there is.
    pub fn does_not_fit(&self) -> String {
        format!(
            "one transaction does not fit on the disk of {}. Free some space there, and the command goes on by \
             itself. Or stop it, move that directory to a larger disk, and pass it as --state-dir",
            self.directory.display()
        )
    }
}
