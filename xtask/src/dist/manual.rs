//! The packaged manual: README.md and every file that its links lead to.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::files::make_parent;
use crate::cargo;

/// Copies the files to `to` under their paths in the repository, so that relative links keep working.
pub(super) fn stage(to: &Path) -> Result<()> {
    let mut pending = vec![PathBuf::from("README.md")];
    let mut copied = BTreeSet::new();
    while let Some(path) = pending.pop() {
        if !copied.insert(path.clone()) {
            continue;
        }
        let (source, target) = (cargo::workspace().join(&path), to.join(&path));
        if source.is_dir() {
            for entry in fs::read_dir(&source)? {
                let name = entry?.file_name();
                if name != "__pycache__" && name != "node_modules" {
                    pending.push(path.join(name));
                }
            }
            continue;
        }
        make_parent(&target)?;
        fs::copy(&source, &target).with_context(|| {
            format!("cannot package {}, which the manual links", path.display())
        })?;
        if path.extension().is_some_and(|extension| extension == "md") {
            pending.extend(linked_files(&path, &fs::read_to_string(&source)?)?);
        }
    }
    Ok(())
}

/// The targets of a page's links outside code blocks, relative to the repository.
fn linked_files(page: &Path, text: &str) -> Result<Vec<PathBuf>> {
    let prose: String = text.split("```").step_by(2).collect();
    let links = prose.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
    let mut files = Vec::new();
    for link in links.filter(|link| !link.is_empty() && !link.contains("://")) {
        let mut file = page.to_path_buf();
        file.pop();
        for part in link.split('/') {
            if part == ".." {
                let inside = file.pop();
                ensure!(inside, "{}: {link} is outside the repository", page.display());
            } else {
                file.push(part);
            }
        }
        files.push(file);
    }
    Ok(files)
}
