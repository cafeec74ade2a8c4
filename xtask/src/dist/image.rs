//! The container image, as an archive for `docker load`.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::containers::{Base, Engine, dockerfile};
use crate::shell::capture;

/// Packs `binary` as the image `plimsoll:VERSION`, and returns the archive's path.
pub(super) fn build(binary: &Path, version: &str, out: &Path) -> Result<PathBuf> {
    let engine = Engine::start(&[Base::Debian])?;
    let image = dockerfile::build(&engine, Some(binary), version)?;
    let file = out.join(format!("plimsoll-{version}-{}-image.tar", std::env::consts::ARCH));
    // Through standard output, so that the file does not belong to root.
    capture(engine.client()?.args(["save", &image]).stdout(std::fs::File::create(&file)?))?;
    Ok(file)
}
