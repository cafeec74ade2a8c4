//! Relays a server's response to the client. Rows are streamed through one buffer.
//!
//! The client is written to before more is read from the server, so a slow client applies backpressure.

use std::future::{pending, poll_fn};
use std::io;

use bytes::BytesMut;

use super::answer::{Answer, Expected, Seen};
use super::ok::Status;
use super::pipe::Pipe;
use crate::protocol::Error;
use crate::protocol::packets::{HEAD, MAX_FRAME};

/// The limit for a parsed packet: an OK with the largest session state, or an error. Rows can be larger.
const PARSED_PACKET_MAX: usize = 1 << 20;

/// Decides how long a [`Relay`] waits for the server.
pub trait Watch {
    /// Resolves when the answer is to be given up.
    fn gives_up(&self) -> impl Future<Output = io::ErrorKind> + Send {
        pending()
    }

    /// The server has sent more.
    fn answered(&self) {}
}

impl Watch for () {}

/// An answer that is being passed on.
pub struct Relay<W = ()> {
    watch: W,
    answer: Answer,
    /// The bytes left in the current frame.
    left: usize,
    /// The current packet continues in another frame.
    continues: bool,
    /// Something was passed on.
    begun: bool,
    /// The last frame's sequence number.
    sequence: u8,
    /// The status in the last EOF.
    status: Option<Status>,
    /// The server's sequence numbers are one ahead of those that the client expects.
    extra_frame: bool,
    stops_at_rows: bool,
}

/// A packet that is returned to the caller instead of being relayed.
#[derive(Debug)]
pub struct Stop {
    pub kind: Kind,
    /// The sequence number to relay it with.
    pub sequence: u8,
    /// The packet without its head.
    pub packet: BytesMut,
}

impl Stop {
    /// Of an error packet.
    pub fn error_number(&self) -> u16 {
        self.packet.get(1..3).map_or(0, |bytes| u16::from_le_bytes([bytes[0], bytes[1]]))
    }
}

/// Why an answer stops at a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An OK packet, also in the place of an EOF.
    Ok,
    /// An EOF packet that ends a result.
    End(Status),
    /// A statement was prepared, under this id.
    Prepared(u32),
    /// A row, after [`Relay::stopping_at_rows`].
    Row,
    /// The server waits for a file's contents.
    WantsFile,
    /// An error packet: the end of the answer.
    Failed,
}

/// Which side has failed.
#[derive(Debug)]
pub enum Broken {
    /// The client is gone.
    Client(io::Error),
    /// The server is gone, or has violated the protocol.
    Server(Error),
}

fn lost(source: io::Error) -> Broken {
    let during = "answering";
    Broken::Server(match source.kind() {
        io::ErrorKind::UnexpectedEof => Error::Closed { during },
        _ => Error::Io { during, source },
    })
}

impl Relay {
    pub fn new(expected: Expected, deprecates_eof: bool) -> Relay {
        Relay::watched(expected, deprecates_eof, ())
    }
}

impl<W: Watch> Relay<W> {
    /// As [`Relay::new`], for an answer that may be given up.
    pub fn watched(expected: Expected, deprecates_eof: bool, watch: W) -> Relay<W> {
        Relay {
            watch,
            answer: Answer::new(expected, deprecates_eof),
            left: 0,
            continues: false,
            begun: false,
            sequence: 0,
            status: None,
            extra_frame: false,
            stops_at_rows: false,
        }
    }

    /// Whether the server received the command in one frame more than the client sent.
    pub fn after_extra_frame(self, extra_frame: bool) -> Relay<W> {
        Relay { extra_frame, ..self }
    }

    /// Whether the caller gets each row of up to 1 MiB.
    pub fn stopping_at_rows(self, stops_at_rows: bool) -> Relay<W> {
        Relay { stops_at_rows, ..self }
    }

    /// Something was passed on: the command cannot be repeated.
    pub fn has_begun(&self) -> bool {
        self.begun
    }

    /// The sequence number with which we could send a packet of our own if the server is lost. `None` in the middle of
    /// a packet.
    pub fn boundary(&self) -> Option<u8> {
        (self.left == 0 && !self.continues).then_some(self.sequence.wrapping_add(1))
    }

    /// The status in the last EOF since the previous call, if there was one.
    pub fn take_status(&mut self) -> Option<Status> {
        self.status.take()
    }

    /// Relays up to a packet that the caller must handle. `None` at the end of the response. Without a `client`, the
    /// bytes are discarded.
    pub async fn next(
        &mut self,
        server: &mut Pipe,
        client: &mut Option<&mut Pipe>,
    ) -> Result<Option<Stop>, Broken> {
        // The number of received bytes that are ready to be relayed.
        let mut run = 0;
        loop {
            let available = server.received().len();
            if self.left > 0 && run < available {
                let part = self.left.min(available - run);
                (run, self.left) = (run + part, self.left - part);
                continue;
            }
            if self.left == 0 && !self.continues && self.answer.is_over() {
                self.pass(server, client, run).await?;
                return Ok(None);
            }
            let head = if self.left == 0 { server.head(run) } else { None };
            let Some(mut head) = head else {
                self.need_more(server, client, std::mem::take(&mut run)).await?;
                continue;
            };
            let first = server.received().get(run + HEAD).copied();
            if !self.continues && first.is_none() && head.len > 0 {
                self.need_more(server, client, std::mem::take(&mut run)).await?;
                continue;
            }
            if self.extra_frame {
                head.sequence = head.sequence.wrapping_sub(1);
                server.received_mut()[run + HEAD - 1] = head.sequence;
            }
            let at_row =
                self.stops_at_rows && self.answer.is_at_rows() && head.len <= PARSED_PACKET_MAX;
            if !self.continues && self.answer.wants(head.len, first.unwrap_or_default()) {
                self.pass(server, client, std::mem::take(&mut run)).await?;
                if let Some(stop) = self.look(server, client, head.len).await? {
                    return Ok(Some(stop));
                }
                run = HEAD + head.len;
                self.sequence = head.sequence;
                continue;
            }
            if at_row && !self.continues {
                self.pass(server, client, run).await?;
                server.until(HEAD + head.len).await.map_err(lost)?;
                return Ok(Some(self.stop(Kind::Row, server, head.len)));
            }
            self.sequence = head.sequence;
            (self.left, self.continues) = (head.len, head.len == MAX_FRAME);
            run += HEAD;
        }
    }

    /// Parses the first buffered packet, and leaves it in the buffer if it can be relayed.
    async fn look(
        &mut self,
        server: &mut Pipe,
        client: &mut Option<&mut Pipe>,
        len: usize,
    ) -> Result<Option<Stop>, Broken> {
        if len > PARSED_PACKET_MAX {
            return Err(Broken::Server(Error::PacketTooLarge { limit: PARSED_PACKET_MAX }));
        }
        if server.received().len() < HEAD + len {
            if let Some(client) = client {
                client.flush().await.map_err(Broken::Client)?;
            }
            server.until(HEAD + len).await.map_err(lost)?;
        }
        let seen = self.answer.look(&server.received()[HEAD..HEAD + len]);
        let kind = match seen.map_err(Broken::Server)? {
            Seen::Part => return Ok(None),
            Seen::End(status) => {
                self.status = Some(status);
                // The router tracks more than its client has asked for, and an EOF packet cannot say what changed.
                let flags = status.without_changes().0.to_le_bytes();
                server.received_mut()[HEAD + 3..HEAD + 5].copy_from_slice(&flags);
                if self.answer.is_at_rows() {
                    return Ok(None);
                }
                Kind::End(status)
            }
            Seen::Ok(_) => Kind::Ok,
            Seen::Prepared(id) => Kind::Prepared(id),
            Seen::WantsFile => Kind::WantsFile,
            Seen::Failed => Kind::Failed,
        };
        Ok(Some(self.stop(kind, server, len)))
    }

    fn stop(&mut self, kind: Kind, server: &mut Pipe, len: usize) -> Stop {
        let mut packet = server.take(HEAD + len);
        self.sequence = packet[HEAD - 1];
        self.begun = true;
        Stop { kind, sequence: self.sequence, packet: packet.split_off(HEAD) }
    }

    async fn need_more(
        &mut self,
        server: &mut Pipe,
        client: &mut Option<&mut Pipe>,
        run: usize,
    ) -> Result<(), Broken> {
        self.pass(server, client, run).await?;
        if let Some(client) = client {
            client.flush().await.map_err(Broken::Client)?;
        }
        let more = tokio::select! {
            biased;
            more = next_bytes(server, client.as_deref_mut()) => more,
            kind = self.watch.gives_up() => Err(kind.into()),
        };
        more.map(|()| self.watch.answered()).map_err(lost)
    }

    async fn pass(
        &mut self,
        server: &mut Pipe,
        client: &mut Option<&mut Pipe>,
        run: usize,
    ) -> Result<(), Broken> {
        if run == 0 {
            return Ok(());
        }
        self.begun = true;
        match client {
            Some(client) => client.pass(server, run).await.map_err(Broken::Client),
            None => {
                drop(server.take(run));
                Ok(())
            }
        }
    }
}

/// Receives more of a server's answer. If the client closes its connection meanwhile, with no further command
/// pending, the server sees the same, and treats the statement as that of a direct client.
pub async fn next_bytes(server: &mut Pipe, client: Option<&mut Pipe>) -> io::Result<()> {
    if let Some(client) = client.filter(|_| !server.is_half_closed()) {
        tokio::select! {
            biased;
            more = server.more() => return more,
            () = closed(client) => server.half_close().await,
        }
    }
    server.more().await
}

async fn closed(client: &mut Pipe) {
    poll_fn(|context| client.poll_disturbed(context)).await;
    if !client.received().is_empty() {
        pending::<()>().await;
    }
}
