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

/// Feeds at a time: each has a thread.
const FEEDS_MAX: usize = 32;
/// Pieces between the thread and the reader's socket: neither waits for the other.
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

/// What comes out of a feed.
#[derive(Debug)]
pub struct Feed {
    /// Whole lines, or as the last word why there are no more.
    pub chunks: mpsc::Receiver<Result<Bytes, Error>>,
}

impl Feeds {
    /// All end with `stop`. What they take from the archive lies in `folder` meanwhile, which is theirs
    /// alone.
    pub fn new(folder: &Path, stop: CancellationToken) -> Feeds {
        // Of a life that was killed; where there is none there is nothing to remove.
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

    /// Begins behind the record `behind` (`None`: with the first one), and goes on as `visible` rises.
    /// Ends when the [`Feed`] is dropped. What the log `local` has no more comes from `archive`, which has
    /// the same history. Blocks its thread.
    ///
    /// # Errors
    /// [`Error::Ended`] where there are too many, [`Error::Log`] where the log begins behind the place,
    /// [`Error::Archive`] where that does not help.
    pub fn open(
        &self,
        local: LogReader,
        archive: Option<Archive>,
        visible: watch::Receiver<Option<Lsn>>,
        behind: Option<Lsn>,
        tables: Tables,
        language: Language,
    ) -> Result<Feed, Error> {
        let full = "this agent already has 32 open feeds; use another member's agent";
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| Error::Ended(full))?;
        let next = behind.map_or(Lsn::FIRST, Lsn::next);
        let runtime = Handle::current();
        let older = archive.map(|archive| Older {
            runtime: runtime.clone(),
            archive,
            folder: self.folder.clone(),
        });
        // What is asked for must be there, or to come.
        let (reader, past) = match (local.cursor(next), &older) {
            (Ok(_), _) => (local.clone(), None),
            (Err(wal::Error::Gone { .. }), Some(older)) => {
                let past = older.open(next)?;
                (past.reader(), Some(past))
            }
            (Err(error), _) => return Err(error.into()),
        };
        // What is not visible yet may still be cut.
        let known = if *visible.borrow() >= Some(next) { Some(next) } else { behind };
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
