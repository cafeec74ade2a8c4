//! Gives the files that root creates in the service's directory to the service, which they would otherwise lock out.

use std::ffi::CStr;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, fchown, fstat, openat, statat,
};

use super::output::note;

/// When dropped, gives root's files in `directory` to `user` and `group`.
pub(crate) struct KeepOwner {
    directory: PathBuf,
    user: Uid,
    group: Gid,
}

impl KeepOwner {
    /// `None` unless this process is root's and the directory is not. A missing directory gets its parent's owner.
    pub fn of(directory: &Path) -> Option<KeepOwner> {
        let directory =
            directory.canonicalize().or_else(|_| std::path::absolute(directory)).ok()?;
        let found = directory.metadata().ok().or_else(|| directory.parent()?.metadata().ok())?;
        let (user, group) = (Uid::from_raw(found.uid()), Gid::from_raw(found.gid()));
        (rustix::process::geteuid().is_root() && !user.is_root())
            // Lazily: dropping one changes owners.
            .then(|| KeepOwner { directory, user, group })
    }

    /// Follows no link, since the directory's owner could point one anywhere.
    fn hand_over(
        &self,
        parent: BorrowedFd<'_>,
        name: impl rustix::path::Arg,
    ) -> rustix::io::Result<()> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = openat(parent, name, flags, Mode::empty())?;
        if fstat(&directory)?.st_uid == 0 {
            fchown(&directory, Some(self.user), Some(self.group))?;
        }
        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            let name: &CStr = entry.file_name();
            let found = statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
            if FileType::from_raw_mode(found.st_mode) == FileType::Directory {
                if ![c".", c"..", c"lost+found"].contains(&name) {
                    self.hand_over(directory.as_fd(), name)?;
                }
            } else if found.st_uid == 0 && found.st_nlink == 1 {
                chownat(
                    &directory,
                    name,
                    Some(self.user),
                    Some(self.group),
                    AtFlags::SYMLINK_NOFOLLOW,
                )?;
            }
        }
        Ok(())
    }
}

impl Drop for KeepOwner {
    fn drop(&mut self) {
        if let Err(error) = self.hand_over(CWD, &self.directory)
            && self.directory.exists()
        {
            let (user, directory) = (self.user.as_raw(), self.directory.display());
            note(format!(
                "warning: files in {directory} may belong to root ({error}): run `chown -R {user}` on it"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    fn roots_files_go_to_the_directorys_owner_but_not_through_links() {
        let root = tempfile::tempdir().unwrap();
        let (data, outside) = (root.path().join("data"), root.path().join("outside"));
        for directory in [&data, &outside] {
            fs::create_dir(directory).unwrap();
        }
        let me = rustix::process::geteuid().as_raw();
        let service = if me == 0 { 4242 } else { me };
        chown(&data, Some(service), None).unwrap();
        let keeping = KeepOwner::of(&data.join("log"));
        fs::create_dir_all(data.join("log/inner")).unwrap();
        for file in [data.join("log/inner/segment"), outside.join("file")] {
            fs::write(file, "").unwrap();
        }
        symlink(&outside, data.join("log/soft")).unwrap();
        fs::hard_link(outside.join("file"), data.join("log/hard")).unwrap();
        drop(keeping);
        let owner = |path: PathBuf| path.metadata().unwrap().uid();
        assert_eq!(["log", "log/inner/segment"].map(|name| owner(data.join(name))), [service; 2]);
        assert_eq!([owner(outside.join("file")), owner(outside)], [me; 2]);
    }
}
