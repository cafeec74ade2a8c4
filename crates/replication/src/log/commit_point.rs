//! A record that is known to be committed, for programs that read a log directory without its agent.
//!
//! The file is overwritten in place and never fsynced, so that no COMMIT waits for it. It may be too low or
//! unreadable after a crash, but is never too high. Unlike `commit_mark`, it follows the commit point closely.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;

use wal::{Epoch, LogPoint, LogReader, Lsn};

const FILE: &str = "commit_point";

/// One line of constant length: epoch, LSN, and a CRC32 that also covers the log's incarnation.
fn encode(reader: &LogReader, point: LogPoint) -> String {
    let numbers = format!("{:010} {:020}", point.epoch.get(), point.lsn.get());
    let crc = crc32fast::hash(format!("{} {numbers}", reader.incarnation()).as_bytes());
    format!("{numbers} {crc:08x}\n")
}

/// Notes that the log is committed up to `lsn`.
pub fn store(reader: &LogReader, lsn: Lsn) -> io::Result<()> {
    let Some(point) = reader.point_at(lsn).map_err(io::Error::other)? else { return Ok(()) };
    let file = plimsoll_node::private::file().open(reader.dir().join(FILE))?;
    file.write_all_at(encode(reader, point).as_bytes(), 0)
}

/// The last of the reader's records that the file shows to be committed.
pub fn load(reader: &LogReader) -> Option<Lsn> {
    let text = fs::read_to_string(reader.dir().join(FILE)).ok()?;
    let mut fields = text.split(' ');
    let epoch = Epoch::new(fields.next()?.parse().ok()?)?;
    let point = LogPoint { epoch, lsn: Lsn::new(fields.next()?.parse().ok()?)? };
    // The agent may have appended since the reader was opened. Within an epoch, nothing is replaced.
    let lsn = point.lsn.min(reader.written()?.lsn);
    let found = reader.point_at(lsn).ok()??;
    (text == encode(reader, point) && found.epoch == epoch).then_some(lsn)
}

#[cfg(test)]
mod tests {
    use wal::{Body, ClusterId, FrameBuilder, Incarnation, Log, LogOptions, Timestamp};

    use super::*;

    #[test]
    fn only_an_intact_note_about_this_log_counts() {
        let folder = tempfile::tempdir().unwrap();
        let (dir, options) = (folder.path().join("log"), LogOptions { segment_bytes: 1 << 16 });
        let (cluster, life) = (ClusterId::from_bytes([1; 16]), Incarnation::from_bytes([2; 16]));
        let mut log = Log::create(&dir, cluster, life, options).unwrap();
        for number in 1..=3 {
            let (closed, mut frame) = (Timestamp::new(number, 0).unwrap(), FrameBuilder::new());
            frame.push(closed, &Body::Heartbeat { closed }).unwrap();
            let frame = frame.seal(Epoch::FIRST, Lsn::new(number).unwrap(), log.chain()).unwrap();
            log.append(&frame).unwrap();
        }
        let reader = log.reader();
        assert_eq!(load(&reader), None);
        store(&reader, Lsn::new(2).unwrap()).unwrap();
        assert_eq!(load(&reader), Lsn::new(2));
        let later = |epoch| {
            let point = LogPoint { epoch: Epoch::new(epoch).unwrap(), lsn: Lsn::new(9).unwrap() };
            encode(&reader, point)
        };
        let torn = later(1).replacen("09 ", "03 ", 1);
        for (text, committed) in [(later(1), Lsn::new(3)), (later(2), None), (torn, None)] {
            fs::write(dir.join(FILE), &text).unwrap();
            assert_eq!(load(&reader), committed, "{text}");
        }
    }
}
