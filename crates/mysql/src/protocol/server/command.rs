//! A client's command: buffered if it is small, and otherwise streamed to the server.

use std::io;

use bytes::BytesMut;

use super::pipe::Pipe;
use crate::protocol::packets::{HEAD, MAX_FRAME};

pub const QUIT: u8 = 0x01;
pub const INIT_DB: u8 = 0x02;
pub const QUERY: u8 = 0x03;
pub const FIELD_LIST: u8 = 0x04;
pub const REFRESH: u8 = 0x07;
pub const STATISTICS: u8 = 0x09;
pub const PROCESS_INFO: u8 = 0x0a;
pub const PROCESS_KILL: u8 = 0x0c;
pub const DEBUG: u8 = 0x0d;
pub const PING: u8 = 0x0e;
pub const CHANGE_USER: u8 = 0x11;
pub const BINLOG_DUMP: u8 = 0x12;
pub const REGISTER_SLAVE: u8 = 0x15;
pub const STMT_PREPARE: u8 = 0x16;
pub const STMT_EXECUTE: u8 = 0x17;
pub const STMT_SEND_LONG_DATA: u8 = 0x18;
pub const STMT_CLOSE: u8 = 0x19;
pub const STMT_RESET: u8 = 0x1a;
pub const SET_OPTION: u8 = 0x1b;
pub const STMT_FETCH: u8 = 0x1c;
pub const BINLOG_DUMP_GTID: u8 = 0x1e;
pub const RESET_CONNECTION: u8 = 0x1f;
/// MariaDB only.
pub const STMT_BULK_EXECUTE: u8 = 0xfa;

/// Commands that make sense only on a direct connection to one server.
pub const NOT_RELAYED: [(u8, &str); 8] = [
    (0x05, "COM_CREATE_DB"),
    (0x06, "COM_DROP_DB"),
    (0x08, "COM_SHUTDOWN"),
    (0x0b, "COM_CONNECT"),
    (0x0f, "COM_TIME"),
    (0x10, "COM_DELAYED_INSERT"),
    (0x13, "COM_TABLE_DUMP"),
    (0x20, "COM_CLONE"),
];

/// A command up to this size is buffered until it is answered, so that its SQL can be parsed and it can be retried.
/// Longer ones go to the source unparsed.
pub(crate) const HELD_MAX: usize = 1 << 20;

#[derive(Debug)]
pub struct Command {
    /// The received bytes with their header: the whole command, or its beginning.
    pub bytes: BytesMut,
    /// The bytes of the current frame that are not read yet.
    left: usize,
    /// Another frame follows.
    continues: bool,
    /// The sequence number of its last frame. The response starts with the next number.
    pub sequence: u8,
    /// The whole command is buffered, so it can be retried.
    pub held: bool,
    /// The router has added so much to its beginning that its first frame is full: the bytes that no longer fit.
    overflow: Option<usize>,
}

impl Command {
    /// Reads the next command, whose header has arrived.
    pub async fn take(client: &mut Pipe) -> io::Result<Command> {
        client.until(HEAD).await?;
        let head = client.head(0).ok_or(io::ErrorKind::UnexpectedEof)?;
        let held = head.len.min(HELD_MAX);
        client.until(HEAD + held).await?;
        let bytes = client.take(HEAD + held);
        let continues = head.len == MAX_FRAME;
        let left = head.len - held;
        let held = left == 0 && !continues;
        Ok(Command { bytes, left, continues, sequence: head.sequence, held, overflow: None })
    }

    /// A command that Plimsoll generates.
    pub fn of(payload: &[u8]) -> Command {
        let bytes = framed(payload, payload.len());
        Command { bytes, left: 0, continues: false, sequence: 0, held: true, overflow: None }
    }

    /// The same command with `payload` in place of the buffered bytes. It must not be shorter than they are.
    pub fn with(&mut self, payload: &[u8]) -> Command {
        let len = payload.len() + self.left;
        let grown = payload.len().saturating_sub(self.payload().len());
        let overflow = (grown > 0 && len >= MAX_FRAME).then(|| len - MAX_FRAME);
        let Command { left, continues, sequence, held, .. } = *self;
        // The unbuffered rest is relayed only once, by the new command.
        (self.left, self.continues) = (0, false);
        let bytes = framed(payload, len.min(MAX_FRAME));
        Command { bytes, left, continues, sequence, held, overflow }
    }

    /// Sends the command to a server. Returns whether that took one frame more than the client sent.
    pub async fn send(&mut self, client: &mut Pipe, server: &mut Pipe) -> Result<bool, Side> {
        server.put(&self.bytes);
        let mut extra_frame = false;
        if let Some(overflow) = self.overflow {
            extra_frame = Box::pin(self.reframe_rest(client, server, overflow)).await?;
        } else if !self.is_whole() {
            self.pass_rest(client, Some(server)).await?;
        }
        server.flush().await.map_err(Side::Server)?;
        Ok(extra_frame)
    }

    /// The last `overflow` bytes of each of the client's frames begin the server's next frame.
    async fn reframe_rest(
        &mut self,
        client: &mut Pipe,
        server: &mut Pipe,
        mut overflow: usize,
    ) -> Result<bool, Side> {
        loop {
            while self.left > overflow {
                client.until(1).await.map_err(|_| Side::Client)?;
                let len = (self.left - overflow).min(client.received().len());
                self.left -= len;
                server.pass(client, len).await.map_err(Side::Server)?;
            }
            client.until(overflow).await.map_err(|_| Side::Client)?;
            let carried = client.take(overflow);
            self.left = 0;
            if !self.continues {
                server.put_packet(self.sequence.wrapping_add(1), &carried);
                return Ok(true);
            }
            client.until(HEAD).await.map_err(|_| Side::Client)?;
            let head = client.head(0).ok_or(Side::Client)?;
            drop(client.take(HEAD));
            (self.left, self.continues) = (head.len, head.len == MAX_FRAME);
            self.sequence = head.sequence;
            let len = carried.len() + head.len;
            let mut frame = framed(&carried, len.min(MAX_FRAME));
            frame[HEAD - 1] = head.sequence;
            server.put(&frame);
            if len < MAX_FRAME {
                return self.pass_rest(client, Some(server)).await.map(|()| false);
            }
            overflow = len - MAX_FRAME;
        }
    }

    /// Takes over the read position of `own`, which [`Command::with`] has made and which may be partly relayed.
    pub fn resume_after(&mut self, own: &Command) {
        (self.left, self.continues, self.sequence) = (own.left, own.continues, own.sequence);
    }

    /// Receives the rest of a command that fits into one frame, so that all of it is held.
    pub async fn hold_rest(&mut self, client: &mut Pipe) -> io::Result<()> {
        if self.continues {
            return Ok(());
        }
        while self.left > 0 {
            client.until(1).await?;
            let len = self.left.min(client.received().len());
            self.bytes.extend_from_slice(&client.take(len));
            self.left -= len;
        }
        self.held = true;
        Ok(())
    }

    /// Its length, if it fits into one frame; else that of its first frame.
    pub fn first_frame_len(&self) -> usize {
        self.payload().len() + self.left
    }

    /// Whether it reaches the lowest value of `max_allowed_packet`.
    pub fn may_be_too_large(&self) -> bool {
        self.payload().len() >= 1024
    }

    /// Whether nothing of it remains to be read from the client.
    pub fn is_whole(&self) -> bool {
        self.left == 0 && !self.continues
    }

    /// The buffered bytes without the header: the whole command, or its beginning.
    pub fn payload(&self) -> &[u8] {
        self.bytes.get(HEAD..).unwrap_or_default()
    }

    /// Relays the unbuffered rest. Without a `server`, discards it.
    pub async fn pass_rest(
        &mut self,
        client: &mut Pipe,
        mut server: Option<&mut Pipe>,
    ) -> Result<(), Side> {
        while !self.is_whole() {
            let len = if self.left == 0 {
                client.until(HEAD).await.map_err(|_| Side::Client)?;
                let Some(head) = client.head(0) else { continue };
                (self.left, self.continues) = (head.len, head.len == MAX_FRAME);
                self.sequence = head.sequence;
                HEAD
            } else {
                client.until(1).await.map_err(|_| Side::Client)?;
                let len = self.left.min(client.received().len());
                self.left -= len;
                len
            };
            match &mut server {
                Some(server) => server.pass(client, len).await.map_err(Side::Server)?,
                None => drop(client.take(len)),
            }
        }
        Ok(())
    }
}

/// The start of a packet's first frame: a header for `len` bytes, and `payload`.
fn framed(payload: &[u8], len: usize) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(HEAD + payload.len());
    bytes.extend_from_slice(&(len as u32).to_le_bytes()[..HEAD - 1]);
    bytes.extend_from_slice(&[0]);
    bytes.extend_from_slice(payload);
    bytes
}

/// Which side of a session has failed.
#[derive(Debug)]
pub enum Side {
    Client,
    Server(io::Error),
}

/// Relays a file that the server has requested: packets up to an empty one. `sequence` is that of the request.
///
/// # Errors
/// The side that has failed. A server that sends anything before the file has ended has aborted the session.
pub async fn pass_file(client: &mut Pipe, server: &mut Pipe, mut sequence: u8) -> Result<(), Side> {
    let mut continues = false;
    loop {
        next_of_file(client, server, HEAD).await?;
        let Some(head) = client.head(0) else { continue };
        // A client that uses compression continues from the number of the last compressed frame.
        sequence = sequence.wrapping_add(1);
        client.received_mut()[HEAD - 1] = sequence;
        server.pass(client, HEAD).await.map_err(Side::Server)?;
        let mut left = head.len;
        while left > 0 {
            next_of_file(client, server, 1).await?;
            let len = left.min(client.received().len());
            server.pass(client, len).await.map_err(Side::Server)?;
            left -= len;
        }
        if head.len == 0 && !continues {
            return server.flush().await.map_err(Side::Server);
        }
        continues = head.len == MAX_FRAME;
    }
}

async fn next_of_file(client: &mut Pipe, server: &mut Pipe, len: usize) -> Result<(), Side> {
    while client.received().len() < len {
        tokio::select! {
            more = client.more() => more.map_err(|_| Side::Client)?,
            spoken = server.more() => {
                let gone = io::Error::from(io::ErrorKind::ConnectionAborted);
                return Err(Side::Server(spoken.err().unwrap_or(gone)));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    async fn pair() -> (Pipe, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (Pipe::new(Box::new(listener.accept().await.unwrap().0)), there)
    }

    #[tokio::test]
    async fn bytes_not_sent_to_a_lost_server_are_not_read_as_a_command() {
        for prepared in [false, true] {
            let (mut client, mut application) = pair().await;
            let sent = tokio::spawn(async move {
                let long = vec![b'a'; 9 * HELD_MAX];
                application.write_all(&framed(&long, long.len())).await.unwrap();
                application.write_all(&framed(&[PING], 1)).await.unwrap();
                application
            });
            let (mut server, gone) = pair().await;
            drop(gone);
            let mut command = Command::take(&mut client).await.unwrap();
            let payload = command.payload().to_vec();
            let mut own = prepared.then(|| command.with(&payload));
            let passed = own.as_mut().unwrap_or(&mut command);
            let passed = passed.pass_rest(&mut client, Some(&mut server)).await;
            assert!(matches!(passed, Err(Side::Server(_))), "{passed:?}");
            if let Some(own) = own {
                command.resume_after(&own);
            }
            assert!(!command.is_whole());
            command.pass_rest(&mut client, None).await.unwrap();
            let next = Command::take(&mut client).await.unwrap();
            assert_eq!(next.payload(), [PING], "prepared: {prepared}");
            drop(sent.await.unwrap());
        }
    }
}
