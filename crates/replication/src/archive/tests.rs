//! An archive in a folder: what went there comes back, whatever happens to it meanwhile.

use std::fs;
use std::path::{Path, PathBuf};

use plimsoll_node::config::Keep;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use wal::{ClusterId, Incarnation, Log, LogOptions, LogPoint, LogReader};

use super::*;
use crate::log::fixtures::{End, frame};

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

struct Fixture {
    runtime: Runtime,
    folder: TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("archive")).unwrap();
        Fixture { runtime: Runtime::new().unwrap(), folder }
    }

    /// As a process sees it that has just started.
    fn archive(&self) -> Archive {
        let url = format!("file://{}/archive", self.folder.path().display());
        Archive::new(&ArchiveConfig::of(&url).unwrap(), CLUSTER)
    }

    fn mock_s3(&self, storage: axum::Router) -> Archive {
        let listener = self.runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        self.runtime.spawn(async { axum::serve(listener, storage).await });

        let mut config = ArchiveConfig::of("s3://bucket/log").unwrap();
        let options = [
            ("AWS_ENDPOINT", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
        ];
        config.options = options
            .map(|(name, value)| (name.to_owned(), plimsoll_node::config::Secret::new(value)))
            .into();
        Archive::new(&config, CLUSTER)
    }

    fn objects(&self) -> Vec<PathBuf> {
        let folder = self.folder.path().join("archive").join(CLUSTER.to_string());
        let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let mut objects: Vec<PathBuf> =
            files.filter(|path| path.extension().is_some_and(|end| end == "parcel")).collect();
        objects.sort();
        objects
    }

    fn make(&self, name: &str) -> Log {
        let options = LogOptions { segment_bytes: 4096 };
        let incarnation = Incarnation::from_bytes([2; 16]);
        Log::create(&self.folder.path().join(name), CLUSTER, incarnation, options).unwrap()
    }

    /// Epochs of so many frames each; what is behind the last whole segment is not sealed.
    fn log(&self, name: &str, terms: &[(u32, u64)]) -> Log {
        let mut log = self.make(name);
        let mut end = End { point: None, chain: log.chain() };
        for &(epoch, frames) in terms {
            for _ in 0..frames {
                log.append(&frame(epoch, &mut end, 5)).unwrap();
            }
        }
        log.sync().unwrap();
        log
    }

    /// Uploads what is due, as an agent does; how many objects were new.
    fn upload(&self, archive: &Archive, reader: &LogReader) -> Result<usize, Error> {
        let mut catalog = self.runtime.block_on(archive.list_all())?;
        let committed = reader.written().map(|written| written.lsn);
        let mut new = 0;
        while let Some(due) = due(&reader.segments(), &catalog, committed) {
            let object =
                reader.archive_object(due.first, due.through, OBJECT_RAW_BYTES, LEVEL, |_| true)?;
            new += usize::from(self.runtime.block_on(archive.put(object.as_ref().unwrap()))?);
            catalog.extend([*object.unwrap().label()]);
        }
        self.runtime.block_on(archive.note(&catalog))?;
        Ok(new)
    }

    fn fill(&self, archive: &Archive, log: &mut Log, from: Lsn) -> Result<(), Error> {
        fill((self.runtime.handle(), archive), log, from, None, |_| true)
    }
}

fn sealed(reader: &LogReader) -> Option<Lsn> {
    let segments = reader.segments();
    segments.iter().rev().nth(1).and_then(|segment| segment.last_lsn)
}

fn epochs(log: &Log, through: Option<Lsn>) -> Vec<LogPoint> {
    let mut epochs = log.epochs();
    epochs.retain(|point| Some(point.lsn) <= through);
    epochs
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_log_goes_there_and_comes_back() {
    let place = Fixture::new();
    let log = place.log("s1", &[(1, 60), (3, 60)]);
    let (reader, archive) = (log.reader(), place.archive());
    assert!(place.upload(&archive, &reader).unwrap() > 2);
    assert_eq!(place.upload(&place.archive(), &reader).unwrap(), 0, "all of it is there");
    let catalog = place.runtime.block_on(place.archive().catalog()).unwrap();
    let end = log.tail().map(|tail| tail.lsn);
    assert_eq!(proven(&reader, &archive, &catalog, end).unwrap(), sealed(&reader));
    // One that lags behind the archive still knows what of it is its own.
    let behind = place.log("behind", &[(1, 60)]);
    let (tail, sealed_there) = (behind.tail().map(|tail| tail.lsn), sealed(&behind.reader()));
    let through = proven(&behind.reader(), &archive, &catalog, tail).unwrap();
    assert!(through >= sealed_there && through <= tail, "{through:?} of {tail:?}");

    let mut made = place.make("s2");
    place.fill(&place.archive(), &mut made, Lsn::FIRST).unwrap();
    assert_eq!(made.tail().map(|tail| tail.lsn), sealed(&reader));
    assert_eq!(made.epochs().first(), log.epochs().first());
    assert_eq!(made.context(), log.context());
    assert_eq!(epochs(&made, sealed(&reader)).len(), 2);

    // One that is to keep little begins with the newest archive object.
    let little = Keep { bytes: Some(1), ..Keep::default() };
    let from = |keep| place.runtime.block_on(archive.beginning_for(keep)).unwrap();
    assert_eq!(from(Keep::default()), Some(Lsn::FIRST));
    let mut short = place.make("s3");
    place.fill(&archive, &mut short, from(little).unwrap()).unwrap();
    assert_eq!((short.tail(), short.chain()), (made.tail(), made.chain()));
    assert_eq!(short.reader().first_lsn(), from(little));
    assert_eq!(short.epochs(), made.epochs());
}

#[test]
fn only_the_owner_can_open_a_clusters_directory() {
    use std::os::unix::fs::PermissionsExt;
    let place = Fixture::new();
    place.upload(&place.archive(), &place.log("a", &[(1, 300)]).reader()).unwrap();
    let directory = place.folder.path().join(format!("archive/{CLUSTER}"));
    assert_eq!(fs::metadata(directory).unwrap().permissions().mode() & 0o777, 0o700);
}

/// Nothing that an adoption may still cut off, and nothing that is still written.
#[test]
fn only_what_is_committed_and_sealed_is_due() {
    let place = Fixture::new();
    let log = place.log("s1", &[(1, 60)]);
    let segments = log.reader().segments();
    let due = |committed: u64| due(&segments, &Catalog::default(), Lsn::new(committed));
    let end = segments[0].last_lsn.unwrap();
    assert_eq!(due(end.get() - 1), None);
    assert_eq!(due(end.get()), Some(Due { first: Lsn::FIRST, through: end }));
    assert_eq!(
        super::due(&segments[segments.len() - 1..], &Catalog::default(), log.tail().map(|t| t.lsn)),
        None
    );
}

/// Both upload the same records, cut in other places: the segments of a successor may be others.
#[test]
fn two_that_upload_do_each_other_no_harm() {
    let place = Fixture::new();
    let log = place.log("s1", &[(1, 60), (2, 60)]);
    let (reader, first, second) = (log.reader(), place.archive(), place.archive());
    let tail = log.tail().unwrap().lsn;
    let cut = |from: u64, raw: u64| {
        let object = reader.archive_object(Lsn::new(from).unwrap(), tail, raw, LEVEL, |_| true);
        object.unwrap().unwrap()
    };
    let (one, longer) = (cut(1, 500), cut(1, 2000));
    let put =
        |archive: &Archive, object: &ArchiveObject| place.runtime.block_on(archive.put(object));
    assert!(put(&first, &one).unwrap());
    assert!(!put(&second, &one).unwrap());
    assert!(put(&second, &longer).unwrap());
    let next = cut(one.label().last.lsn.get() + 1, 5000);
    assert!(put(&first, &next).unwrap());
    place.upload(&second, &reader).unwrap();
    let mut made = place.make("s2");
    place.fill(&place.archive(), &mut made, Lsn::FIRST).unwrap();
    assert!(made.tail().map(|tail| tail.lsn) >= sealed(&reader));
    wal::verify(&place.folder.path().join("s2")).unwrap();
}

#[test]
fn a_damaged_or_lost_object_is_named_and_put_there_again() {
    let place = Fixture::new();
    let log = place.log("s1", &[(1, 120)]);
    let (reader, archive) = (log.reader(), place.archive());
    place.upload(&archive, &reader).unwrap();
    let objects = place.objects();
    let sound = fs::read(&objects[1]).unwrap();
    flip(&objects[1]);
    let mut made = place.make("s2");
    let error = place.fill(&place.archive(), &mut made, Lsn::FIRST).unwrap_err();
    assert_eq!(error.code(), plimsoll_node::explain::Code::ARCHIVE_DAMAGED);
    let name = objects[1].file_name().unwrap().to_str().unwrap();
    assert!(plimsoll_node::cluster::causes(&error).contains(name), "{error:?}");
    let had = made.tail().unwrap().lsn;
    let whole = reader.segments()[1].last_lsn.unwrap();
    let again = reader
        .archive_object(had.next(), whole, OBJECT_RAW_BYTES, LEVEL, |_| true)
        .unwrap()
        .unwrap();
    place.runtime.block_on(archive.put(&again)).unwrap();
    assert_eq!(fs::read(&objects[1]).unwrap(), sound);
    place.fill(&archive, &mut made, Lsn::FIRST).unwrap();
    assert_eq!(made.tail().map(|tail| tail.lsn), sealed(&reader));

    // Who knew it is told that it is gone; whoever has the records puts them there again.
    fs::remove_file(&objects[1]).unwrap();
    let lost = place.runtime.block_on(archive.holding(had.next())).unwrap_err();
    assert_eq!(lost.code(), plimsoll_node::explain::Code::ARCHIVE_GAP);
    assert_eq!(place.upload(&archive, &reader).unwrap(), 1);
    assert_eq!(fs::read(&objects[1]).unwrap(), sound);
}

/// Nobody may let go of it for the sake of an object that nobody can read.
#[test]
fn what_has_not_come_back_is_not_there() {
    let place = Fixture::new();
    let log = place.log("s1", &[(1, 120)]);
    let (reader, archive) = (log.reader(), place.archive());
    place.upload(&archive, &reader).unwrap();
    let look = || place.runtime.block_on(archive.list_all()).unwrap();
    let whole = look();
    let second = whole.labels()[1];
    // As an attempt leaves it that read something else back.
    flip(&place.objects()[1]);
    *archive.unread() = Some(second);
    assert_eq!(look().reaches(Lsn::FIRST), whole.labels().first());
    assert_eq!(place.upload(&archive, &reader).unwrap(), 0, "it is written anew in its place");
    assert_eq!(look(), whole);
    place.runtime.block_on(archive.get(&second)).unwrap();
}

#[test]
fn a_lost_or_damaged_manifest_is_made_anew() {
    let place = Fixture::new();
    let log = place.log("s1", &[(1, 120)]);
    let reader = log.reader();
    place.upload(&place.archive(), &reader).unwrap();
    let look = || place.runtime.block_on(place.archive().catalog()).unwrap();
    let catalog = look();
    let file = place.objects()[0].with_file_name("manifest.json");
    let noted = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();
    assert_eq!(look(), catalog);
    for damaged in [&b"{}"[..], b"", &noted[..noted.len() / 2]] {
        fs::write(&file, damaged).unwrap();
        assert_eq!(look(), catalog);
    }
    place.upload(&place.archive(), &reader).unwrap();
    assert_eq!(fs::read(&file).unwrap(), noted);
}

/// A copy of the whole cluster, which goes on under the same id.
#[test]
fn another_history_is_never_mixed_with_this_one() {
    let place = Fixture::new();
    let (ours, theirs) = (place.log("s1", &[(1, 60)]), place.log("copy", &[(1, 30), (2, 120)]));
    place.upload(&place.archive(), &ours.reader()).unwrap();
    let archive = place.archive();
    let catalog = place.runtime.block_on(archive.catalog()).unwrap();
    let end = theirs.tail().map(|tail| tail.lsn);
    let differs = proven(&theirs.reader(), &archive, &catalog, end).unwrap_err();
    assert_eq!(differs.code(), plimsoll_node::explain::Code::ARCHIVE_DIFFERS);
    assert_eq!(place.upload(&archive, &theirs.reader()).unwrap_err().code(), differs.code());
}

#[test]
fn a_folder_that_is_not_there_is_not_taken_for_an_empty_one() {
    let place = Fixture::new();
    let log = place.log("s1", &[(1, 60)]);
    let (archive, mount) = (place.archive(), place.folder.path().join("archive"));
    fs::remove_dir(&mount).unwrap();
    let away = place.upload(&archive, &log.reader()).unwrap_err();
    assert_eq!(away.code(), plimsoll_node::explain::Code::ARCHIVE_CONFIG);
    assert!(!mount.exists());
    fs::create_dir(&mount).unwrap();
    assert!(place.upload(&archive, &log.reader()).unwrap() > 0);
}

#[test]
fn a_storage_that_answers_501_to_a_conditional_put_gets_a_plain_one() {
    use axum::http::{HeaderMap, StatusCode};

    let place = Fixture::new();
    let uploads: Arc<Mutex<Vec<(bool, Bytes)>>> = Arc::default();
    let (written, read) = (uploads.clone(), uploads.clone());
    let headers = [("etag", "\"1\""), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")];
    let put = move |asked: HeaderMap, body: Bytes| async move {
        let conditional = asked.contains_key("if-none-match");
        written.lock().unwrap().push((conditional, body));
        (if conditional { StatusCode::NOT_IMPLEMENTED } else { StatusCode::OK }, headers)
    };
    let get = move || async move { (headers, read.lock().unwrap().last().unwrap().1.clone()) };
    let storage = axum::Router::new().route("/{*name}", axum::routing::put(put).get(get));
    let archive = place.mock_s3(storage);
    let log = place.log("log", &[(1, 3), (2, 1)]);
    let through = sealed(&log.reader()).unwrap();
    let object = log
        .reader()
        .archive_object(Lsn::FIRST, through, OBJECT_RAW_BYTES, LEVEL, |_| true)
        .unwrap()
        .unwrap();
    assert!(place.runtime.block_on(archive.put(&object)).unwrap());
    let bytes = object.bytes();
    assert_eq!(*uploads.lock().unwrap(), [(true, bytes.clone()), (false, bytes.clone())]);
}

#[test]
fn a_manifest_that_may_not_be_replaced_is_no_error() {
    use axum::http::StatusCode;

    let place = Fixture::new();
    place.upload(&place.archive(), &place.log("log", &[(1, 3), (2, 1)]).reader()).unwrap();
    let catalog = place.runtime.block_on(place.archive().list_all()).unwrap();
    for (status, passes) in [(StatusCode::FORBIDDEN, true), (StatusCode::BAD_REQUEST, false)] {
        let methods = axum::routing::put(move || async move { status });
        let methods = methods.get(|| async { StatusCode::NOT_FOUND });
        let archive = place.mock_s3(axum::Router::new().route("/{*name}", methods));
        assert_eq!(place.runtime.block_on(archive.note(&catalog)).is_ok(), passes);
    }
}
