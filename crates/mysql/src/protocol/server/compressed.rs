//! The compressed protocol towards a client, as a byte stream that carries ordinary packets.
//!
//! A frame has a 7-byte header: its length, a sequence number of its own, and the length of its content, or 0 if that
//! is not compressed.

use std::io::{self, Read, Write};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use mysql_common::constants::CapabilityFlags;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::protocol::packets::HEAD;
use crate::protocol::transport::Stream;

const FRAME_HEAD: usize = 7;
const CONTENT_MAX: usize = 0xff_ffff;
/// As at the servers.
const COMPRESSED_FROM: usize = 50;
/// Whole packets are sent without a flush when they amount to this. An idle buffer keeps no more.
const BATCH_BYTES: usize = 64 << 10;
const READ_BYTES: usize = 8 << 10;

/// What a client has chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    Zlib,
    Zstd,
}

impl Compression {
    /// The capabilities that offer and choose one.
    pub const FLAGS: CapabilityFlags =
        CapabilityFlags::CLIENT_COMPRESS.union(CapabilityFlags::CLIENT_ZSTD_COMPRESSION_ALGORITHM);

    /// MySQL prefers zlib.
    pub fn of(capabilities: CapabilityFlags) -> Option<Compression> {
        if capabilities.contains(CapabilityFlags::CLIENT_COMPRESS) {
            return Some(Compression::Zlib);
        }
        capabilities.intersects(Compression::FLAGS).then_some(Compression::Zstd)
    }

    /// Appends a frame with this content.
    fn encode(self, content: &[u8], sequence: u8, to: &mut BytesMut) -> io::Result<()> {
        let packed = match self {
            _ if content.len() < COMPRESSED_FROM => None,
            Compression::Zlib => {
                let mut encoder =
                    flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(content)?;
                Some(encoder.finish()?)
            }
            Compression::Zstd => Some(zstd::bulk::compress(content, 1)?),
        };
        let (body, expanded) = match &packed {
            Some(packed) if packed.len() < content.len() => (&packed[..], content.len()),
            _ => (content, 0),
        };
        to.put_uint_le(body.len() as u64, 3);
        to.put_u8(sequence);
        to.put_uint_le(expanded as u64, 3);
        to.put_slice(body);
        Ok(())
    }

    /// Takes the first frame, once it is complete: its sequence number and its content.
    ///
    /// # Errors
    /// It does not expand to the length that it declares.
    pub fn decode(self, from: &mut BytesMut) -> io::Result<Option<(u8, BytesMut)>> {
        if from.len() < FRAME_HEAD || from.len() < FRAME_HEAD + length(from) {
            return Ok(None);
        }
        let head = from.split_to(FRAME_HEAD);
        let (body, expanded) = (from.split_to(length(&head)), length(&head[4..]));
        if expanded == 0 {
            return Ok(Some((head[3], body)));
        }
        let decoder: Box<dyn Read> = match self {
            Compression::Zlib => Box::new(flate2::bufread::ZlibDecoder::new(&body[..])),
            Compression::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(&body[..])?;
                decoder.window_log_max(24)?;
                Box::new(decoder)
            }
        };
        let mut content = BytesMut::new().writer();
        if io::copy(&mut decoder.take(expanded as u64 + 1), &mut content)? != expanded as u64 {
            let what = "a compressed packet has another length than it declares";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(Some((head[3], content.into_inner())))
    }
}

/// The three bytes with which a header begins.
fn length(mut head: &[u8]) -> usize {
    head.get_uint_le(3) as usize
}

pub(super) struct Compressed {
    stream: Box<dyn Stream>,
    compression: Compression,
    /// Of the next frame that is sent. It follows the last one in either direction.
    sequence: u8,
    /// Frames as they have arrived, and the content of the last one that is not read yet.
    received: BytesMut,
    unread: BytesMut,
    /// Packets to send, and how many of those bytes are whole packets. Some drivers cannot join a packet from more
    /// than two frames, so a frame ends within a packet only if it is full.
    packets: BytesMut,
    whole: usize,
    unsent: BytesMut,
}

impl Compressed {
    /// `received` has been read from the stream already.
    pub fn new(
        stream: Box<dyn Stream>,
        compression: Compression,
        received: BytesMut,
    ) -> Compressed {
        let (unread, packets, unsent) = Default::default();
        Compressed { stream, compression, sequence: 0, received, unread, packets, whole: 0, unsent }
    }

    /// Sends the whole packets, if there are at least so many bytes of them.
    fn poll_send(&mut self, context: &mut Context<'_>, at_least: usize) -> Poll<io::Result<()>> {
        if self.whole >= at_least {
            for content in self.packets[..self.whole].chunks(CONTENT_MAX) {
                self.compression.encode(content, self.sequence, &mut self.unsent)?;
                self.sequence = self.sequence.wrapping_add(1);
            }
            self.packets = BytesMut::from(&self.packets[std::mem::take(&mut self.whole)..]);
        }
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent.advance(sent),
            }
        }
        self.unsent = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Compressed {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            // Neither keeps the memory of a large frame.
            this.unread = BytesMut::new();
            if this.received.is_empty() {
                this.received = BytesMut::new();
            }
            if let Some((sequence, content)) = this.compression.decode(&mut this.received)? {
                (this.sequence, this.unread) = (sequence.wrapping_add(1), content);
                continue;
            }
            this.received.reserve(READ_BYTES);
            if ready!(pin!(this.stream.read_buf(&mut this.received)).poll(context))? == 0 {
                return Poll::Ready(Ok(()));
            }
        }
        let len = this.unread.len().min(to.remaining());
        to.put_slice(&this.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Compressed {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(context, BATCH_BYTES))?;
        let bytes = &bytes[..bytes.len().min(BATCH_BYTES)];
        this.packets.put_slice(bytes);
        while let Some(head) = this.packets.get(this.whole..this.whole + HEAD)
            && this.whole + HEAD + length(head) <= this.packets.len()
        {
            this.whole += HEAD + length(head);
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context, 1))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context, 1))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Stream for Compressed {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_must_expand_to_the_length_that_it_declares() {
        for compression in [Compression::Zlib, Compression::Zstd] {
            let mut frame = BytesMut::new();
            compression.encode(&[7; 200], 3, &mut frame).unwrap();
            let mut part = BytesMut::from(&frame[..frame.len() - 1]);
            assert_eq!(compression.decode(&mut part).unwrap(), None);
            for declared in [199, 200, 201] {
                frame[4] = declared;
                let found = compression.decode(&mut frame.clone()).ok().flatten();
                assert_eq!(found, (declared == 200).then(|| (3, BytesMut::from(&[7; 200][..]))));
            }
        }
    }
}
