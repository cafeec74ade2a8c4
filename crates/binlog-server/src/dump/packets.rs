//! Frames events as the packets of a dump. [pure]

use bytes::{BufMut, Bytes, BytesMut};
use plimsoll_mysql::protocol::packets::MAX_FRAME;

/// Larger events are not copied.
const COPY_MAX: usize = 64 << 10;
/// The OK byte, then the semi-sync header. It never asks for an ACK, so no reader counts for a commit (I3).
const SEMI_SYNC_PREFIX: &[u8] = &[0, 0xef, 0];

/// What is to be written to a reader.
#[derive(Debug)]
pub struct Packets {
    parts: Vec<Bytes>,
    /// Follows `parts`.
    open: BytesMut,
    pub bytes: usize,
    sequence: u8,
    prefix: &'static [u8],
    /// If present, it gets the events, and nothing is framed.
    pub unframed: Option<Vec<Bytes>>,
}

impl Packets {
    pub fn new(semi_sync: bool) -> Packets {
        let prefix = if semi_sync { SEMI_SYNC_PREFIX } else { &[0] };
        Packets {
            parts: Vec::new(),
            open: BytesMut::new(),
            bytes: 0,
            sequence: 1,
            prefix,
            unframed: None,
        }
    }

    /// Leaves packets that go on at the same sequence number, in case the result is never written.
    pub(crate) fn lend(&mut self) -> Packets {
        let empty =
            Packets { parts: Vec::new(), open: BytesMut::new(), bytes: 0, unframed: None, ..*self };
        std::mem::replace(self, empty)
    }

    /// Makes room for `bytes`, and for an event that passes them.
    pub fn reserve(&mut self, bytes: usize) {
        self.open.reserve(bytes + COPY_MAX);
    }

    pub fn event(&mut self, event: Bytes) {
        self.event_within(&event, &event);
    }

    /// `event` is a slice of `all`.
    pub(crate) fn event_within(&mut self, all: &Bytes, event: &[u8]) {
        match &mut self.unframed {
            Some(events) => {
                events.push(all.slice_ref(event));
                self.bytes += event.len();
            }
            None => self.packet(self.prefix, all, event),
        }
    }

    /// An EOF or error packet.
    pub fn last(&mut self, payload: &Bytes) {
        self.packet(&[], payload, payload);
    }

    fn packet(&mut self, mut prefix: &[u8], all: &Bytes, mut rest: &[u8]) {
        loop {
            let length = (prefix.len() + rest.len()).min(MAX_FRAME);
            self.open.put_u32_le(length as u32 | u32::from(self.sequence) << 24);
            self.open.extend_from_slice(prefix);
            let (part, after) = rest.split_at(length - prefix.len());
            if part.len() > COPY_MAX {
                self.parts.extend([self.open.split().freeze(), all.slice_ref(part)]);
            } else {
                self.open.extend_from_slice(part);
            }
            (self.sequence, self.bytes) = (self.sequence.wrapping_add(1), self.bytes + length);
            if length < MAX_FRAME {
                return;
            }
            (prefix, rest) = (&[], after);
        }
    }

    pub fn take(&mut self) -> Vec<Bytes> {
        self.parts.extend((!self.open.is_empty()).then(|| self.open.split().freeze()));
        self.bytes = 0;
        std::mem::take(&mut self.parts)
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::protocol::packets::PacketBuffer;

    use super::*;

    #[test]
    fn events_of_any_size_come_back_whole() {
        let sizes =
            [0, 19, COPY_MAX + 1, MAX_FRAME - 4, MAX_FRAME - 3, MAX_FRAME - 2, 2 * MAX_FRAME];
        let (mut packets, mut received) = (Packets::new(true), PacketBuffer::new(usize::MAX / 2));
        for (number, size) in sizes.into_iter().enumerate() {
            let event = vec![number as u8; size];
            packets.event(event.clone().into());
            packets.take().iter().for_each(|part| received.room().extend_from_slice(part));
            assert!(
                received.next().unwrap().unwrap()[..] == [SEMI_SYNC_PREFIX, &event].concat(),
                "{size}"
            );
            assert_eq!(received.sequence, packets.sequence);
        }
    }
}
