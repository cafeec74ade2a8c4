//! Reads the binlog position from a backup's own metadata.
//!
//! `dump` scans the output of mariadb-dump and mysqldump, and `metadata` parses the small files of the tools that
//! write a directory. `input` undoes compression and UTF-16 for both. Memory does not depend on the backup's size.

mod dump;
mod input;
mod metadata;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use crate::apply::At;
use crate::apply::backup::Backup;
use crate::binlog::GtidSet;
use crate::explain::{Code, Coded};

/// mydumper lists every table in its metadata, at about 200 bytes each.
const METADATA_MAX: u64 = 64 << 20;

type Parser = fn(&str) -> io::Result<Found>;

/// Metadata files in order of preference. MariaDB 11.1 renamed its files.
const FILES: [(&str, Parser); 6] = [
    ("mariadb_backup_binlog_info", metadata::binlog_info),
    ("xtrabackup_binlog_info", metadata::binlog_info),
    ("mariadb_backup_info", metadata::backup_info),
    ("xtrabackup_info", metadata::backup_info),
    ("@.json", metadata::mysql_shell),
    ("metadata", metadata::mydumper),
];
const COMPRESSED: [&str; 3] = ["", ".zst", ".gz"];

/// A parser's result.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Found {
    pub backup: Backup,
    /// The tool seems to have stopped before the end.
    pub unfinished: bool,
    /// In a dump: the cluster and LSN of a replica's `plimsoll.checkpoint`.
    pub replica_checkpoint: Option<(String, wal::Lsn)>,
    /// In a dump: a replica with a binlog was applying a batch, so the data may be ahead of that checkpoint.
    pub mid_batch: bool,
}

impl Found {
    /// Takes a GTID set, which may span lines. An empty one is no position.
    fn gtids(&mut self, text: &str) -> io::Result<()> {
        let text: String = text.replace("\\n", "").split_whitespace().collect();
        let bad = |_| invalid(format!("its GTID set {:?} is malformed", brief(&text)));
        let set: GtidSet = text.parse().map_err(bad)?;
        if set.is_empty() { Ok(()) } else { set_once(&mut self.backup.gtids, set.to_string()) }
    }

    /// Takes a binlog position. The file may have a directory, and is empty if the binlog was off.
    fn position(&mut self, path: &str, offset: &str) -> io::Result<()> {
        let file = path.rsplit(['/', '\\']).next().unwrap_or_default();
        let text = format!("{file}:{offset}");
        match text.parse() {
            _ if file.is_empty() => Ok(()),
            Ok(at @ At::Position(_)) => set_once(&mut self.backup.position, at.to_string()),
            _ => Err(invalid(format!("its binlog position {:?} is malformed", brief(&text)))),
        }
    }
}

fn set_once(known: &mut Option<String>, new: String) -> io::Result<()> {
    match known.get_or_insert_with(|| new.clone()) {
        old if *old == new => Ok(()),
        old => Err(invalid(format!(
            "it records two positions, {:?} and {:?}, as if several backups had been joined",
            brief(old),
            brief(&new)
        ))),
    }
}

fn brief(text: &str) -> String {
    text.chars().take(200).collect()
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// Reads a backup directory, one of its metadata files, or a dump.
pub(crate) fn read(path: &Path) -> Result<Found, Coded> {
    let found = read_any(path).and_then(|found| match found.backup == Backup::default() {
        true => Err(invalid(
            "it records none. A dump needs --master-data=2 (MariaDB) or --source-data=2 (MySQL), and \
             the server's binlog must be on. A dump of a replica needs the schema plimsoll",
        )),
        false => Ok(found),
    });
    found.map_err(|why| {
        let text = format!("cannot read the position of the backup {}: {why}", path.display());
        Coded::new(Code::BACKUP_POSITION, text)
    })
}

fn read_any(path: &Path) -> io::Result<Found> {
    let names =
        || FILES.iter().flat_map(|(name, parse)| COMPRESSED.map(|end| (*name, end, *parse)));
    if fs::metadata(path)?.is_dir() {
        let mut files = names().map(|(name, end, parse)| (path.join([name, end].concat()), parse));
        return match files.find(|(file, _)| !fs::metadata(file).is_err_and(is_missing)) {
            Some((file, parse)) => read_metadata(&file, parse),
            None => Err(invalid(format!(
                "the directory has none of {}. The backup may be unfinished, or still need \
                 --decompress or --decrypt",
                FILES.map(|(name, _)| name).join(", ")
            ))),
        };
    }
    match names().find(|(name, end, _)| path.ends_with([*name, *end].concat())) {
        Some((.., parse)) => read_metadata(path, parse),
        None => dump::scan(input::decode(File::open(path)?)?),
    }
}

fn is_missing(error: io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

fn read_metadata(file: &Path, parse: Parser) -> io::Result<Found> {
    let mut bytes = Vec::new();
    input::decode(File::open(file)?)?.take(METADATA_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > METADATA_MAX {
        return Err(invalid(format!("{} is larger than 64 MiB", file.display())));
    }
    let mut found = parse(&String::from_utf8_lossy(&bytes))?;
    let dir = file.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // A physical backup's schema directory, or a data file of mydumper or MySQL Shell.
        found.backup.has_checkpoint |= name == "plimsoll"
            || ["plimsoll.checkpoint.", "plimsoll@checkpoint"]
                .iter()
                .any(|it| name.starts_with(it));
    }
    found.unfinished = file.ends_with("@.json") && !dir.join("@.done.json").exists();
    Ok(found)
}

/// Feeds the bytes to every parser, and as row data to the scanner of dumps.
pub fn fuzz(bytes: &[u8]) {
    let mut text = Vec::new();
    let _ = input::decode(bytes).and_then(|input| input.take(1 << 20).read_to_end(&mut text));
    let parsed = FILES.map(|(_, parse)| parse(&String::from_utf8_lossy(&text)));
    for Found { backup, .. } in parsed.into_iter().chain([dump::scan(&text[..])]).flatten() {
        for at in backup.gtids.iter().chain(&backup.position) {
            assert!(at.parse::<At>().is_ok(), "{at}");
        }
    }
    let mut row = b"INSERT INTO t VALUES ('".to_vec();
    for byte in bytes {
        row.extend(b"\\'".contains(byte).then_some(b'\\').iter().chain([byte]));
    }
    row.extend(b"');\n");
    assert_eq!(dump::scan(&row[..]).ok().map(|found| found.backup), Some(Backup::default()));
}
