//! The events of one file, as a dump would send them. Blocks.

use plimsoll_mysql::binlog::{Checksum, Event, EventFlags, EventKind, FormatDescription};
use plimsoll_mysql::server::Flavor;
use wal::Lsn;

use super::request::Dialect;
use super::start;
use super::stream::Stream;
use crate::binlog::{History, Position};
use crate::error::Error;

pub struct Listing {
    stream: Stream,
    pub file: Lsn,
    visible: Lsn,
    pub is_done: bool,
    /// That of the file, once its format description has been read.
    pub checksum: Checksum,
}

impl Listing {
    /// Without a `file`, it is the first of the local log.
    pub fn open(
        mut history: History,
        (file, offset): (Option<Lsn>, u64),
        (flavor, server_id): (Flavor, u32),
        visible: Lsn,
    ) -> Result<Listing, Error> {
        let position = match file {
            Some(file) => Position { file, offset },
            None => start::earliest(&history, visible)
                .map(|first| Position { offset: offset.max(first.offset), ..first })?,
        };
        let start = start::by_position(&mut history, position, visible)?;
        let stream = Stream::new(history, start, Dialect::plain(flavor), server_id);
        Ok(Listing {
            stream,
            file: position.file,
            visible,
            is_done: false,
            checksum: Checksum::None,
        })
    }

    /// The next batch, which may be empty.
    pub fn more(&mut self) -> Result<Vec<Event>, Error> {
        self.stream.sender.packets.unframed = Some(Vec::new());
        self.stream.fill(self.visible, true)?;
        if self.stream.records_behind(self.visible) == 0 {
            self.stream.settle()?;
            self.is_done = true;
        }
        self.stream.sender.packets.take();
        let mut events = Vec::new();
        for raw in self.stream.sender.packets.unframed.take().unwrap_or_default() {
            let event = Event::new(raw)?;
            if event.header.kind == EventKind::FORMAT_DESCRIPTION {
                self.checksum = FormatDescription::decode(&event.raw)?.checksum;
            }
            let is_last = event.header.kind == EventKind::ROTATE;
            if event.header.log_pos != 0 && !event.header.flags.has(EventFlags::ARTIFICIAL) {
                events.push(event);
                if is_last {
                    self.is_done = true;
                    break;
                }
            }
        }
        Ok(events)
    }
}
