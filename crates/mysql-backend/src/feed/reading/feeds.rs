//! Opens a member's feeds, each with a thread of its own.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use plimsoll_replication::archive::Archive;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use wal::{LogReader, Lsn};

use super::out::Out;
use super::shaping::Shaping;
use super::{Language, Marks, Reading};
use crate::feed::cascades::Cascades;
use crate::feed::monitor::Monitor;
use crate::feed::numbered::Numbered;
use crate::feed::past::Older;
use crate::feed::snapshot::CatchUp;
use crate::feed::xa::{Prepared, dialect_at};
use crate::feed::{Definitions, Error, Shape, Tables};

/// The limit on concurrent feeds. Each has a thread.
const FEEDS_MAX: usize = 32;
/// Chunks buffered between the thread and the consumer's socket, so that neither waits for the other.
const CHUNKS_AHEAD: usize = 4;

/// The feeds of one member.
#[derive(Debug, Clone)]
pub struct Feeds {
    places: Arc<Semaphore>,
    folder: Arc<Path>,
    stop: CancellationToken,
    convert_charsets: bool,
    report_statements: bool,
    shape: Shape,
    marks: Marks,
    definitions: Option<Arc<Definitions>>,
    catch_up: Option<CatchUp>,
}

/// The receiving end of a feed.
#[derive(Debug)]
pub struct Feed {
    /// Whole lines. An error is the last item, and says why the feed ended.
    pub chunks: mpsc::Receiver<Result<Bytes, Error>>,
}

impl Feeds {
    /// `stop` ends all feeds. `folder` holds the records fetched from the archive, and must have no other use.
    pub fn new(folder: &Path, stop: CancellationToken) -> Feeds {
        // Remove the leftovers of a killed process. The folder may not exist.
        let _ = std::fs::remove_dir_all(folder);
        Feeds {
            places: Arc::new(Semaphore::new(FEEDS_MAX)),
            folder: folder.into(),
            stop,
            convert_charsets: false,
            report_statements: false,
            shape: Shape::default(),
            marks: Marks::new(None, false),
            definitions: None,
            catch_up: None,
        }
    }

    /// The same feeds; JSON feeds opened through the result convert legacy character sets to text.
    pub fn convert_charsets(&self, convert_charsets: bool) -> Feeds {
        Feeds { convert_charsets, ..self.clone() }
    }

    /// The same feeds; those opened through the result report DML in statement format and continue, instead
    /// of ending there.
    pub fn report_statements(self, report_statements: bool) -> Feeds {
        Feeds { report_statements, ..self }
    }

    /// The same feeds; the one feed that is opened through the result asks `definitions` what the binlog leaves open.
    pub fn definitions(self, definitions: Arc<Definitions>) -> Feeds {
        Feeds { definitions: Some(definitions), ..self }
    }

    /// The same feeds; JSON feeds opened through the result have this shape.
    pub fn shape(self, shape: Shape) -> Feeds {
        Feeds { shape, ..self }
    }

    /// The same feeds; those opened through the result have these lines.
    pub fn marks(self, marks: Marks) -> Feeds {
        Feeds { marks, ..self }
    }

    /// The same feeds; one that is opened through the result ends at a snapshot, with an empty chunk, and has only the
    /// changes that `catch_up` lets through.
    pub fn catch_up(self, catch_up: Option<CatchUp>) -> Feeds {
        Feeds { catch_up, ..self }
    }

    /// Starts after the record `after` (`None`: at the first one), and continues as `visible` rises. Ends when the
    /// [`Feed`] is dropped. Records purged from `local` come from `archive`, which has the same history. Blocks its
    /// thread. Fails if there are too many feeds, or if neither the log nor the archive has the start.
    pub fn open(
        &self,
        local: LogReader,
        archive: Option<Archive>,
        visible: watch::Receiver<Option<Lsn>>,
        after: Option<Lsn>,
        tables: Tables,
        language: Language,
    ) -> Result<Feed, Error> {
        let full = "this agent already has 32 open feeds; use another member's agent";
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| Error::Ended(full))?;
        let next = after.map_or(Lsn::FIRST, Lsn::next);
        let runtime = Handle::current();
        let older = archive.map(|archive| Older {
            runtime: runtime.clone(),
            archive,
            folder: self.folder.clone(),
        });
        // The first record must be in the log, or not written yet.
        let (reader, past) = match (local.cursor(next), &older) {
            (Ok(_), _) => (local.clone(), None),
            (Err(wal::Error::Gone { .. }), Some(older)) => {
                let past = older.open(next)?;
                (past.reader(), Some(past))
            }
            (Err(error), _) => return Err(error.into()),
        };
        // Records that are not visible yet may still be truncated.
        let known = if *visible.borrow() >= Some(next) { Some(next) } else { after };
        let dialect = match known.map(|known| dialect_at(&reader, known)) {
            None | Some(Err(Error::Log(wal::Error::NoFormat(_)))) => None,
            Some(found) => Some(found?),
        };
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let monitor = Monitor::new(self.stop.clone(), sender.clone());
        let definitions = self.definitions.clone();
        let definitions =
            definitions.unwrap_or_else(|| Definitions::new(local.clone(), None).into());
        definitions.serve(tables.clone(), monitor.clone());
        let sql = matches!(language, Language::Sql(_));
        let reading = Reading {
            cascades: Cascades::new(tables.clone(), sql),
            numbered: Numbered::default(),
            shaping: Shaping::new(self.shape.clone(), Arc::clone(&definitions)).filter(|_| !sql),
            catch_up: self.catch_up.clone(),
            cluster: local.cluster(),
            reader,
            past,
            older,
            local,
            visible,
            next,
            tables,
            excluded: self.shape.excluded.clone(),
            language,
            convert_charsets: self.convert_charsets,
            report_statements: self.report_statements,
            marks: self.marks,
            definitions,
            dialect,
            prepared: Prepared::default(),
            monitor,
            out: Out::new(sender, runtime),
            passed: None,
            reached: None,
            run: None,
            stop: self.stop.clone(),
        };
        tokio::task::spawn_blocking(move || reading.run(place));
        Ok(Feed { chunks })
    }
}
