//! TRANSACTION_PAYLOAD: a whole transaction, compressed (MySQL).

use std::io::Read;

use bytes::{Bytes, BytesMut};

use super::event::build;
use super::reader::Reader;
use super::{Checksum, Error, Event, EventHeader};

const WHAT: &str = "TRANSACTION_PAYLOAD";
/// The first event of a payload is BEGIN or XA START; one that is longer is not peeked at.
const FIRST_EVENT_MAX: usize = 256 * 1024;
/// A payload that is built from fewer bytes is not compressed: the log does that.
const COMPRESS_FROM: usize = 1 << 20;

/// How a payload is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadCompression {
    Zstd,
    None,
}

/// A payload event's parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Payload<'a> {
    pub compression: PayloadCompression,
    /// Bytes of the events after decompression, as the server declares it.
    pub uncompressed: u64,
    /// The compressed events.
    pub packed: &'a [u8],
}

impl<'a> Payload<'a> {
    pub fn decode(body: &'a [u8]) -> Result<Payload<'a>, Error> {
        let mut reader = Reader::new(body, WHAT);
        let (mut size, mut uncompressed, mut algorithm) = (None, None, None);
        loop {
            let field = reader.lenenc()?;
            if field == 0 {
                break;
            }
            let len = reader.lenenc()?;
            let value = Reader::new(reader.take_u64(len)?, WHAT).lenenc()?;
            match field {
                1 => size = Some(value),
                2 => algorithm = Some(value),
                3 => uncompressed = Some(value),
                _ => {}
            }
        }
        let packed = reader.rest();
        let compression = match algorithm {
            Some(0) => PayloadCompression::Zstd,
            Some(255) => PayloadCompression::None,
            _ => return Err(reader.malformed()),
        };
        if size.is_some_and(|size| size != packed.len() as u64) {
            return Err(reader.malformed());
        }
        let uncompressed = uncompressed.unwrap_or(packed.len() as u64);
        Ok(Payload { compression, uncompressed, packed })
    }

    fn open(&self) -> Result<Box<dyn Read + 'a>, Error> {
        match self.compression {
            PayloadCompression::None => Ok(Box::new(self.packed)),
            PayloadCompression::Zstd => match zstd::stream::read::Decoder::with_buffer(self.packed)
            {
                Ok(decoder) => Ok(Box::new(decoder)),
                Err(source) => Err(Error::Decompress { what: WHAT, source }),
            },
        }
    }

    /// The first event inside, without decompressing the rest. It has no checksum.
    pub fn first_event(&self) -> Result<Event, Error> {
        let mut reader = self.open()?;
        let mut raw = vec![0; EventHeader::LEN];
        let fail = |source| Error::Decompress { what: WHAT, source };
        reader.read_exact(&mut raw).map_err(fail)?;
        let header = EventHeader::decode(&raw)?;
        let len = header.event_len as usize;
        if !(EventHeader::LEN..=FIRST_EVENT_MAX).contains(&len) {
            return Err(Error::Malformed { what: WHAT });
        }
        raw.resize(len, 0);
        reader.read_exact(&mut raw[EventHeader::LEN..]).map_err(fail)?;
        Event::new(Bytes::from(raw))
    }

    /// The last event inside, if it is as short as one that ends a transaction. Memory does not depend
    /// on the payload's size.
    pub(crate) fn last_event(&self) -> Result<Option<Event>, Error> {
        let fail = |source| Error::Decompress { what: WHAT, source };
        let mut reader = self.open()?.take(self.uncompressed);
        let mut raw = Vec::new();
        while reader.limit() > 0 {
            raw.resize(EventHeader::LEN, 0);
            reader.read_exact(&mut raw).map_err(fail)?;
            let len = EventHeader::decode(&raw)?.event_len as usize;
            let body = len.checked_sub(EventHeader::LEN).ok_or(Error::Malformed { what: WHAT })?;
            let mut body = reader.by_ref().take(body as u64);
            if len <= FIRST_EVENT_MAX {
                body.read_to_end(&mut raw).map_err(fail)?;
            } else {
                std::io::copy(&mut body, &mut std::io::sink()).map_err(fail)?;
                raw.clear();
            }
        }
        (!raw.is_empty()).then(|| Event::new(raw.into())).transpose()
    }

    /// Shows the events inside to `visit`, without checksums. One is in memory at a time.
    pub(crate) fn for_each_event(&self, mut visit: impl FnMut(Event)) -> Result<(), Error> {
        let fail = |source| Error::Decompress { what: WHAT, source };
        let mut reader = self.open()?.take(self.uncompressed);
        while reader.limit() > 0 {
            let mut raw = vec![0; EventHeader::LEN];
            reader.read_exact(&mut raw).map_err(fail)?;
            let len = EventHeader::decode(&raw)?.event_len as usize;
            let body = len.saturating_sub(EventHeader::LEN) as u64;
            reader.by_ref().take(body).read_to_end(&mut raw).map_err(fail)?;
            visit(Event::new(raw.into())?);
        }
        Ok(())
    }

    /// Up to `len` bytes from the start of the events inside.
    pub(crate) fn first_bytes(&self, len: u64) -> Result<Vec<u8>, Error> {
        let mut unpacked = Vec::new();
        self.open()?
            .take(len)
            .read_to_end(&mut unpacked)
            .map_err(|source| Error::Decompress { what: WHAT, source })?;
        Ok(unpacked)
    }

    /// All events inside, without checksums.
    fn unpack(&self, limit: u64) -> Result<Vec<u8>, Error> {
        if self.uncompressed > limit {
            return Err(Error::TooLarge { what: WHAT, bytes: self.uncompressed, limit });
        }
        let unpacked = self.first_bytes(self.uncompressed + 1)?;
        if unpacked.len() as u64 != self.uncompressed {
            return Err(Error::Malformed { what: WHAT });
        }
        Ok(unpacked)
    }
}

/// A payload event with `header` and these events, which have no checksums.
pub(crate) fn build_payload(
    header: &EventHeader,
    events: &[u8],
    checksum: Checksum,
) -> Result<Bytes, Error> {
    let compress = || zstd::bulk::compress(events, 1).ok();
    let compressed = (events.len() >= COMPRESS_FROM).then(compress).flatten();
    let (algorithm, packed) = compressed.as_deref().map_or((255, events), |packed| (0, packed));
    let mut fields = Vec::<u8>::new();
    for (field, value) in [(1_u8, packed.len() as u64), (2, algorithm), (3, events.len() as u64)] {
        // A length-encoded integer of nine bytes.
        fields.extend([field, 9, 254]);
        fields.extend(value.to_le_bytes());
    }
    fields.push(0);
    build(header, &[fields.as_slice(), packed], checksum)
}

/// The events inside the payload `event`, concatenated for [`super::events`].
///
/// Inside a payload, events have no checksum. If `checksum` requires one, each gets its own here, to match the current
/// format description.
///
/// # Errors
/// [`Error::TooLarge`] if the declared size exceeds `limit`; [`Error::Decompress`]; [`Error::Malformed`] if the size
/// differs from the declared one; [`Error::Length`].
pub fn expand_payload(event: &Event, checksum: Checksum, limit: u64) -> Result<Bytes, Error> {
    let unpacked = Bytes::from(Payload::decode(event.body(checksum)?)?.unpack(limit)?);
    if checksum == Checksum::None {
        super::events(&unpacked).try_for_each(|inner| inner.map(drop))?;
        return Ok(unpacked);
    }
    let mut expanded = BytesMut::with_capacity(unpacked.len() + 64);
    for inner in super::events(&unpacked) {
        let inner = inner?;
        let event_len = inner.header.event_len.checked_add(checksum.len() as u32);
        let event_len = event_len.ok_or(Error::Malformed { what: WHAT })?;
        let start = expanded.len();
        expanded.extend_from_slice(&EventHeader { event_len, ..inner.header }.encode());
        expanded.extend_from_slice(&inner.raw[EventHeader::LEN..]);
        let crc = crc32fast::hash(&expanded[start..]);
        expanded.extend_from_slice(&crc.to_le_bytes());
    }
    Ok(expanded.freeze())
}
