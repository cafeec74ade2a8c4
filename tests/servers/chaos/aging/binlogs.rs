//! Records which entry each GTID names, from the binlog files of all servers.
//!
//! The files have everything that a binlog reader can have received, including tails that are undone later.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use bytes::Buf;
use plimsoll::binlog::GtidState;
use wal::Gtid;

use super::writers::MARK;
use crate::support::playground::Server;
use crate::support::{Context, Flavor, Playground, Result, bail, ensure, sql};

const MAGIC: &[u8] = b"\xfebin";
const HEADER: usize = 19;
const CHECKSUM: usize = 4;
const XID: u8 = 16;
const MARIADB_WRITE_ROWS: u8 = 23;
const MYSQL_WRITE_ROWS: u8 = 30;
const MYSQL_GTID: u8 = 33;
const MARIADB_GTID: u8 = 162;

/// It stays open, so a binlog reset cannot remove what is unread.
struct Binlog {
    path: PathBuf,
    file: File,
    /// The bytes after the last commit.
    rest: Vec<u8>,
}

impl Binlog {
    /// The entries that were committed since the last call.
    fn read(&mut self) -> Result<Vec<(Gtid, u32)>> {
        self.file.read_to_end(&mut self.rest)?;
        let mut bytes = self.rest.strip_prefix(MAGIC).unwrap_or(&self.rest);
        let (mut committed, mut done) = (Vec::new(), 0);
        let (mut gtid, mut entries) = (None, Vec::new());
        while let Some(mut header) = bytes.get(4..HEADER) {
            let (kind, server, length) =
                (header.get_u8(), header.get_u32_le(), header.get_u32_le());
            let Some((event, after)) = bytes.split_at_checked(length as usize) else { break };
            let mut body = &event[HEADER..event.len() - CHECKSUM];
            bytes = after;
            match kind {
                MARIADB_GTID => {
                    let (sequence, domain) = (body.get_u64_le(), body.get_u32_le());
                    gtid = Some(Gtid::Mariadb { domain, server, sequence });
                }
                MYSQL_GTID => {
                    let (uuid, number) = (body[1..17].try_into()?, (&body[17..]).get_u64_le());
                    gtid = Some(Gtid::Mysql { uuid, tag: String::new(), number });
                }
                MARIADB_WRITE_ROWS | MYSQL_WRITE_ROWS => {
                    entries.extend(u32::try_from((&body[body.len() - 8..]).get_u64_le() ^ MARK));
                }
                XID => {
                    let gtid = gtid.take().context("a transaction without a GTID")?;
                    committed.extend(entries.drain(..).map(|entry| (gtid.clone(), entry)));
                    done = self.rest.len() - bytes.len();
                }
                _ => {}
            }
        }
        self.rest.drain(..done);
        Ok(committed)
    }
}

pub struct Binlogs {
    flavor: Flavor,
    directories: Vec<PathBuf>,
    /// By inode.
    open: HashMap<u64, Binlog>,
    entries: HashMap<Gtid, u32>,
    gtids: HashMap<u32, Gtid>,
}

impl Binlogs {
    pub async fn of(play: &Playground, flavor: Flavor) -> Result<Binlogs> {
        let mut directories = Vec::new();
        for server in play.ready()?.servers {
            directories
                .push(sql::rows::<String>(&server, "SELECT @@datadir").await?.concat().into());
        }
        let (open, entries, gtids) = Default::default();
        let mut binlogs = Binlogs { flavor, directories, open, entries, gtids };
        binlogs.read()?;
        Ok(binlogs)
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    fn open_new_files(&mut self) -> Result<()> {
        for directory in &self.directories {
            for name in std::fs::read_to_string(directory.join("binlog.index"))?.lines() {
                let path = directory.join(name);
                let file = File::open(&path).with_context(|| path.display().to_string())?;
                if let Entry::Vacant(new) = self.open.entry(file.metadata()?.ino()) {
                    new.insert(Binlog { path, file, rest: Vec::new() });
                }
            }
        }
        Ok(())
    }

    /// Reads what is new. Fails if a GTID names two entries, or an entry has two GTIDs.
    pub fn read(&mut self) -> Result<()> {
        self.open_new_files()?;
        for binlog in self.open.values_mut() {
            for (gtid, entry) in binlog.read()? {
                let file = binlog.path.display();
                let first = *self.entries.entry(gtid.clone()).or_insert(entry);
                ensure!(first == entry, "{gtid} names entry {first}, and entry {entry} in {file}");
                let first = self.gtids.entry(entry).or_insert(gtid.clone());
                ensure!(*first == gtid, "entry {entry} is {first}, and {gtid} in {file}");
            }
        }
        self.open.retain(|_, binlog| binlog.file.metadata().is_ok_and(|file| file.nlink() > 0));
        Ok(())
    }

    /// The source's executed set has the GTID of every acknowledged entry.
    pub async fn check_executed(
        &self,
        source: &Server,
        acknowledged: &BTreeSet<u32>,
    ) -> Result<()> {
        let gtid = |entry| {
            self.gtids.get(entry).cloned().with_context(|| format!("entry {entry} is in no binlog"))
        };
        let wanted: GtidState = acknowledged.iter().map(gtid).collect::<Result<_>>()?;
        let executed = match self.flavor {
            Flavor::Mariadb => {
                sql::rows::<String>(source, "SELECT @@gtid_binlog_state").await?.concat()
            }
            Flavor::Mysql => sql::gtids(source, self.flavor).await?,
        };
        if let Some(missing) = wanted.not_in(&executed.parse()?) {
            bail!(
                "the source {} has executed {executed}, without the acknowledged {missing}",
                source.name
            );
        }
        Ok(())
    }
}
