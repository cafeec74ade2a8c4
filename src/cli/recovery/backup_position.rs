//! The flags that give a restored backup's position, for `adopt` and `restore`.

use std::path::PathBuf;

use plimsoll_mysql_backend::restore::Origin;

use crate::apply::At;
use crate::apply::backup::Backup;
use crate::explain::{Code, Coded};

#[derive(Debug, clap::Args)]
#[group(id = "position", multiple = false)]
pub(super) struct BackupPosition {
    /// The backup that was restored: a directory of mariadb-backup, XtraBackup, mydumper or MySQL
    /// Shell, or a file of mariadb-dump or mysqldump, which may be compressed with gzip or zstd.
    #[arg(long, value_name = "PATH")]
    backup: Option<PathBuf>,
    /// The server was filled by MySQL's clone plugin, which has recorded the position there.
    #[arg(long)]
    clone: bool,
    /// The source's position that the backup tool recorded: a GTID set, or FILE:POS.
    #[arg(long, value_name = "GTID|FILE:POS", value_parser = at)]
    pub at: Option<At>,
}

fn at(text: &str) -> Result<At, String> {
    text.parse::<At>().map_err(|error| error.to_string())
}

impl BackupPosition {
    /// Reads the backup's metadata, if that is where the position is.
    pub fn origin(&self) -> anyhow::Result<Origin> {
        Ok(match (&self.backup, &self.at) {
            (Some(path), _) => {
                let found = crate::backup::read(path)?;
                let unfinished = format!(
                    "the backup {} lacks its tool's closing mark, so it may be incomplete: take it again. If you \
                     have removed the mark, pass the backup's position with --at",
                    path.display()
                );
                anyhow::ensure!(!found.unfinished, Coded::new(Code::BACKUP_POSITION, unfinished));
                Origin::Backup(found.backup)
            }
            (None, Some(at)) => Origin::Backup(Backup::at(at)),
            (None, None) if self.clone => Origin::Clone,
            (None, None) => Origin::Checkpoint,
        })
    }
}
