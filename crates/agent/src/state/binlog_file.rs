//! The binlog file that capture reads, shared with the guard so that it can detect a rollover.

/// The binlog file that capture reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CurrentFile {
    pub name: String,
    /// The number gained a digit under semi-sync since the guard last asked.
    pub rolled_over: bool,
    /// Capture ran without semi-sync since the guard last asked, and after any rollover.
    pub switched_off: bool,
}

impl CurrentFile {
    /// An epoch begins in `name`.
    pub fn new(name: &str) -> CurrentFile {
        CurrentFile { name: name.to_owned(), ..CurrentFile::default() }
    }

    /// Capture goes on in `name`.
    pub fn rotate(&mut self, name: &str, semi_sync: bool) {
        if !semi_sync || number(name).len() > number(&self.name).len() {
            (self.rolled_over, self.switched_off) = (semi_sync, !semi_sync);
        }
        name.clone_into(&mut self.name);
    }

    /// For one check by the guard.
    pub fn take(&mut self) -> CurrentFile {
        let next = CurrentFile::new(&self.name);
        std::mem::replace(self, next)
    }
}

pub(crate) fn number(file: &str) -> &str {
    file.rsplit_once('.').map_or("", |(_, number)| number)
}
