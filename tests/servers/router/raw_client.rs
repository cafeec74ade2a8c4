//! A client that sends any command, also pipelined, and returns every packet of the reply. It checks sequence numbers,
//! and shares no parser with the router.

use std::fmt;

use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::constants::{CapabilityFlags as Flags, MariadbCapabilities as MariadbFlags};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::support::{Context, Result, bail, ensure};

/// A packet of this length continues in another frame.
pub const FRAME_MAX: usize = 0xff_ffff;
pub const IN_TRANSACTION: u16 = 0x0001;
const MORE_RESULTS: u16 = 0x0008;
const CURSOR_EXISTS: u16 = 0x0040;
/// The flags for a slow query and for unused indexes depend on timing and statistics, so the client drops them.
const INCIDENTAL: u16 = 0x0830;
pub const STATE_CHANGED: u16 = 0x4000;
/// What the client sends for `LOAD DATA LOCAL`.
const FILE: &[u8] = b"7\tseven\t7\n8\teight\t8\n";

/// Where to log in, and as whom.
#[derive(Debug, Clone)]
pub struct Account {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: String,
}

/// What a client asks for at login. It gets those capabilities that the greeting offers.
#[derive(Debug, Clone, Copy)]
pub struct Login {
    pub flags: Flags,
    pub mariadb: MariadbFlags,
    pub collation: u8,
    pub database: Option<&'static str>,
}

impl Login {
    pub fn with(flags: Flags) -> Login {
        Login { flags, mariadb: MariadbFlags::empty(), collation: 45, database: None }
    }
}

/// Bytes that print as text.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(pub Vec<u8>);

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.len().min(400);
        write!(f, "\"{}\"", self.0[..shown].escape_ascii())?;
        if shown < self.0.len() { write!(f, "… ({} bytes)", self.0.len()) } else { Ok(()) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    /// `changes` are the session tracking entries, sorted: the protocol gives them no order.
    Ok {
        rows: u64,
        insert_id: u64,
        status: u16,
        warnings: u16,
        info: Text,
        changes: Vec<Text>,
    },
    Eof {
        status: u16,
        warnings: u16,
    },
    Error {
        number: u16,
        state: Text,
        message: Text,
    },
    Prepared {
        id: u32,
        columns: u16,
        parameters: u16,
        warnings: u16,
    },
    Column(Text),
    Row(Text),
    FileRequest(Text),
}

impl Packet {
    /// Status flags and the number of warnings, of an OK or EOF packet.
    pub fn end(&self) -> Option<(u16, u16)> {
        match self {
            Packet::Ok { status, warnings, .. } | Packet::Eof { status, warnings } => {
                Some((*status, *warnings))
            }
            _ => None,
        }
    }
}

/// The shape of the reply to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Nothing,
    OnePacket,
    Results,
    Prepared,
    Columns,
    Rows,
    Authentication,
}

/// A command that was sent, and whose reply is still to be read.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    reply: Reply,
    sequence: u8,
}

pub struct RawClient {
    stream: BufReader<TcpStream>,
    account: Account,
    /// As negotiated.
    pub login: Login,
    sequence: u8,
    nonce: [u8; 20],
    plugin: Vec<u8>,
    /// Stands in for column definitions that MariaDB leaves out. The caller keeps one for each statement.
    pub cached_columns: Vec<Packet>,
}

impl RawClient {
    /// Returns the client, and the OK or error packet that ended its login.
    pub async fn connect(account: &Account, login: Login) -> Result<(RawClient, Vec<Packet>)> {
        let stream = TcpStream::connect((account.host.as_str(), account.port)).await?;
        stream.set_nodelay(true)?;
        let mut client = RawClient {
            stream: BufReader::new(stream),
            account: account.clone(),
            login,
            sequence: 0,
            nonce: [0; 20],
            plugin: Vec::new(),
            cached_columns: Vec::new(),
        };
        client.read_greeting().await?;
        let Login { flags, mariadb, collation, database } = client.login;
        let mut packet = [flags.bits(), 1 << 30].map(u32::to_le_bytes).concat();
        packet.push(collation);
        packet.extend([0; 19]);
        packet.extend(mariadb.bits().to_le_bytes());
        packet.extend(client.credentials());
        if let Some(database) = database {
            packet.extend([database.as_bytes(), &[0]].concat());
        }
        packet.extend([&client.plugin[..], &[0]].concat());
        client.write(&packet).await?;
        let reply = vec![client.authenticate().await?];
        Ok((client, reply))
    }

    async fn read_greeting(&mut self) -> Result<()> {
        let packet = self.read().await?;
        ensure!(packet.first() == Some(&10), "no greeting: {:?}", Text(packet));
        let mut rest = Cursor(&packet);
        rest.until_nul()?;
        rest.take(4)?;
        self.nonce[..8].copy_from_slice(&rest.take(9)?[..8]);
        let low = rest.number(2)?;
        rest.take(3)?;
        let offered = Flags::from_bits_truncate((rest.number(2)? << 16 | low) as u32);
        rest.take(7)?;
        self.login.mariadb &= MariadbFlags::from_bits_truncate(rest.number(4)? as u32);
        self.nonce[8..].copy_from_slice(&rest.take(13)?[..12]);
        self.plugin = rest.until_nul()?.to_vec();
        self.login.flags |= Flags::CLIENT_PROTOCOL_41
            | Flags::CLIENT_SECURE_CONNECTION
            | Flags::CLIENT_PLUGIN_AUTH
            | Flags::CLIENT_LONG_PASSWORD
            | Flags::CLIENT_LONG_FLAG
            | Flags::CLIENT_TRANSACTIONS;
        self.login.flags.set(Flags::CLIENT_CONNECT_WITH_DB, self.login.database.is_some());
        self.login.flags &= offered;
        Ok(())
    }

    fn scramble(&self) -> Vec<u8> {
        let password = self.account.password.as_bytes();
        let scramble = match &self.plugin[..] {
            b"caching_sha2_password" => scramble_sha256(&self.nonce, password).map(Vec::from),
            _ => scramble_native(&self.nonce, password).map(Vec::from),
        };
        scramble.unwrap_or_default()
    }

    fn credentials(&self) -> Vec<u8> {
        let scramble = self.scramble();
        [self.account.user.as_bytes(), &[0, scramble.len() as u8], &scramble].concat()
    }

    async fn authenticate(&mut self) -> Result<Packet> {
        loop {
            let packet = self.read().await?;
            match &packet[..] {
                // The fast path of caching_sha2_password has succeeded.
                [1, 3] => {}
                // It needs the password, so the client asks for its RSA key.
                [1, 4] => self.write(&[2]).await?,
                [1, key @ ..] => {
                    let password = self.account.password.bytes().chain([0]);
                    let masked = password.zip(self.nonce.iter().cycle()).map(|(a, b)| a ^ b);
                    let encrypted = mysql_common::crypto::encrypt(&masked.collect::<Vec<_>>(), key);
                    self.write(&encrypted?).await?;
                }
                [0xfe, request @ ..] => {
                    let mut request = Cursor(request);
                    self.plugin = request.until_nul()?.to_vec();
                    self.nonce = request.take(20)?.try_into()?;
                    self.write(&self.scramble()).await?;
                }
                _ => return self.parse_end(&packet),
            }
        }
    }

    /// The payload of a `COM_CHANGE_USER` to the same account.
    pub fn change_user(&self, database: Option<&str>, collation: u8) -> Vec<u8> {
        let database = database.unwrap_or_default().as_bytes();
        [&[0x11], &self.credentials()[..], database, &[0, collation, 0], &self.plugin, &[0]]
            .concat()
    }

    pub fn has(&self, flag: Flags) -> bool {
        self.login.flags.contains(flag)
    }

    pub async fn send(&mut self, payload: &[u8], reply: Reply) -> Result<Sent> {
        self.sequence = 0;
        self.write(payload).await?;
        Ok(Sent { reply, sequence: self.sequence })
    }

    /// Sends a command and reads its reply.
    pub async fn ask(&mut self, payload: &[u8], reply: Reply) -> Result<Vec<Packet>> {
        let sent = self.send(payload, reply).await?;
        self.receive(sent).await
    }

    /// Runs SQL that must succeed.
    pub async fn query(&mut self, sql: &str) -> Result<Vec<Packet>> {
        let attributes: &[u8] =
            if self.has(Flags::CLIENT_QUERY_ATTRIBUTES) { &[0, 1] } else { &[] };
        let reply = self.ask(&[&[3], attributes, sql.as_bytes()].concat(), Reply::Results).await?;
        ensure!(!matches!(reply.last(), Some(Packet::Error { .. })), "{sql}: {reply:?}");
        Ok(reply)
    }

    /// Reads the reply to the oldest command that has not had its own.
    pub async fn receive(&mut self, sent: Sent) -> Result<Vec<Packet>> {
        self.sequence = sent.sequence;
        let mut reply = Vec::new();
        let read = match sent.reply {
            Reply::Nothing => Ok(()),
            Reply::OnePacket => {
                let packet = self.read().await?;
                self.parse_end(&packet).map(|end| reply.push(end))
            }
            Reply::Authentication => self.authenticate().await.map(|end| reply.push(end)),
            Reply::Results => self.results(&mut reply).await,
            Reply::Prepared => self.prepared(&mut reply).await,
            Reply::Columns => self.list(&mut reply, Packet::Column).await,
            Reply::Rows => self.list(&mut reply, Packet::Row).await,
        };
        read.with_context(|| format!("after {:?}", reply.last()))?;
        Ok(reply)
    }

    async fn results(&mut self, reply: &mut Vec<Packet>) -> Result<()> {
        let status = |reply: &[Packet]| reply.last().and_then(Packet::end).map(|(flags, _)| flags);
        loop {
            let packet = self.read().await?;
            match packet.first() {
                Some(0 | 0xff) => reply.push(self.parse_end(&packet)?),
                Some(0xfb) => {
                    reply.push(Packet::FileRequest(Text(packet)));
                    self.write(FILE).await?;
                    self.write(&[]).await?;
                    continue;
                }
                _ => {
                    let mut header = Cursor(&packet);
                    let count = header.length()?;
                    let caches = MariadbFlags::MARIADB_CLIENT_CACHE_METADATA;
                    if !self.login.mariadb.contains(caches) || header.number(1)? == 1 {
                        self.cached_columns = self.columns(count).await?;
                    }
                    reply.extend(self.cached_columns.iter().cloned());
                    self.end_of_columns(reply).await?;
                    // MySQL sends an error here if it cannot fill a cursor.
                    let failed = matches!(reply.last(), Some(Packet::Error { .. }));
                    if !failed && status(reply).is_none_or(|flags| flags & CURSOR_EXISTS == 0) {
                        self.list(reply, Packet::Row).await?;
                    }
                }
            }
            if status(reply).is_none_or(|flags| flags & MORE_RESULTS == 0) {
                return Ok(());
            }
        }
    }

    async fn prepared(&mut self, reply: &mut Vec<Packet>) -> Result<()> {
        let packet = self.read().await?;
        let Some((0, rest)) = packet.split_first() else {
            reply.push(self.parse_end(&packet)?);
            return Ok(());
        };
        let mut rest = Cursor(rest);
        let (id, columns, parameters) = (rest.number(4)? as u32, rest.short()?, rest.short()?);
        rest.take(1)?;
        reply.push(Packet::Prepared { id, columns, parameters, warnings: rest.short()? });
        for count in [parameters, columns] {
            self.cached_columns = self.columns(count.into()).await?;
            reply.extend(self.cached_columns.iter().cloned());
            if count > 0 {
                self.end_of_columns(reply).await?;
            }
        }
        Ok(())
    }

    async fn columns(&mut self, count: u64) -> Result<Vec<Packet>> {
        let mut columns = Vec::new();
        for _ in 0..count {
            let packet = self.read().await?;
            ensure!(packet.starts_with(b"\x03def"), "no column definition: {:?}", Text(packet));
            columns.push(Packet::Column(Text(packet)));
        }
        Ok(columns)
    }

    async fn end_of_columns(&mut self, reply: &mut Vec<Packet>) -> Result<()> {
        if !self.has(Flags::CLIENT_DEPRECATE_EOF) {
            let packet = self.read().await?;
            reply.push(self.parse_end(&packet)?);
        }
        Ok(())
    }

    /// Rows or column definitions, up to an EOF, OK or error packet.
    async fn list(&mut self, reply: &mut Vec<Packet>, item: fn(Text) -> Packet) -> Result<()> {
        loop {
            let packet = self.read().await?;
            if matches!(packet.first(), Some(0xfe | 0xff)) && packet.len() < FRAME_MAX {
                reply.push(self.parse_end(&packet)?);
                return Ok(());
            }
            reply.push(item(Text(packet)));
        }
    }

    fn parse_end(&self, packet: &[u8]) -> Result<Packet> {
        let mut rest = Cursor(packet);
        match rest.number(1)? {
            0xff => {
                let (number, state) = (rest.short()?, Text(rest.take(6)?[1..].to_vec()));
                Ok(Packet::Error { number, state, message: Text(rest.0.to_vec()) })
            }
            0xfe if packet.len() == 5 => {
                Ok(Packet::Eof { warnings: rest.short()?, status: rest.short()? & !INCIDENTAL })
            }
            0 | 0xfe => {
                let (rows, insert_id) = (rest.length()?, rest.length()?);
                let (status, warnings) = (rest.short()? & !INCIDENTAL, rest.short()?);
                let info = Text(if rest.0.is_empty() { &[] } else { rest.text()? }.to_vec());
                let tracks = self.has(Flags::CLIENT_SESSION_TRACK) && status & STATE_CHANGED != 0;
                let mut entries = Cursor(if tracks { rest.text()? } else { &[] });
                let mut changes = Vec::new();
                while !entries.0.is_empty() {
                    changes.push(Text([entries.take(1)?, entries.text()?].concat()));
                }
                changes.sort();
                ensure!(rest.0.is_empty(), "bytes after an OK packet: {:?}", Text(packet.to_vec()));
                Ok(Packet::Ok { rows, insert_id, status, warnings, info, changes })
            }
            _ => bail!("neither OK, EOF nor an error: {:?}", Text(packet.to_vec())),
        }
    }

    async fn write(&mut self, payload: &[u8]) -> Result<()> {
        let mut bytes = Vec::with_capacity(payload.len() + 8);
        for start in (0..=payload.len()).step_by(FRAME_MAX) {
            let frame = &payload[start..payload.len().min(start + FRAME_MAX)];
            bytes.extend_from_slice(&frame.len().to_le_bytes()[..3]);
            bytes.push(self.sequence);
            bytes.extend_from_slice(frame);
            self.sequence = self.sequence.wrapping_add(1);
        }
        self.stream.write_all(&bytes).await.context("cannot send")
    }

    /// The next packet, whatever it is.
    pub async fn read(&mut self) -> Result<Vec<u8>> {
        let mut packet = Vec::new();
        loop {
            let header = self.stream.read_u32_le().await.context("the connection is closed")?;
            let (len, sequence) = (header as usize & FRAME_MAX, (header >> 24) as u8);
            let mut frame = vec![0; len];
            self.stream.read_exact(&mut frame).await.context("the connection is closed")?;
            let due = self.sequence;
            ensure!(sequence == due, "sequence number {sequence}, not {due}: {:?}", Text(frame));
            self.sequence = sequence.wrapping_add(1);
            packet = if packet.is_empty() { frame } else { [packet, frame].concat() };
            if len < FRAME_MAX {
                return Ok(packet);
            }
        }
    }
}

/// Appends a length-encoded string.
pub fn put_text(to: &mut Vec<u8>, text: &[u8]) {
    let len = text.len().to_le_bytes();
    match text.len() {
        0..=250 => to.push(len[0]),
        251..=0xffff => to.extend([0xfc, len[0], len[1]]),
        0x1_0000..=0xff_ffff => to.extend([0xfd, len[0], len[1], len[2]]),
        _ => to.extend([&[0xfe], &len[..]].concat()),
    }
    to.extend_from_slice(text);
}

struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len).context("a packet ends early")?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self, len: usize) -> Result<u64> {
        Ok(self.take(len)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn short(&mut self) -> Result<u16> {
        Ok(self.number(2)? as u16)
    }

    fn length(&mut self) -> Result<u64> {
        match self.number(1)? {
            0xfc => self.number(2),
            0xfd => self.number(3),
            0xfe => self.number(8),
            small => Ok(small),
        }
    }

    fn text(&mut self) -> Result<&'a [u8]> {
        let len = self.length()?;
        self.take(len as usize)
    }

    fn until_nul(&mut self) -> Result<&'a [u8]> {
        let len = self.0.iter().position(|byte| *byte == 0).context("a string has no end")?;
        Ok(&self.take(len + 1)?[..len])
    }
}
